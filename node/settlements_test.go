package node

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/node/limits"
)

// The key is banned or exempted between an estimate or an acquire, and its settlement.
func TestSettlementsReachAHiddenBucket(t *testing.T) {
	for _, override := range []string{"burst: 0", "unlimited: true"} {
		synctest.Test(t, func(t *testing.T) {
			n := cluster(t, Config{})
			defer n.Close(context.Background())
			setOverrides := func(text string) {
				set, err := limits.Parse(fmt.Appendf(nil,
					"limits: [{name: tokens, quota: 9000/month, keep_usage: 35d%[1]s}, {name: jobs, concurrent: 2, hold: 1h%[1]s}]", text), limits.Allow)
				if err != nil {
					t.Fatal(err)
				}
				n.SetLimits(set)
			}
			setOverrides("")
			n.one(t.Context(), Check{Limit: "tokens", Key: "acme", Cost: 500})
			lease := n.one(t.Context(), Check{Limit: "jobs", Key: "acme", Cost: 1}).Lease
			setOverrides(", overrides: [{key: acme, " + override + "}]")
			charge := n.one(t.Context(), Check{Limit: "tokens", Key: "acme", Cost: 300, Charge: true})
			n.one(t.Context(), Check{Limit: "tokens", Key: "acme", Cost: -100})
			err := errors.Join(n.Renew(t.Context(), lease), n.Release(t.Context(), lease))
			setOverrides("")
			used, free := n.one(t.Context(), Check{Limit: "tokens", Key: "acme"}).Used, n.one(t.Context(), Check{Limit: "jobs", Key: "acme"}).Remaining
			if err != nil || used != 700 || free != 2 || charge.Allowed != charge.Unlimited {
				t.Errorf("%s: %d of 700 tokens, %d of 2 slots free, error %v, charge %+v", override, used, free, err, charge)
			}
		})
	}
}
