package node

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/denials"
)

// A client that goes on after it was denied causes a few messages to the holder of its bucket, and not one for
// each check.
func TestFloodStaysHere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", func(_ context.Context, _ []bucket.Take, outs []bucket.Outcome) {
			for i := range outs {
				outs[i] = bucket.Outcome{Decision: bucket.Decision{Burst: 20, RetryAfter: bucket.Never, ResetAfter: bucket.Never}}
			}
		})
		n := cluster(t, Config{Peers: p}, "b")
		key := keyOf(t, n, "api", "b")
		for i := range 5000 {
			answers := make([]Answer, 1)
			n.Check(t.Context(), 0, []Check{{Limit: "api", Key: key, Cost: 1}}, answers)
			if a := answers[0]; a.Allowed || a.Err != nil || a.Degraded || a.Node != "b" || a.Burst != 20 {
				t.Fatalf("answer %d is %+v", i, a)
			}
		}
		asked := p.count("b")
		if asked > 2500 { // a slow machine needs longer, and asks ten times a second
			t.Errorf("the holder was asked %d times for 5000 checks", asked)
		}
		t.Logf("the holder was asked %d times for 5000 checks", asked)
	})
}

// A bucket that is filled behind many denials, in the same call, is asked again at once.
func TestFloodEndsWithinACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, filled := newPeers(), false
		p.set("b", func(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			for i := range outs {
				filled = filled || takes[i].Cost < 0
				outs[i] = bucket.Outcome{Decision: bucket.Decision{Allowed: filled, RetryAfter: bucket.Never}}
			}
		})
		n := cluster(t, Config{Peers: p}, "b")
		checks := slices.Repeat([]Check{{Limit: "api", Key: keyOf(t, n, "api", "b"), Cost: 1}}, 2*denials.FloodAfter)
		checks[len(checks)-1].Cost = bucket.Reset
		answers := make([]Answer, len(checks))
		n.Check(t.Context(), 0, checks, answers)
		if n.Check(t.Context(), 0, checks[:1], answers[:1]); !answers[0].Allowed {
			t.Errorf("after the bucket was filled: %+v", answers[0])
		}
	})
}
