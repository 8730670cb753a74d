package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/bucket"
)

// A lease that names a rate or a quota refunds nothing, with any id and at any owner.
func TestForgedLeaseRefundsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := pair(t, Config{})
		for name, check := range map[string]Check{
			"api": {Limit: "api"}, "daily": {Limit: "daily"}, inlineName(daily(t, 5)): {Inline: true, Rule: daily(t, 5)},
		} {
			for _, owner := range []string{"self", "other"} {
				check.Key, check.Cost = keyOf(t, n, name, owner), 3
				want := n.one(t.Context(), check).Remaining
				check.Cost = 0
				for _, id := range []bucket.LeaseID{{}, {1}} {
					err := n.Release(t.Context(), lease{id, []bucketID{{name, check.Key}}}.String())
					if got := n.one(t.Context(), check).Remaining; !errors.Is(err, ErrNoLease) || got != want {
						t.Errorf("%s at %s, id %x: %v and %d remaining, want ErrNoLease and %d", name, owner, id, err, got, want)
					}
				}
			}
		}
	})
}

// An older node forwards a forged release, and repeats it as a charge if the owner was unreachable. An error
// would open that node's circuit breaker, so the owner denies it.
func TestForwardedOperationsOfAnotherKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := cluster(t, Config{})
		id := bucket.LeaseID{1}
		for i, c := range []struct {
			take    bucket.Take
			allowed bool
			used    int64
		}{
			{bucket.Take{Name: "api", Cost: -1, Lease: id}, false, 1},
			{bucket.Take{Name: "daily", Cost: -7, Lease: id, Charge: true}, false, 1},
			{bucket.Take{Name: "reports", Cost: -1}, false, 1},
			// The sender has a limits file with another kind. Its clients are still counted.
			{bucket.Take{Name: "api", Cost: 1, Lease: id}, true, 2},
			{bucket.Take{Name: "reports", Cost: 1}, true, 2},
		} {
			c.take.Key = fmt.Sprint(i)
			n.one(t.Context(), Check{Limit: c.take.Name, Key: c.take.Key, Cost: 1})
			outs := make([]bucket.Outcome, 1)
			n.Take(t.Context(), []bucket.Take{c.take}, outs)
			a := n.one(t.Context(), Check{Limit: c.take.Name, Key: c.take.Key})
			if outs[0].Err != nil || outs[0].Allowed != c.allowed || a.Burst-a.Remaining != c.used {
				t.Errorf("%v of %s: %+v, then %+v, want allowed %t and %d used", c.take.Op(), c.take.Name, outs[0], a, c.allowed, c.used)
			}
		}
	})
}

func TestOversizedLeaseIsNotForwarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, peers := pair(t, Config{})
		var long []bucketID
		for i := range 10 {
			long = append(long, bucketID{"reports", strings.Repeat("k", bucket.MaxKeyBytes+1+i)})
		}
		many := slices.Repeat([]bucketID{{"reports", keyOf(t, n, "reports", "other")}}, 5000)
		for _, places := range [][]bucketID{long, many} {
			err := n.Release(t.Context(), lease{bucket.LeaseID{1}, places}.String())
			if !errors.Is(err, ErrNoLease) || peers.count("other") > 0 {
				t.Errorf("%d slots: %v after %d calls to the owner, want ErrNoLease after none", len(places), err, peers.count("other"))
			}
		}
	})
}
