package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

const soldLimits = `
limits:
  - {name: jobs, concurrent: 1, hold: 1m, plans: {pro: {concurrent: 30}}}
  - {name: open, quota: 5/day, keep_usage: 1d, plans: {custom: {unlimited: true}}}
  - {name: closed, quota: 5/day, keep_usage: 1d, on_failure: deny, plans: {custom: {unlimited: true}}}
  - {name: shared, quota: 5/day, keep_usage: 1d, on_failure: local, plans: {custom: {unlimited: true}}}
  - {name: trial, quota: 5/day, keep_usage: 1d, on_failure: deny, shadow: true}
  - {name: gate, quota: 5/day, on_failure: deny}
`

// selling returns a node with soldLimits that shares the partitions with the fake node b.
func selling(t *testing.T, peers Peers) *Node {
	set, err := limits.Parse([]byte(soldLimits), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := cluster(t, Config{Peers: peers}, "b")
	n.SetLimits(set)
	return n
}

// Renewals and releases name no plan. They must neither end the leases beyond the limit's own slots, nor free any.
func TestLeasesOfALargerPlanOutliveRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := selling(t, newPeers())
		pro := Check{Limit: "jobs", Key: keyOf(t, n, "jobs", "self"), Cost: 1, Plan: "pro"}
		var leases []string
		for range 30 {
			leases = append(leases, n.one(t.Context(), pro).Lease)
		}
		for range 3 {
			time.Sleep(40 * time.Second)
			for i, lease := range leases {
				if err := n.Renew(t.Context(), lease); err != nil {
					t.Fatalf("renewal of lease %d: %v", i, err)
				}
			}
			if got := n.one(t.Context(), pro); got.Allowed {
				t.Fatalf("a 31st slot is allowed: %+v", got)
			}
		}
		for i, lease := range leases {
			if err := n.Release(t.Context(), lease); err != nil {
				t.Fatalf("release of lease %d: %v", i, err)
			}
			if got := n.one(t.Context(), Check{Limit: pro.Limit, Key: pro.Key, Plan: "pro"}); got.Remaining != int64(i+1) {
				t.Fatalf("%d slots are free after %d releases", got.Remaining, i+1)
			}
		}
	})
}

// While the owner is down, exactly the checks that are allowed become usage, under each policy.
func TestKeptUsageOfDegradedChecks(t *testing.T) {
	for _, c := range []struct {
		limit, plan string
		allowed     int64 // of 8 checks
	}{
		{"open", "", 8}, {"closed", "", 0}, {"shared", "", 3}, {"trial", "", 8},
		{"open", "custom", 8}, {"closed", "custom", 8}, {"shared", "custom", 8},
	} {
		t.Run(c.limit+" "+c.plan, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				peers := newPeers()
				peers.set("b", failing(ErrDown))
				n := selling(t, peers)
				check := Check{Limit: c.limit, Key: keyOf(t, n, c.limit, "b"), Cost: 1, Plan: c.plan}
				withGate := []Check{check, {Limit: "gate", Key: keyOf(t, n, "gate", "b"), Cost: 2, Plan: c.plan}}
				withGate[0].Joint = true
				allowed := int64(0)
				for range 8 {
					answers := make([]Answer, 2)
					if n.Check(t.Context(), 0, withGate, answers); answers[0].Allowed {
						t.Fatalf("the policy deny allows %+v", answers[0])
					}
					if n.one(t.Context(), check).Allowed {
						allowed++
					}
				}
				owner := bucket.New(bucket.Config{Shards: ring.Partitions})
				peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
					Memory(owner).Take(ctx, takes, outs)
				})
				time.Sleep(time.Minute) // the circuit breaker closes, and the node sends what it owes
				check.Cost = 0
				if got := n.one(t.Context(), check); allowed != c.allowed || got.Degraded || got.Used != allowed {
					t.Errorf("%d checks were allowed, expected %d, and the owner says %+v", allowed, c.allowed, got)
				}
			})
		})
	}
}
