package bucket

// A cellState is a cell without its rule, in a form that does not depend on the monotonic clock. Its fields are those of the same
// name in bucket.State.
type cellState struct {
	Deficit, End, Written int64

	Leases  Leases
	Ledger  Ledger
	History History
	Lock    Lock
}

// Export returns the bucket as of now, without what has expired. It changes nothing.
func (b *cell) Export(now moment) cellState {
	st := cellState{End: b.periodEnd(), Lock: b.lock().current(now)}
	st.Deficit, st.Leases = b.kind().export(b.rule.Value().Limit, b.level, b.held(), now)
	if st.Deficit > 0 || b.guards(now) {
		st.Written, st.Ledger = b.written(), b.exportLedger()
	}
	if needed, _ := b.retains(now); needed || st.Deficit > 0 && b.hasHistory() {
		st.History = b.history()
		if k, ok := b.kind().kind.(periodicKind); ok {
			st.History = k.exportHistory(*b, st.Deficit, now)
		}
	}
	return st
}

// Capture returns the bucket as the last operation has left it, except for the deficit, which later ones overwrite.
func (b *cell) Capture(mono int64) cellState {
	return cellState{
		End: b.periodEnd(), Written: b.written(), Leases: b.held().send(mono), Ledger: b.exportLedger(), History: b.history(), Lock: b.lock(),
	}
}

// Import replaces the state of the bucket with one of the same limit. Its level counts from now on.
func (b *cell) Import(st *cellState, now moment) {
	b.setLists(nil, nil)
	b.clearLedger()
	b.setHistory(st.History)
	b.setLock(st.Lock)
	if st.Written != 0 || st.Ledger != "" {
		b.annex().written, b.annex().ledger = st.Written, st.Ledger
	}
	b.level = st.level(b.rule.Value().Limit, now)
	*b = b.kind().install(*b, st.Leases, now)
}

// FollowLevel applies a change of the level to a replica.
func (b *cell) FollowLevel(deficit int64, now moment) { b.kind().followLevel(b, deficit, now) }

// FollowLease applies a changed lease to a replica. It returns false if the limit has no leases.
func (b *cell) FollowLease(l lease, now moment) bool {
	if !b.kind().lists {
		return false
	}
	b.setLease(l, now)
	return true
}

// level turns the deficit of a state into a level that counts from now on.
func (st *cellState) level(l Limit, now moment) level {
	if _, ok := l.kind().kind.(periodicKind); ok {
		return level{l.unitsAt(st.Deficit), st.End}
	}
	return level{l.unitsAt(st.Deficit), now.mono}
}

// periodEnd returns the end of the bucket's period in Unix nanoseconds, or 0 if it has none.
func (b *cell) periodEnd() int64 {
	if _, ok := b.kind().kind.(periodicKind); ok {
		return b.level.at
	}
	return 0
}
