package node

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/node/limits"
)

// The key or its whole limit is banned or exempted between an estimate or an acquire, and its settlement.
func TestSettlementsReachAHiddenBucket(t *testing.T) {
	const (
		counting = "limits: [{name: tokens, quota: 9000/month, keep_usage: 35d%[1]s}, {name: jobs, concurrent: 2, hold: 1h%[1]s}]"
		whole    = "limits: [{name: tokens, %[1]s}, {name: jobs, %[1]s}]"
	)
	for name, edits := range map[string][]string{
		"a banned key":       {fmt.Sprintf(counting, ", overrides: [{key: acme, burst: 0}]")},
		"an unlimited key":   {fmt.Sprintf(counting, ", overrides: [{key: acme, unlimited: true}]")},
		"a closed limit":     {fmt.Sprintf(whole, "burst: 0")},
		"an unlimited limit": {fmt.Sprintf(whole, "unlimited: true")},
		"one after another":  {fmt.Sprintf(whole, "burst: 0"), fmt.Sprintf(whole, "unlimited: true")},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := cluster(t, Config{})
			defer n.Close(context.Background())
			setLimits := func(files ...string) {
				for _, text := range files {
					set, err := limits.Parse([]byte(text), limits.Allow)
					if err != nil {
						t.Fatal(err)
					}
					n.SetLimits(set)
				}
			}
			setLimits(fmt.Sprintf(counting, ""))
			n.one(t.Context(), Check{Limit: "tokens", Key: "acme", Cost: 500})
			lease := n.one(t.Context(), Check{Limit: "jobs", Key: "acme", Cost: 1}).Lease
			setLimits(edits...)
			charge := n.one(t.Context(), Check{Limit: "tokens", Key: "acme", Cost: 300, Charge: true})
			n.one(t.Context(), Check{Limit: "tokens", Key: "acme", Cost: -100})
			err := errors.Join(n.Renew(t.Context(), lease), n.Release(t.Context(), lease))
			setLimits(fmt.Sprintf(counting, ""))
			used, free := n.one(t.Context(), Check{Limit: "tokens", Key: "acme"}).Used, n.one(t.Context(), Check{Limit: "jobs", Key: "acme"}).Remaining
			if err != nil || used != 700 || free != 2 || charge.Allowed != charge.Unlimited {
				t.Errorf("%s: %d of 700 tokens, %d of 2 slots free, error %v, charge %+v", name, used, free, err, charge)
			}
		})
	}
}

// The node has never seen the limit with its quota.
func TestChargeOnANodeThatJoinsWhileItsLimitIsClosed(t *testing.T) {
	for _, closed := range []string{"burst: 0", "unlimited: true"} {
		synctest.Test(t, func(t *testing.T) {
			n := cluster(t, Config{})
			defer n.Close(context.Background())
			other, own := limits.NewRegistry(limits.RegistryConfig{Node: "b"}), limits.NewRegistry(limits.RegistryConfig{Node: "a", OnChange: n.SetLimits})
			edit := func(bodies ...string) {
				var err error
				for _, body := range bodies {
					err = errors.Join(err, other.PutLimit("", "tokens", []byte(body)))
				}
				page, _ := other.Page(own.ShardDigests(), 0)
				if _, refused := own.Merge(page); err != nil || refused != nil {
					t.Fatal(err, refused)
				}
			}
			edit("quota: 9000/month", closed)
			n.one(t.Context(), Check{Limit: "tokens", Key: "acme", Cost: 300, Charge: true})
			edit("quota: 9000/month")
			if used := n.one(t.Context(), Check{Limit: "tokens", Key: "acme"}).Used; used != 300 {
				t.Errorf("%s: %d of 300 tokens", closed, used)
			}
		})
	}
}
