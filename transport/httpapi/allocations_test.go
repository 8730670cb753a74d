// The race detector disables optimizations and drops entries of sync.Pool, so it adds allocations.

package httpapi

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/transport/identity"
)

// With tracing off, a check allocates only its key, even if it has a traceparent. The key is a copy, since a limiter
// may keep it and the buffer of the request is reused.
func TestAllocationsWithoutTracing(t *testing.T) {
	alloc.SkipUnderRace(t)
	const check = `{"limit":"api","key":"user:123","cost":20}`
	proxy := netip.MustParsePrefix("10.0.0.1/32")
	s := New(Config{
		Limiter:  allowAll{},
		Identity: identity.New(identity.Config{TrustClientID: true, TrustedProxies: []netip.Prefix{proxy}}),
		Identify: func(string) string { return "X-Api-Key" },
	})
	for _, c := range []struct {
		method, target, body string
		most                 float64
	}{
		{"GET", "/v1/check?limit=api&key=user:123&cost=20", "", 1},
		{"GET", "/v1/check?limit=api&key=user%3A123", "", 2}, // also the decoded bytes
		{"POST", "/v1/check", check, 1},
		{"POST", "/v1/checks", `{"checks":[` + strings.Repeat(check+",", 49) + check + `]}`, 50},
		{"GET", "/v1/authorize/api", "", 4}, // also the names in the path, their list, and the list of keys
	} {
		var ctx fasthttp.RequestCtx
		ctx.Init2(&conn{looked: true, peer: proxy.Addr()}, nil, false)
		ctx.Request.Header.SetMethod(c.method)
		ctx.Request.SetRequestURI(c.target)
		ctx.Request.Header.Set("X-Api-Key", "secret")
		ctx.Request.Header.Set("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
		var body strings.Reader
		ctx.Request.SetBodyStream(&body, len(c.body))
		allocs := testing.AllocsPerRun(100, func() {
			body.Reset(c.body)
			ctx.Response.Reset()
			s.serve(&ctx)
		})
		if status := ctx.Response.StatusCode(); status != 200 || allocs > c.most {
			t.Errorf("%s %s: status %d after %v allocations, want 200 after at most %v", c.method, c.target, status, allocs, c.most)
		}
	}
}
