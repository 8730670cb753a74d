package algo

import (
	"cmp"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// Join merges another version of the bucket into b. The caller must not use other afterwards. Exact is false if the ledgers do
// not show how much usage the versions share, in which case one version's amount counts instead of the sum.
func (b *Cell) Join(other Cell, now calendar.Moment) (c Change, exact bool) {
	newPeriod := b.kind().refresh(b, now)
	oldRule, oldState := b.Rule, b.Export(now)
	other.refill(now)
	b.agreeOnPeriod(&other, now)
	ours, theirs := b.ledger(now), other.ledger(now)
	history, otherHistory := b.history(), other.history()
	ours.Held, ours.Released = b.held(), b.released()
	theirs.Held, theirs.Released = other.held(), other.released()
	tiers := b.Rule.Value().Tiers.join(other.Rule.Value().Tiers)
	reserved := max(b.Level.reserved(b.Rule.Value().Limit), other.Level.reserved(other.Rule.Value().Limit))
	if other.hasNewerLimit(b) {
		b.Rule, other.Rule = other.Rule, b.Rule
		b.Level = other.Level
		ours, theirs = theirs, ours
		history, otherHistory = otherHistory, history
	}
	if r := b.Rule.Value(); r.hasTiers() && r.Tiers != tiers {
		r.Tiers = tiers
		b.Rule = unique.Make(r)
	}
	l, old := b.Rule.Value().Limit, other.Rule.Value().Limit
	exact = ours.Join(editLedger(theirs, old, l, now))
	written := max(b.written(), other.written())
	if k, ok := l.kind().kind.(historyKind); ok && l.kind() == old.kind() {
		history = k.joinHistory(l.dropIfOtherQuota(history, otherHistory), l.dropIfOtherQuota(otherHistory, history), now)
	}
	b.clearLedger()
	b.setHistory(history)
	b.setLock(b.lock().join(other.lock()).current(l, now))
	l.kind().merge(b, ours, written, now)
	b.setLedger(ours)
	// One version has missed an edit of the rate. Keep enough debt that new takes queue behind the callers who already wait.
	if reserved > 0 && l != old && l.n > 0 && ours.ResetAt == 0 {
		b.Level.units = min(b.Level.units, l.unitsAfterReservations(reserved))
	}
	if k, ok := l.kind().kind.(planKind); ok {
		b.Level = k.absorb(*b, old, now)
	}
	return changedIf(newPeriod || b.Rule != oldRule || b.Export(now) != oldState), exact
}

// editLedger converts the usage counters of a bucket that may have missed an edit, from its own limit to the newer one.
func editLedger(g ledger.Ledger, from, to Limit, now calendar.Moment) ledger.Ledger {
	convertLedger(&g, from, to)
	if k, ok := from.kind().kind.(retimingKind); ok {
		k.retime(g.Held, from, to)
	}
	if k, ok := from.kind().kind.(periodicKind); ok {
		return k.dropOutdated(g, from, to, now)
	}
	return g
}

// hasNewerLimit reports whether a merge keeps the limit of b rather than that of other. It needs tie-breakers, because
// all limits from files have the same version, as do the plans of one limit.
func (b *Cell) hasNewerLimit(other *Cell) bool {
	r, o := b.Rule.Value(), other.Rule.Value()
	if k, ok := r.kind().kind.(planKind); ok && r.kind() == o.kind() && r.Version == o.Version {
		if wins := k.outranks(r.Limit, o.Limit); wins || k.outranks(o.Limit, r.Limit) {
			return wins
		}
	}
	return cmp.Or(cmp.Compare(r.Version, o.Version), cmp.Compare(r.Writer, o.Writer), cmp.Compare(b.written(), other.written())) > 0
}
