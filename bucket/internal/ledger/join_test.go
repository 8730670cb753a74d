package ledger

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tokenring/tokenring/test/support/property"
)

// Join is commutative and idempotent for all ledgers. It is associative unless a copy has discarded information:
//
//   - No ledger may have an aggregate share, which Bound, Compact and usage from older releases create. Beyond that, see
//     TestFullLedgerKeepsTheLargerUsage, TestUsageCountsOnce and TestOrderMattersForAnAggregate.
//   - A copy that has dropped a lease must still list it as released, as long as another copy holds a renewal of it.
//     Beyond that, see TestLiveLeasesSurvive and TestOrderMattersWithoutATombstone.
var (
	associative   = []scenario{quota, billedQuota, hugeQuota, rate, leases, expiringLeases, window}
	everyScenario = append([]scenario{fullQuota, forgottenLeases}, associative...)
)

var (
	quotaSteps = []string{"take", "refund", "charge late", "reset"}
	leaseSteps = []string{"acquire", "renew", "release", "reset"}

	quota       = scenario{name: "quota", skewed: true, steps: quotaSteps}
	billedQuota = scenario{name: "quota with periods", skewed: true, steps: append(quotaSteps, "begin period")}
	hugeQuota   = scenario{name: "quota at MaxDeficit", maxAmount: MaxDeficit, steps: quotaSteps}
	fullQuota   = scenario{name: "full ledger", full: true, skewed: true, steps: append(quotaSteps, "compact early")}
	rate        = scenario{name: "rate", skewed: true, steps: []string{"take", "refill", "revoke", "reset"}}

	// With skewed clocks, the renewal with the later stamp can expire first, which drops a lease without a tombstone. So
	// only forgottenLeases combines renewals, skew and expiry.
	leases          = scenario{name: "leases", skewed: true, hold: longHold, steps: leaseSteps}
	expiringLeases  = scenario{name: "expiring leases", hold: shortHold, steps: leaseSteps}
	forgottenLeases = scenario{name: "forgotten leases", skewed: true, hold: shortHold, steps: append(leaseSteps, "drop tombstones")}
	window          = scenario{name: "window", skewed: true, hold: shortHold, steps: []string{"acquire", "release", "reset", "drop tombstones"}}
)

// join merges clones of the ledgers from left to right.
func join(first Ledger, others ...Ledger) Ledger {
	g := clone(first)
	for _, other := range others {
		g.Join(clone(other))
	}
	return g
}

func mustEqual(t *rapid.T, law string, got, want Ledger) {
	t.Helper()
	if !equal(got, want) {
		t.Fatalf("%s:\n%+v\n%+v", law, got, want)
	}
}

func TestJoinIsCommutative(t *testing.T) {
	forHistories(t, everyScenario, func(t *rapid.T, h *history) {
		all := h.sample()
		for i := range len(all) - 1 {
			a, b := all[i], all[i+1]
			mustEqual(t, "a+b differs from b+a", join(a, b), join(b, a))
		}
	})
}

func TestJoinIsIdempotent(t *testing.T) {
	forHistories(t, everyScenario, func(t *rapid.T, h *history) {
		all := h.sample()
		for i := range len(all) - 1 {
			a, b := all[i], all[i+1]
			mustEqual(t, "a+a differs from a", join(a, a), a)
			mustEqual(t, "a+b+b differs from a+b", join(a, b, b), join(a, b))
		}
	})
}

func TestJoinIsAssociative(t *testing.T) {
	forHistories(t, associative, func(t *rapid.T, h *history) {
		all := h.sample()
		for i := range len(all) - 2 {
			a, b, c := all[i], all[i+1], all[i+2]
			mustEqual(t, "(a+b)+c differs from a+(b+c)", join(a, b, c), join(a, join(b, c)))
		}
	})
}

// The three laws also hold for a merge that loses usage, so the tests below compare with what has really happened.
func TestUsageCountsOnce(t *testing.T) {
	scenarios := []scenario{
		{name: "refunds", skewed: true, steps: []string{"take", "refund own"}},
		{name: "compaction", steps: []string{"take", "refund own", "compact"}},
	}
	forHistories(t, scenarios, func(t *rapid.T, h *history) {
		if g := join(Ledger{}, h.sample()...); g.Sum() != h.used {
			t.Fatalf("all copies add up to %d, want %d", g.Sum(), h.used)
		}
	})
}

// However credits pass between writers, they cancel no more than was refunded.
func TestCreditsCreateNoTokens(t *testing.T) {
	credits := scenario{name: "credits", skewed: true, steps: []string{"take", "refund", "charge late"}}
	forHistories(t, []scenario{credits}, func(t *rapid.T, h *history) {
		g := join(Ledger{}, h.sample()...)
		var least int64
		for _, s := range g.shares {
			least += s.spent.units - s.credit.units
		}
		if g.aggregateWriter() == 0 && least < h.used {
			t.Fatalf("the usage is %d once all credits are used, want at least %d", least, h.used)
		}
	})
}

// A copy that a ledger already includes undoes no refund, reset or release.
func TestOldCopyChangesNothing(t *testing.T) {
	compacted := scenario{name: "compaction", steps: []string{"take", "refund", "reset", "compact"}}
	forHistories(t, []scenario{quota, compacted, leases, window}, func(t *rapid.T, h *history) {
		n := h.anyNode()
		want := h.current(n.Ledger)
		for _, old := range n.past {
			got := join(want, h.current(old))
			if got.Sum() != want.Sum() || !slices.Equal(got.Held, want.Held) {
				t.Fatalf("the old copy %+v\nchanges %+v\nto %+v", old, want, got)
			}
		}
	})
}

// Beyond MaxShares, merging takes never lowers the usage of either copy, and counts none twice.
func TestFullLedgerKeepsTheLargerUsage(t *testing.T) {
	takes := scenario{name: "takes", full: true, skewed: true, steps: []string{"take"}}
	forHistories(t, []scenario{takes}, func(t *rapid.T, h *history) {
		var g Ledger
		for _, other := range h.sample() {
			least := max(g.Sum(), other.Sum())
			g.Join(other)
			g.Bound()
			if g.Sum() < least || g.Sum() > h.used {
				t.Fatalf("the merged usage is %d, want from %d to %d", g.Sum(), least, h.used)
			}
		}
	})
}

// A lease lasts until its latest renewal expires. A reset ends it, and so does a release while its tombstone is kept.
func TestLiveLeasesSurvive(t *testing.T) {
	scenarios := []scenario{
		{name: "with tombstones", hold: shortHold, steps: []string{"acquire", "renew", "release"}},
		{name: "resets", hold: shortHold, steps: []string{"acquire", "reset"}},
		{name: "without tombstones", hold: shortHold, steps: []string{"acquire", "renew", "release", "drop tombstones"}},
	}
	forHistories(t, scenarios, func(t *rapid.T, h *history) {
		held := join(Ledger{}, h.sample()...).Held.ByID()
		for _, id := range h.leases {
			until, unreleased := h.expiry[id]
			l, isHeld := held[id]
			if unreleased && until > h.now && l.Until != until {
				t.Fatalf("the lease %x is held until %d, want %d", id, l.Until, until)
			}
			if !unreleased && isHeld && !slices.Contains(h.steps, "drop tombstones") {
				t.Fatalf("the lease %x is held after its release or a reset", id)
			}
		}
	})
}

// Join keeps the later reset and tombstone time, and reports an exact result as long as there is no aggregate share.
func TestJoinWithoutAggregates(t *testing.T) {
	forHistories(t, []scenario{quota, rate}, func(t *rapid.T, h *history) {
		var g Ledger
		for _, other := range h.sample() {
			resetAt, keepUntil := max(g.ResetAt, other.ResetAt), max(g.KeepUntil, other.KeepUntil)
			if exact := g.Join(other); !exact || g.ResetAt != resetAt || g.KeepUntil != keepUntil {
				t.Fatalf("exact is %v for %+v, want true with the times %d and %d", exact, g, resetAt, keepUntil)
			}
		}
	})
}

// writerAt returns a writer that began at a tick.
func writerAt(ticks int64) Writer { return Writer(ticks*tick)&^TagMask | 1 }

// written returns a copy of g in which a writer has taken more units at a tick.
func written(g Ledger, w Writer, units, ticks int64) Ledger {
	g = clone(g)
	g.Write(w, units, ticks*tick)
	return g
}

// A refund that has found no usage cancels the takes of an earlier writer once they arrive, and no more than those.
func TestRefundThatOvertakesItsTake(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		taken, refunded := rapid.Int64Range(1, 9).Draw(t, "taken"), rapid.Int64Range(1, 9).Draw(t, "refunded")
		takes := written(Ledger{}, writerAt(1), taken, 1)
		beforeRefund := written(Ledger{}, writerAt(2), 0, 2)
		afterRefund := clone(beforeRefund)
		afterRefund.AddCredit(writerAt(2), refunded, 3*tick)
		g := join(Ledger{}, rapid.Permutation([]Ledger{takes, beforeRefund, afterRefund}).Draw(t, "order")...)
		if want := max(taken-refunded, 0); g.Sum() != want {
			t.Fatalf("the usage is %d, want %d", g.Sum(), want)
		}
	})
}

// An aggregate is compared with the sum of the writers that it stands for, so the result depends on how many of them have
// been merged before.
func TestOrderMattersForAnAggregate(t *testing.T) {
	a := written(Ledger{}, writerAt(1), 5, 1)
	b := written(Ledger{}, writerAt(2), 3, 2)
	aggregate := written(Ledger{}, writerAt(3)|TagMask, 4, 3)
	together, oneByOne := join(a, b, aggregate), join(aggregate, a, b)
	if together.Sum() != 8 || oneByOne.Sum() != 5 {
		t.Errorf("the usage is %d and %d, want 8 and 5", together.Sum(), oneByOne.Sum())
	}
	if a.Join(aggregate) {
		t.Error("the merge is reported as exact")
	}
}

// A larger sum replaces a compacted one only if it was written later. Otherwise it may be a backup from before a refund.
func TestUsageThatArrivesAfterCompaction(t *testing.T) {
	replica := written(Ledger{}, writerAt(1), 1, 1)
	compacted := written(replica, writerAt(2), 1, 4)
	compacted.Compact(writerAt(6), 0, 6*tick)
	for at, want := range map[int64]int64{3: 2, 5: 6} {
		if g := join(compacted, written(replica, writerAt(1), 5, at)); g.Sum() != want {
			t.Errorf("the usage is %d with a take at tick %d, want %d", g.Sum(), at, want)
		}
	}
}

// Two copies have renewed a lease. A third has seen only the later renewal, has released the lease, and has dropped the
// tombstone. The earlier renewal ends only if the later one has replaced it before.
func TestOrderMattersWithoutATombstone(t *testing.T) {
	renewed := func(ticks int64) (g Ledger) {
		g.SetLastWrite(writerAt(ticks), ticks*tick)
		g.Held = Leases{{ID: LeaseID{1}, Until: ticks*tick + longHold, Writer: writerAt(ticks), Stamp: ticks * tick}}
		return g
	}
	earlier, later, released := renewed(1), renewed(2), renewed(2)
	released.Held = nil
	if held := join(earlier, later, released).Held; len(held) != 0 {
		t.Errorf("%+v is held, want none", held)
	}
	if held := join(later, released, earlier).Held; !slices.Equal(held, earlier.Held) {
		t.Errorf("%+v is held, want %+v", held, earlier.Held)
	}
}
