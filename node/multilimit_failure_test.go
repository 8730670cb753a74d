package node

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/ring"
)

// A holder dies between the look and the take. The other holder gets its tokens back: at once, or as soon as
// it answers.
func TestJointCheckWhoseHolderDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		alive := New(Config{ID: "b", Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
		n := jointCluster(t, Config{Peers: p}, "b", "c")
		defer n.Close(context.Background())
		key := n.keyWhere(map[string]string{"a": "b", "b": "c"})
		full := func(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			for i := range outs {
				outs[i] = bucket.Outcome{Decision: bucket.Decision{Allowed: true, Burst: 50, Remaining: 50}}
			}
		}
		for _, back := range []string{"at once", "later"} {
			p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				if back == "later" && takes[0].Cost < 0 && !takes[0].Charge {
					silent(ctx, takes, outs)
					return
				}
				alive.Take(ctx, takes, outs)
			})
			p.set("c", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				if takes[0].Cost == 0 {
					full(ctx, takes, outs)
					return
				}
				silent(ctx, takes, outs)
			})
			begin := time.Now()
			a := n.all(t.Context(), jointly(key, 1, "a", "b"))[0]
			if took := time.Since(begin); a.Allowed || !a.Degraded || a.Limit != "b" || took > n.config.Budget {
				t.Errorf("given back %s: %+v after %v, want a denial by the policy of b within %v", back, a, took, n.config.Budget)
			}
			time.Sleep(2 * settleInterval)
			synctest.Wait()
			if lefts := n.lefts(t, key, "a"); lefts[0] != 20 {
				t.Errorf("given back %s: %d left, want 20", back, lefts[0])
			}
		}
	})
}

// While all nodes answer, no joint check goes to a failure policy for lack of time, however many there are in
// one call. If a node does not answer, the call waits for it once, not once for each check.
func TestManyJointChecksInOneCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		holder := New(Config{ID: "b", Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
		answering := func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			time.Sleep(time.Millisecond)
			holder.Take(ctx, takes, outs)
		}
		n := jointCluster(t, Config{Peers: p}, "b")
		defer n.Close(context.Background())
		key := n.keyWhere(map[string]string{"a": "b", "c": "b"})
		var checks []Check
		for range 200 {
			checks = append(checks, jointly(key, 1, "a", "c")...)
		}
		p.set("b", answering)
		allowed := 0
		for i, a := range n.all(t.Context(), checks) {
			if a.Degraded || a.Err != nil {
				t.Fatalf("check %d: %+v", i/2, a)
			}
			if a.Allowed && !checks[i].Joint {
				allowed++
			}
		}
		if allowed != 3 {
			t.Errorf("%d allowed, want 3", allowed)
		}
		p.set("b", silent)
		for range 200 { // the answer comes from the limit that denies, not from a failure policy
			checks = append(checks, jointly(key, 1, "a", "banned")...)
		}
		begin := time.Now()
		n.all(t.Context(), checks[400:])
		n.all(t.Context(), checks[:400])
		if took := time.Since(begin); took > 2*n.config.Budget {
			t.Errorf("waited %v for a node that is silent, want at most %v in two calls", took, n.config.Budget)
		}
	})
}

// To give tokens back twice would allow more than the limit. So a message that gives back tokens and may have
// arrived is not repeated, neither at once nor later, unless the receiver is a Deduplicator.
func TestGivenBackOnce(t *testing.T) {
	for _, err := range []error{ErrLost, ErrLate} {
		for _, limit := range []string{"api", "local"} {
			synctest.Test(t, func(t *testing.T) {
				p := newPeers()
				n := cluster(t, Config{Peers: p}, "b")
				p.set("b", failing(err))
				key := keyOf(t, n, limit, "b")
				if a := n.one(t.Context(), Check{Limit: limit, Key: key, Cost: -1}); !a.Degraded || !a.Allowed {
					t.Errorf("%+v", a)
				}
				n.sendFollowUps(t.Context(), n.limits.Load(), n.config.Budget, []Check{{Limit: limit, Key: key, Cost: -1}}, fallback.Settlement)
				time.Sleep(3 * settleInterval)
				if count := p.count("b"); count != 2 {
					t.Errorf("%v, %s: given back %d times, want twice for two checks", err, limit, count)
				}
				_ = n.Close(context.Background())
			})
		}
	}
}

func TestGivenBackOnceToASharedStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		shared := store(func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			asked++
			silent(ctx, takes, outs)
		})
		n := cluster(t, Config{Peers: newPeers(), Store: Guard(shared, 10*time.Millisecond)})
		n.sendFollowUps(t.Context(), n.limits.Load(), n.config.Budget, []Check{{Limit: "api", Key: "k", Cost: -1}}, fallback.Settlement)
		time.Sleep(3 * settleInterval)
		if asked != 1 {
			t.Errorf("given back %d times, want once", asked)
		}
		_ = n.Close(context.Background())
	})
}

// If a failure policy has allowed the check for one limit and another limit denies it, the tokens of the
// first are given back too.
func TestJointCheckThatAPolicyDenies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		n := jointCluster(t, Config{Peers: peersWithIDs{p}}, "b")
		defer n.Close(context.Background())
		key := n.keyWhere(map[string]string{"large": "b", "small": "b"})
		p.set("b", silent)
		allowed := int64(0)
		for range 8 {
			if n.all(t.Context(), jointly(key, 1, "large", "small"))[0].Allowed {
				allowed++
			}
		}
		p.set("b", New(Config{ID: "b", Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))}).Take)
		time.Sleep(3 * settleInterval)
		synctest.Wait()
		lefts, want := n.lefts(t, key, "large", "small"), []int64{20 - allowed, 6 - allowed}
		if allowed != 3 || !slices.Equal(lefts, want) {
			t.Errorf("%d of 8 allowed, want 3; %v left, want %v", allowed, lefts, want)
		}
	})
}

// An overloaded node takes from its own share of a limit. If another limit denies the joint check, that is
// given back.
func TestJointCheckOfAnOverloadedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		n := jointCluster(t, Config{Peers: p}, "b")
		defer n.Close(context.Background())
		key, answers := n.keyWhere(map[string]string{"a": "b", "c": "b"}), make([]Answer, 2)
		n.Check(t.Context(), overloadedAfter, jointly(key, 1, "c", "a"), answers)
		p.set("b", New(Config{ID: "b", Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))}).Take)
		time.Sleep(3 * settleInterval)
		synctest.Wait()
		if left := n.lefts(t, key, "c")[0]; answers[0].Allowed || left != 3 {
			t.Errorf("%+v, and %d of 3 tokens are left, want a denial and all", answers[0], left)
		}
	})
}
