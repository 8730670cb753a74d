package node

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/ring"
)

// Below the minimum, nothing fails open or waits for a failover, and what was allowed is charged afterwards.
func TestPoliciesBelowMinNodes(t *testing.T) {
	for _, c := range []struct {
		name, limit string
		redis       Store
		allowed     int64 // of 30 checks; the share of one of four nodes is 5
	}{
		{"allow", "api", nil, 5},
		{"local", "local", nil, 5},
		{"deny", "deny", nil, 0},
		{"no Redis", "redis", nil, 5},
		{"Redis is down", "redis", store(failing(errors.New("refused"))), 5},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPeers()
				p.set("b", failing(ErrDown))
				n := cluster(t, Config{Peers: p, Redis: c.redis}, "b")
				n.SetBelowMinNodes(true, 4)
				check := Check{Limit: c.limit, Key: keyOf(t, n, c.limit, "b"), Cost: 1}
				begin, allowed := time.Now(), int64(0)
				for range 30 {
					if a := n.one(t.Context(), check); !a.Degraded {
						t.Fatalf("%+v, want a degraded response", a)
					} else if a.Allowed {
						allowed++
					}
				}
				if took := time.Since(begin); allowed != c.allowed || took != 0 {
					t.Errorf("%d allowed in %v, want %d at once", allowed, took, c.allowed)
				}

				p.set("b", New(Config{ID: "b", Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))}).Take)
				n.SetBelowMinNodes(false, 0)
				time.Sleep(time.Second)
				check.Cost = 0
				if a := n.one(t.Context(), check); a.Degraded || a.Remaining != 20-allowed {
					t.Errorf("%+v after healing, want %d tokens used", a, allowed)
				}
			})
		})
	}
}

// A joining node is about to learn the owners, so its checks wait as they do without a minimum.
func TestJoiningNodeWaitsAndDoesNotFailOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", failing(ErrDown))
		n := cluster(t, Config{Peers: p}, "b")
		n.SetBelowMinNodes(false, 4)
		check, begin := Check{Limit: "api", Key: keyOf(t, n, "api", "b"), Cost: 6}, time.Now()
		if a := n.one(t.Context(), check); a.Allowed || time.Since(begin) != n.config.Budget {
			t.Errorf("%+v after %v, want a denial by the share of 5 after the whole timeout", a, time.Since(begin))
		}
	})
}

func TestPausedOwnerRespondsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		paused := store(failing(bucket.ErrFrozen))
		n := New(Config{Store: paused, Holders: newHolders()})
		n.SetBelowMinNodes(true, 2)
		outs := make([]bucket.Outcome, 1)
		// Waiting would block for ever, which synctest reports.
		if n.Later(t.Context(), []bucket.Take{{Name: "api", Key: "k", Cost: 1}}, outs); outs[0].Err != ErrBelowMinNodes {
			t.Errorf("%+v, want ErrBelowMinNodes", outs[0])
		}
	})
}

func TestExitOfAPausedOwnerLeavesNoDebtInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", failing(ErrBelowMinNodes))
		n := cluster(t, Config{Peers: p}, "b")
		n.SetBelowMinNodes(true, 4)
		n.one(t.Context(), Check{Limit: "local", Key: keyOf(t, n, "local", "b"), Cost: 1})
		p.set("b", func(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			if setErr(outs, ErrLost); takes[0].Cost != 0 {
				t.Errorf("%+v was in flight when the owner exited", takes[0])
			}
		})
		if left := n.sendAllOwed(t.Context()); left != 1 {
			t.Errorf("%d operations are owed, expected 1", left)
		}
	})
}
