package bucket

import "cmp"

// Join merges another copy into the bucket, and uses that copy up. Exact is false if their common part was not known, so that
// one of the amounts counts instead of their sum.
func (b *cell) Join(other cell, now moment) (c change, exact bool) {
	turned := b.kind().refresh(b, now)
	oldRule, oldState := b.rule, b.Export(now)
	other.refill(now)
	b.agreeOnPeriod(&other, now)
	mine, theirs := b.ledger(now), other.ledger(now)
	history, otherHistory := b.history(), other.history()
	mine.held, mine.released = b.held(), b.released()
	theirs.held, theirs.released = other.held(), other.released()
	reserved := max(b.level.reserved(b.rule.Value().Limit), other.level.reserved(other.rule.Value().Limit))
	if other.obeysNewer(b) {
		b.rule, other.rule = other.rule, b.rule
		b.level, mine, theirs, history, otherHistory = other.level, theirs, mine, otherHistory, history
	}
	l, old := b.rule.Value().Limit, other.rule.Value().Limit
	exact = mine.join(editLedger(theirs, old, l, now))
	written := max(b.written(), other.written())
	if k, ok := l.kind().kind.(historyKind); ok && l.kind() == old.kind() {
		history = k.joinHistory(history, otherHistory, now)
	}
	b.clearLedger()
	b.setHistory(history)
	b.setLock(b.lock().join(other.lock()).current(now))
	l.kind().merge(b, mine, written, now)
	b.setLedger(mine)
	if reserved > 0 && l != old && l.n > 0 && mine.reset == 0 { // a copy has missed an edit
		b.level.units = min(b.level.units, l.behind(reserved))
	}
	if k, ok := l.kind().kind.(planKind); ok {
		b.level = k.absorb(*b, old, now)
	}
	return changedIf(turned || b.rule != oldRule || b.Export(now) != oldState), exact
}

// editLedger applies to the ledger of a copy the edit that it may have missed.
func editLedger(g ledger, from, to Limit, now moment) ledger {
	convertLedger(&g, from, to)
	if k, ok := from.kind().kind.(retimingKind); ok {
		k.retime(g.held, from, to)
	}
	if k, ok := from.kind().kind.(periodicKind); ok {
		return k.outdate(g, from, to, now)
	}
	return g
}

// obeysNewer reports whether the limit of b replaces that of another copy. Limits from files all have one version, and so
// have the plans of a limit.
func (b *cell) obeysNewer(other *cell) bool {
	r, o := b.rule.Value(), other.rule.Value()
	if k, ok := r.kind().kind.(planKind); ok && r.kind() == o.kind() && r.version == o.version {
		if wins := k.outranks(r.Limit, o.Limit); wins || k.outranks(o.Limit, r.Limit) {
			return wins
		}
	}
	return cmp.Or(cmp.Compare(r.version, o.version), cmp.Compare(r.writer, o.writer), cmp.Compare(b.written(), other.written())) > 0
}
