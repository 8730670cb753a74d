package probe

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tokenring/tokenring/node/limits"
)

// A forgery is a set of headers with which a client might get another bucket or plan.
type forgery struct {
	name    string // for the report; omits the user's header values, which may be credentials
	evasion *kind  // the finding if the site trusts the headers
	header  func() http.Header
}

// invalidPlan detects a site that trusts plan headers, without guessing a plan's name. It sends a name that is too long, so
// middleware that passes it on to the limiter responds with 400.
var invalidPlan = &forgery{"X-Plan and X-Tier with an invalid name", believedPlan, planHeader(strings.Repeat("x", limits.MaxNameBytes+1))}

// forgeries returns the sets of forged headers to try. The client address headers of CDNs are a separate set, because a CDN may
// reject any request that has them. own has the user's headers, which replace the guessed plan headers.
func forgeries(own http.Header) []*forgery {
	all := []*forgery{
		forgedAddress("X-Forwarded-For", "X-Real-IP", "Forwarded"),
		forgedAddress("CF-Connecting-IP", "True-Client-IP", "Fastly-Client-IP", "Fly-Client-IP", "X-Client-IP", "X-Azure-ClientIP",
			"X-Cluster-Client-IP", "X-Envoy-External-Address"),
	}
	if len(own) == 0 {
		return append(all, forgedPlan("pro"), forgedPlan("enterprise"), forgedPlan("premium"), invalidPlan)
	}
	names := strings.Join(slices.Sorted(maps.Keys(own)), ", ")
	given := &forgery{names, believedHeader, func() http.Header { return own }}
	return append(all, given)
}

// forgedAddress returns a forgery that puts a new client address into the named headers of each request. The addresses are from
// 198.18.0.0/15, which is reserved for benchmarks, so no real client loses a token.
func forgedAddress(names ...string) *forgery {
	var next atomic.Uint32
	next.Store(rand.Uint32()) // a random start avoids the addresses whose buckets an earlier run has used
	return &forgery{strings.Join(names, ", "), believedAddress, func() http.Header {
		n := next.Add(1)
		address := fmt.Sprintf("198.%d.%d.%d", 18+n%2, n/2%256, 1+n/512%254)
		h := http.Header{}
		for _, name := range names {
			switch name {
			case "X-Forwarded-For": // repeated, since a site behind proxies may read up to the third entry from the right
				h.Set(name, address+", "+address+", "+address)
			case "Forwarded":
				h.Set(name, "for="+address)
			default:
				h.Set(name, address)
			}
		}
		return h
	}}
}

func forgedPlan(plan string) *forgery {
	return &forgery{fmt.Sprintf("X-Plan and X-Tier with %q", plan), believedPlan, planHeader(plan)}
}

func planHeader(plan string) func() http.Header {
	return func() http.Header { return http.Header{"X-Plan": {plan}, "X-Tier": {plan}} }
}
