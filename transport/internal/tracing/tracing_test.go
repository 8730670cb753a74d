package tracing

import (
	"slices"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// The spans of each front end are tested on a whole node, in package embedded.

func TestOffAllocatesNothing(t *testing.T) {
	tracer, method := New(nil), []byte("GET")
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(traceparent, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"))
	checks, answers := make([]node.Check, 1), make([]node.Answer, 1)
	if n := testing.AllocsPerRun(100, func() {
		_, overHTTP := tracer.StartHTTP(ctx, method, "/v1/check", nil, nil)
		_, overGRPC := tracer.StartRPC(ctx, "/tokenring.v1.RateLimitService/Check", nil)
		_, local := tracer.StartLocal(ctx, "tokenring.Check")
		span := tracer.Span(ctx)
		span.Decided(checks, answers)
		span.Rejected(node.ErrNoLease)
		span.Fail(node.ErrNoLease)
		span.Lease(bucket.OpRenew, nil)
		span.Verdict(true, false)
		overHTTP.EndHTTP(200)
		overGRPC.EndRPC(nil)
		local.End()
	}); n != 0 {
		t.Errorf("%v allocations per call, want 0", n)
	}
}

func TestPauseIsNoLockout(t *testing.T) {
	for name, test := range map[string]struct {
		answer         node.Answer
		locked, paused bool
	}{
		"lockout":     {node.Answer{Decision: bucket.Decision{LockedFor: 1}}, true, false},
		"pause":       {node.Answer{Decision: bucket.Decision{LockedFor: 1, Paused: true}}, false, true},
		"reservation": {node.Answer{Decision: bucket.Decision{Allowed: true, Wait: 1, LockedFor: 1, Paused: true}}, false, true},
		"shadow mode": {node.Answer{Decision: bucket.Decision{Allowed: true, LockedFor: 1, Paused: true}, Shadow: true}, false, false},
	} {
		var s Span
		s.Decided([]node.Check{{Cost: 1}}, []node.Answer{test.answer})
		all := s.attributes()
		if slices.Contains(all, lockedKey.Bool(true)) != test.locked || slices.Contains(all, pausedKey.Bool(true)) != test.paused {
			t.Errorf("%s: the attributes are %v", name, all)
		}
	}
}
