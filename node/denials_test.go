package node

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A client may send so many checks that the holder has no time for them. If the holder has just denied the
// client, the failure policy does not allow it.
func TestNotLetThroughForAskingTooMuch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		n := cluster(t, Config{Peers: p}, "b")
		c := Check{Limit: "api", Key: keyOf(t, n, "api", "b"), Cost: 1}
		p.set("b", func(_ context.Context, _ []bucket.Take, outs []bucket.Outcome) {
			outs[0] = bucket.Outcome{Decision: bucket.Decision{Burst: 20, RetryAfter: bucket.Never}}
		})
		if a := n.one(t.Context(), c); a.Allowed || a.Degraded {
			t.Fatalf("%+v, want a denial", a)
		}
		p.set("b", failing(ErrLate))
		if a := n.one(t.Context(), c); a.Allowed || !a.Degraded || a.RetryAfter != degradedRetryAfter {
			t.Errorf("b has no time: %+v, want a denial as before", a)
		}
		other := Check{Limit: "slow", Key: keyOf(t, n, "slow", "b"), Cost: 1}
		if a := n.one(t.Context(), other); !a.Allowed || !a.Degraded {
			t.Errorf("b has no time for another bucket: %+v, want the failure policy", a)
		}
		p.set("b", failing(ErrDown))
		if a := n.one(t.Context(), c); a.Allowed || !a.Degraded {
			t.Errorf("b is not connected: %+v, want a denial as before", a)
		}
	})
}

// A denied client stays denied while the owner or Redis is slow, also with the circuit breaker open and under
// each failure policy. Other clients get the failure policy.
func TestDeniedWhileTheOwnerIsSlow(t *testing.T) {
	for _, shared := range []bool{false, true} {
		for _, c := range []struct {
			check Check
			stall time.Duration
		}{
			{Check{Limit: "api"}, 5 * time.Second}, {Check{Limit: "local"}, 5 * time.Second}, {Check{Limit: "redis"}, 5 * time.Second},
			{Check{Limit: "daily"}, 5 * time.Second}, {Check{Limit: "daily", Charge: true}, 5 * time.Second},
			{Check{Limit: "reports"}, 900 * time.Millisecond},
		} {
			synctest.Test(t, func(t *testing.T) {
				n, peers := pair(t, Config{})
				c.check.Key, c.check.Cost = keyOf(t, n, c.check.Limit, "other"), 1
				other := Check{Limit: "slow", Key: keyOf(t, n, "slow", "other"), Cost: 1}
				if shared {
					n = cluster(t, Config{Store: Guard(peerAsStore{peers}, 100*time.Millisecond)})
				}
				for n.one(t.Context(), c.check).Allowed {
				}
				time.Sleep(900 * time.Millisecond)
				n.one(t.Context(), c.check) // the latest denial counts, not the first
				peers.set("other", silent)
				for begin := time.Now(); time.Since(begin) < c.stall; time.Sleep(10 * time.Millisecond) {
					if a := n.one(t.Context(), c.check); a.Allowed || !a.Degraded {
						t.Fatalf("shared store %t, after %v: %+v, want a degraded denial", shared, time.Since(begin), a)
					}
				}
				begin := time.Now()
				if a := n.one(t.Context(), other); !a.Allowed || time.Since(begin) > 0 {
					t.Errorf("another bucket: %+v after %v, want an open breaker that fails open", a, time.Since(begin))
				}
			})
		}
	}
}

type peerAsStore struct{ peers *fakePeers }

func (s peerAsStore) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	s.peers.Take(ctx, time.Hour, Peer{ID: "other"}, takes, outs)
}

// A stalled owner returns and gets its partitions back, before it is connected again.
func TestDeniedAfterThePartitionHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, peers := pair(t, Config{})
		c := Check{Limit: "api", Key: keyOf(t, n, "api", "other"), Cost: 1}
		place(n)
		for n.one(t.Context(), c).Allowed {
		}
		place(n, "other")
		peers.set("other", failing(ErrDown))
		if a := n.one(t.Context(), c); a.Allowed || !a.Degraded {
			t.Errorf("%+v, want a degraded denial", a)
		}
	})
}

// A slow owner applies takes late. A client that is known to be denied must not spend its other limits that way.
func TestRememberedDenialSparesOtherLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, peers := pair(t, Config{})
		checks := []Check{
			{Limit: "api", Key: keyOf(t, n, "api", "other"), Cost: 1, Joint: true}, {Limit: "daily", Key: keyOf(t, n, "daily", "other"), Cost: 1},
		}
		for n.all(t.Context(), checks)[0].Allowed {
		}
		peers.set("other", func(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			if slices.ContainsFunc(takes, func(t bucket.Take) bool { return t.Name == "api" && t.Cost > 0 }) {
				t.Error("the other limit was charged")
			}
			setErr(outs, ErrLate)
		})
		if a := n.all(t.Context(), checks)[0]; a.Allowed {
			t.Errorf("%+v, want a denial", a)
		}
	})
}

// The rules of Envoy and CL.THROTTLE have no version. A denial does not hold for a rule with a larger bucket.
func TestDenialOfARaisedInlineLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, peers := pair(t, Config{})
		c := Check{Inline: true, Rule: daily(t, 2), Bucket: "envoy day", Key: keyOf(t, n, "envoy day", "other"), Cost: 1}
		for n.one(t.Context(), c).Allowed {
		}
		peers.set("other", failing(ErrLate))
		for quota, want := range map[int64]bool{1: false, 2: false, 100: true} {
			c.Rule = daily(t, quota)
			if a := n.one(t.Context(), c); a.Allowed != want {
				t.Errorf("a quota of %d after 2 were used: %+v, want allowed %t", quota, a, want)
			}
		}
	})
}
