package algo

import (
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// A State is a cell without its rule, in a form that does not depend on the monotonic clock. Its fields are those of the same
// name in bucket.State.
type State struct {
	Deficit, End, Written int64

	Leases  ledger.LeaseText
	Ledger  ledger.Text
	History History
	Lock    Lock
}

// Export returns the bucket as of now, without what has expired. It changes nothing.
func (b *Cell) Export(now calendar.Moment) State {
	st := State{End: b.periodEnd(), Lock: b.currentLock(now)}
	st.Deficit, st.Leases = b.kind().export(b.Rule.Value().Limit, b.Level, b.held(), now)
	if st.Deficit > 0 || b.HasTombstone(now) {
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

// Capture returns the state as the last operation has left it, without refilling. It leaves out the deficit, which the
// store's journal keeps separately so that later takes can overwrite it.
func (b *Cell) Capture(mono int64) State {
	return State{
		End: b.periodEnd(), Written: b.written(), Leases: b.held().Encode(mono), Ledger: b.exportLedger(), History: b.history(), Lock: b.lock(),
	}
}

// Import replaces the state of the bucket with an exported state of the same limit. It refills from now on.
func (b *Cell) Import(st *State, now calendar.Moment) {
	b.setLists(nil, nil)
	b.clearLedger()
	b.setHistory(st.History)
	b.setLock(st.Lock)
	if st.Written != 0 || st.Ledger != "" {
		b.ensureExt().written, b.ensureExt().ledger = st.Written, st.Ledger
	}
	b.Level = st.level(b.Rule.Value().Limit, now)
	*b = b.kind().install(*b, st.Leases, now)
}

// FollowLevel sets the token count of a replica's bucket from the deficit (units below full) that its owner has sent.
func (b *Cell) FollowLevel(deficit int64, now calendar.Moment) { b.kind().followLevel(b, deficit, now) }

// FollowLease applies a changed lease to a replica. It returns false if the limit has no leases.
func (b *Cell) FollowLease(l ledger.Lease, now calendar.Moment) bool {
	if !b.kind().hasLeases {
		return false
	}
	b.setLease(l, now)
	return true
}

// level turns the deficit of a state into a level that refills from now on.
func (st *State) level(l Limit, now calendar.Moment) Level {
	if k, ok := l.kind().kind.(periodicKind); ok {
		return Level{l.unitsAt(st.Deficit), k.align(l, st.End)}
	}
	return Level{l.unitsAt(st.Deficit), now.Mono}
}

// periodEnd returns the end of the bucket's period in Unix nanoseconds, or 0 if it has none.
func (b *Cell) periodEnd() int64 {
	if _, ok := b.kind().kind.(periodicKind); ok {
		return b.Level.at
	}
	return 0
}
