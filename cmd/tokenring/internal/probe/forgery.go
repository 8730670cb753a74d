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
	name    string // for the report; it has no value that the user gave
	evasion *kind  // the finding if the site trusts the headers
	header  func() http.Header
}

// invalidPlan needs no guess of a plan's name: middleware that passes the header on responds with 400.
var invalidPlan = &forgery{"X-Plan and X-Tier with an invalid name", believedPlan, planHeader(strings.Repeat("x", limits.MaxNameBytes+1))}

// forgeries returns what a probe tries. The headers of CDNs have their own request, because a CDN may refuse it as a whole.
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

// forgedAddress has a new address for each request. The addresses are from 198.18.0.0/15, which is reserved for
// benchmarks, so no real client loses a token.
func forgedAddress(names ...string) *forgery {
	var next atomic.Uint32
	next.Store(rand.Uint32()) // an earlier probe has used other addresses
	return &forgery{strings.Join(names, ", "), believedAddress, func() http.Header {
		n := next.Add(1)
		address := fmt.Sprintf("198.%d.%d.%d", 18+n%2, n/2%256, 1+n/512%254)
		h := http.Header{}
		for _, name := range names {
			switch name {
			case "X-Forwarded-For": // a site may count up to three proxies from the right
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
