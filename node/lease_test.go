package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/golden"
)

// pair returns a node that shares the partitions with another one, which has a store of its own.
func pair(t *testing.T, c Config) (*Node, *fakePeers) {
	t.Helper()
	peers := newPeers()
	other := Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))
	peers.set("other", other.Take)
	c.Peers = peers
	return cluster(t, c, "other"), peers
}

func TestPlacesAreGivenBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := pair(t, Config{})
		ctx := t.Context()
		for _, holder := range []string{"self", "other"} {
			key := keyOf(t, n, "reports", holder)
			check := Check{Limit: "reports", Key: key, Cost: 1}
			first, second, third := n.one(ctx, check), n.one(ctx, check), n.one(ctx, check)
			if !first.Allowed || !second.Allowed || third.Allowed || third.Lease != "" || first.Lease == "" || first.Lease == second.Lease {
				t.Fatalf("%s: %+v, %+v, %+v: want two leases and a denial", holder, first, second, third)
			}
			if third.RetryAfter <= 59*time.Minute || third.Kind != Concurrent {
				t.Errorf("%s: %+v, want a wait for the first lease", holder, third)
			}
			if err := errors.Join(n.Release(ctx, first.Lease), n.Renew(ctx, second.Lease)); err != nil {
				t.Errorf("%s: %v", holder, err)
			}
			for name, err := range map[string]error{
				"given back twice": n.Release(ctx, first.Lease), "renewed after that": n.Renew(ctx, first.Lease),
				"cut": n.Release(ctx, second.Lease[:len(second.Lease)-2]), "empty": n.Release(ctx, ""), "no lease": n.Release(ctx, "ä/../"),
				"of a limit that is none": n.Release(ctx, lease{bucket.LeaseID{1}, []bucketID{{"nothing", key}}}.String()),
				"of a rate":               n.Release(ctx, lease{bucket.LeaseID{1}, []bucketID{{"api", key}}}.String()),
			} {
				if !errors.Is(err, ErrNoLease) {
					t.Errorf("%s: a lease that was %s: %v, want ErrNoLease", holder, name, err)
				}
			}
			if again := n.one(ctx, check); !again.Allowed {
				t.Errorf("%s: %+v: the free place is not given again", holder, again)
			}
		}
	})
}

func TestPlacesOfAnInlineLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := pair(t, Config{})
		l, err := bucket.NewConcurrent(1, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		check := Check{Inline: true, Rule: l, Key: "k", Cost: 1}
		first := n.one(t.Context(), check)
		if second := n.one(t.Context(), check); !first.Allowed || second.Allowed {
			t.Fatalf("%+v, %+v: want one place", first, second)
		}
		if err := n.Release(t.Context(), first.Lease); err != nil {
			t.Error(err)
		}
		if third := n.one(t.Context(), check); !third.Allowed {
			t.Errorf("%+v: the place is not free", third)
		}
	})
}

// One lease stands for the places of all limits that a check has named. If one of them denies, no place stays
// taken.
func TestPlacesOfSeveralLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := pair(t, Config{})
		ctx := t.Context()
		joint := []Check{{Limit: "reports", Key: "a", Cost: 1, Joint: true}, {Limit: "api", Key: "a", Cost: 1, Joint: true}, {Limit: "reports-local", Key: "a", Cost: 1}}
		left := func(limit string, want int64) {
			t.Helper()
			if got := n.one(ctx, Check{Limit: limit, Key: "a"}); got.Remaining != want {
				t.Errorf("%d are left of %s, want %d", got.Remaining, limit, want)
			}
		}
		first := n.all(ctx, joint)[0]
		n.all(ctx, joint)
		if third := n.all(ctx, joint)[0]; !first.Allowed || third.Allowed || third.Limit != "reports" || third.Lease != "" {
			t.Fatalf("%+v, then %+v: want the third one denied", first, third)
		}
		left("reports", 0)
		left("reports-local", 1)
		left("api", 18)
		if err := n.Release(ctx, first.Lease); err != nil {
			t.Fatal(err)
		}
		left("reports", 1)
		left("reports-local", 2)
		left("api", 18)

		// A part of a lease ends nothing.
		whole, _ := parseLease(n.all(ctx, joint)[0].Lease)
		text := whole.String()
		whole.buckets = whole.buckets[:1]
		if part := text[:len(whole.String())]; !errors.Is(n.Release(ctx, part), ErrNoLease) {
			t.Errorf("a part of a lease, %q of %q, is taken for a whole one", part, text)
		}
		left("reports", 0)
		for _, c := range []struct {
			cost int64
			key  string
		}{{-1, "a"}, {1, strings.Repeat("k", 5000)}} {
			wrong := slices.Clone(joint)
			for i := range wrong {
				wrong[i].Cost, wrong[i].Key = c.cost, c.key
			}
			golden.Error(t, fmt.Sprintf("cost %d, key length %d", c.cost, len(c.key)), n.all(ctx, wrong)[0].Err)
		}
	})
}

func TestCostsOfPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := pair(t, Config{})
		for _, c := range []Check{{Cost: 2}, {Cost: -1}, {Cost: 1, Charge: true}, {Charge: true}} {
			c.Limit, c.Key = "reports", "k"
			a := n.one(t.Context(), c)
			if _, ok := errors.AsType[*CostError](a.Err); !ok {
				t.Errorf("%+v: %+v, want a CostError", c, a)
			}
		}
		n.one(t.Context(), Check{Limit: "reports", Key: "k", Cost: 1})
		if a := n.one(t.Context(), Check{Limit: "reports", Key: "k", Cost: bucket.Reset}); a.Err != nil || a.Remaining != 2 {
			t.Errorf("a reset leaves %+v, want 2 free places", a)
		}
	})
}

// While a holder does not answer, the failure policies give no lease. Places that were given back meanwhile
// are free when it answers again.
func TestPlacesWithoutAHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, peers := pair(t, Config{Budget: 20 * time.Millisecond})
		ctx := t.Context()
		key := keyOf(t, n, "reports", "other")
		taken := n.one(ctx, Check{Limit: "reports", Key: key, Cost: 1})
		n.one(ctx, Check{Limit: "reports", Key: key, Cost: 1})
		peers.mu.Lock()
		healthy := peers.do["other"]
		peers.mu.Unlock()
		peers.set("other", silent)
		if a := n.one(ctx, Check{Limit: "reports", Key: key, Cost: 1}); !a.Allowed || !a.Degraded || a.Lease != "" {
			t.Errorf("%+v: want a degraded answer without a lease", a)
		}
		share := Check{Limit: "reports-local", Key: keyOf(t, n, "reports-local", "other"), Cost: 1}
		for i := range 3 { // two nodes share three places, rounded up
			if a := n.one(ctx, share); a.Allowed != (i < 2) || !a.Degraded {
				t.Errorf("place %d of this node's share: %+v", i, a)
			}
		}
		if err := errors.Join(n.Release(ctx, taken.Lease), n.Renew(ctx, taken.Lease)); err != nil {
			t.Errorf("callers see that a node does not answer: %v", err)
		}
		// The holder decides, but too late for an answer. Nobody gets a lease for the place that it gives.
		peers.set("other", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			healthy(ctx, takes, outs)
			setErr(outs, ErrLate)
		})
		late := Check{Limit: "reports", Key: keyOf(t, n, "reports", "other") + "0", Cost: 1}
		for n.owners.Route(ring.Partition("reports", late.Key)).To != bootOf("other") {
			late.Key += "0"
		}
		if a := n.one(ctx, late); !a.Degraded || a.Lease != "" {
			t.Errorf("%+v: want a degraded answer", a)
		}
		peers.set("other", healthy)
		time.Sleep(3 * settleInterval)
		synctest.Wait()
		for _, c := range []struct {
			limit, key string
			free       int64
		}{{"reports", key, 1}, {"reports-local", share.Key, 3}, {"reports", late.Key, 2}} { // nothing is settled
			if a := n.one(ctx, Check{Limit: c.limit, Key: c.key}); a.Degraded || a.Remaining != c.free {
				t.Errorf("%+v: want %d free places", a, c.free)
			}
		}
	})
}

func TestCharges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := pair(t, Config{})
		ctx := t.Context()
		for _, limit := range []string{"slow", "daily"} {
			burst := n.one(ctx, Check{Limit: limit, Key: "k"}).Burst
			a := n.one(ctx, Check{Limit: limit, Key: "k", Cost: burst, Charge: true})
			if !a.Allowed || a.Remaining != 0 {
				t.Errorf("%s: a charge of everything: %+v", limit, a)
			}
			a = n.one(ctx, Check{Limit: limit, Key: "k", Cost: 3, Charge: true})
			if a.Allowed || a.RetryAfter <= 3*time.Second {
				t.Errorf("%s: a charge beyond it: %+v, want a debt", limit, a)
			}
			if a = n.one(ctx, Check{Limit: limit, Key: "k", Cost: 1}); a.Allowed {
				t.Errorf("%s: %+v: allowed in spite of the debt", limit, a)
			}
		}
		// Of several limits all are charged, although one is in debt.
		n.one(ctx, Check{Limit: "slow", Key: "j", Cost: 15, Charge: true})
		joint := n.all(ctx, []Check{{Limit: "slow", Key: "j", Cost: 2, Charge: true, Joint: true}, {Limit: "api", Key: "j", Cost: 2, Charge: true}})
		if left := n.one(ctx, Check{Limit: "api", Key: "j"}).Remaining; joint[0].Allowed || joint[0].Limit != "slow" || left != 18 {
			t.Errorf("%+v, and %d are left of the other limit, want a debt and 18", joint[0], left)
		}
	})
}

// An inline limit with a bucket of its own name replaces the figures of that bucket.
func TestFiguresThatReplaceOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := pair(t, Config{})
		for _, holder := range []string{"self", "other"} {
			key := keyOf(t, n, "callers own", holder)
			for _, c := range []struct{ burst, cost, left int64 }{{10, 4, 6}, {5, 0, 1}, {20, 5, 11}} {
				l, err := bucket.NewLimit(0, 0, c.burst)
				if err != nil {
					t.Fatal(err)
				}
				if a := n.one(t.Context(), Check{Inline: true, Rule: l, Bucket: "callers own", Key: key, Cost: c.cost}); a.Remaining != c.left {
					t.Errorf("%s: a burst of %d leaves %+v, want %d", holder, c.burst, a, c.left)
				}
			}
		}
	})
}

// While some members are too old, nobody is asked about new kinds of limits. Limits with a rate go on as always.
func TestOlderMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := pair(t, Config{})
		n.SetMixed(true)
		for limit, degraded := range map[string]bool{"api": false, "daily": true, "reports": true} {
			if a := n.one(t.Context(), Check{Limit: limit, Key: "k", Cost: 1}); a.Degraded != degraded || !a.Allowed {
				t.Errorf("%s: %+v, want degraded %v", limit, a, degraded)
			}
		}
		n.SetMixed(false)
		if a := n.one(t.Context(), Check{Limit: "daily", Key: "k", Cost: 1}); a.Degraded || a.Remaining != 4 {
			t.Errorf("%+v: want a decision once all members are new", a)
		}
	})
}

func TestKindsOfLimitsInAnswers(t *testing.T) {
	set, err := limits.Parse([]byte(limitsFile), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	for limit, want := range map[string]Kind{"api": Rate, "daily": Quota, "reports": Concurrent, "partners": Rate} {
		if got := kindOf(set.Resolve(limit, "k").Limit); got != want {
			t.Errorf("%s is of kind %d, want %d", limit, got, want)
		}
	}
}

func TestBannedKeyCannotRenew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, secret := range []bool{false, true} {
			n := newCommandedNode(t, fmt.Sprint("concurrent: 1, hold: 1m, secret: ", secret))
			check := Check{Limit: "api", Key: "k", Cost: 1}
			id := limits.ID{Limit: "api", Key: "k"}
			ban := layerEdit(limits.Ban, 0)
			lease := n.one(t.Context(), check).Lease
			time.Sleep(40 * time.Second)
			if err := ban.set(n, id); err != nil {
				t.Fatal(err)
			}
			if err := n.Renew(t.Context(), lease); !errors.Is(err, ErrNoLease) {
				t.Errorf("renewed with %v", err)
			}
			time.Sleep(30 * time.Second)
			if err := ban.undo(n, id); err != nil {
				t.Fatal(err)
			}
			next := n.one(t.Context(), check)
			if err := errors.Join(ban.set(n, id), n.Release(t.Context(), next.Lease)); !next.Allowed || err != nil {
				t.Errorf("after the first hold, the key gets %+v, and releases that under a ban with %v", next, err)
			}
		}
	})
}

// A check of several limits has its lease id before it takes. That must not give a slot to a key that needs no bucket.
func TestKeyWithoutABucketGetsNoSlotBesideAnotherLimit(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		// The owner has no overrides, so its peeks show the buckets.
		setLimits(c.T, c.nodes["self"], `limits:
  - {name: rate, rate: 1/h, burst: 5}
  - {name: slots, concurrent: 1, hold: 1h, overrides: [{key: blocked, burst: 0}, {key: vip, unlimited: true}]}`)
		c.ban("slots", "banned")
		for key, allowed := range map[string]bool{"banned": false, "blocked": false, "vip": true} {
			for _, names := range [][]string{{"slots"}, {"rate", "slots"}, {"slots", "rate"}} {
				if a := c.check(jointly(key, 1, names...)...); a.Allowed != allowed || a.Err != nil || a.Lease != "" {
					c.Errorf("%s under %v: %+v, want allowed %t without a lease", key, names, a, allowed)
				}
			}
			if a := c.nodes["b"].one(c.Context(), Check{Limit: "slots", Key: key}); a.Remaining != 1 {
				c.Errorf("%s: %+v, want the slot to be free", key, a)
			}
		}
	})
}
