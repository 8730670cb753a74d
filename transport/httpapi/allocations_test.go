// The race detector disables optimizations and drops entries of sync.Pool, so it adds allocations.

package httpapi

import (
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/tokenring/tokenring/test/alloc"
	"github.com/tokenring/tokenring/transport/identity"
)

// With tracing off, a check allocates only the names and values of its parameters, even if it has a traceparent.
func TestAllocationsWithoutTracing(t *testing.T) {
	alloc.SkipUnderRace(t)
	s := New(Config{Limiter: allowAll{}, Identity: identity.New(identity.Config{TrustClientID: true})})
	var ctx fasthttp.RequestCtx
	ctx.Request.SetRequestURI("/v1/check?limit=api&key=user:123")
	ctx.Request.Header.Set("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
	allocs := testing.AllocsPerRun(100, func() {
		ctx.Response.Reset()
		s.serve(&ctx)
	})
	if status := ctx.Response.StatusCode(); status != 200 || allocs > 4 {
		t.Errorf("status %d after %v allocations, want 200 after at most 4", status, allocs)
	}
}
