package algo

import (
	"slices"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file serves only the deprecated bucket.Store.Merge, which states the rules. Nodes use Join.

// A Fork is a bucket as it was when its history forked. The zero value is a full bucket.
type Fork struct {
	cell Cell // only Level and Rule are set
	held ledger.Leases
}

// Fork returns the current usage of the bucket.
func (b *Cell) Fork() Fork { return Fork{Cell{Level: b.Level, Rule: b.Rule}, slices.Clone(b.held())} }

// NewFork builds the common ancestor of a merge from a bucket's exported state.
func NewFork(r Rule, st *State, now calendar.Moment) Fork {
	f := Fork{cell: Cell{Level: st.level(r.Limit, now), Rule: unique.Make(r)}}
	if st.Leases != "" {
		f.held = st.Leases.Decode(now.Mono)
		f.cell.Level = levelOf(r.Limit, f.held)
	}
	return f
}

// IsZero reports whether f is the zero value.
func (f Fork) IsZero() bool { return f.cell == Cell{} }

// HasLeases reports whether the bucket had leases at the fork.
func (f Fork) HasLeases() bool { return f.held != nil }

// Leases returns the fork's unexpired leases.
func (f Fork) Leases(now calendar.Moment) ledger.LeaseText { return f.held.Encode(now.Mono) }

// Full reports whether all usage has expired.
func (f Fork) Full(now calendar.Moment) bool {
	return f.cell.kind().fullAt(f.cell.Rule.Value().Limit, f.cell.Level, now) <= now.Mono
}

// Export returns the rule and the state of the fork, refilled up to now.
func (f Fork) Export(now calendar.Moment) (r Rule, st State) {
	r, st.End = f.cell.Rule.Value(), f.cell.periodEnd()
	st.Deficit, st.Leases = r.kind().export(r.Limit, f.cell.Level, f.held, now)
	return r, st
}

// Deficit returns the fork's deficit after refilling up to now, in units of the limit of.
func (f Fork) Deficit(of Limit, now calendar.Moment) int64 {
	if f.IsZero() {
		return 0
	}
	from := f.cell.Rule.Value().Limit
	return of.convertDebt(f.cell.Level.deficit(from, now), from)
}

// A Branch is a diverged version of a bucket, to be merged into the local one.
type Branch struct {
	Rule   Rule
	State  State
	Common int64            // units that were used when the two versions diverged
	Forked ledger.LeaseText // leases that were active when the two versions diverged
	Age    int              // negative if it forked before the local version, positive if after
}

// MergeBranch adds the usage of a diverged version to the bucket. It also updates own, the bucket's state when it diverged.
func (b *Cell) MergeBranch(other *Branch, own *Fork, now calendar.Moment) Change {
	b.kind().refresh(b, now)
	if other.Rule.Version > b.Rule.Value().Version {
		b.switchLimit(&Request{Limit: other.Rule.Limit, Version: other.Rule.Version}, now)
	}
	if b.kind().hasLeases {
		common := own.joinLeases(b, other.Forked.Decode(now.Mono), other.Age)
		b.setHeld(mergeLeases(b.held(), other.State.Leases.Decode(now.Mono), common))
		return Change{Scope: AllChanged}
	}
	l, from := b.Rule.Value().Limit, other.Rule.Limit
	ours := b.Deficit()
	theirs := l.convertDebt(other.State.Deficit, from)
	common := l.convertDebt(other.Common, from)
	if other.State.level(from, now).deficit(from, now) == 0 {
		theirs, common = 0, 0 // the other version's usage has expired, as when its quota period is over
	}
	b.Level.units = l.unitsAt(max(ours, theirs, ours+theirs-own.join(b, common, other.Age, now)))
	return Change{Scope: AllChanged}
}

// join updates the fork of a refreshed bucket for the merged history. It returns the deficit that both histories have in
// common. All deficits are in units of the bucket's limit.
func (f *Fork) join(of *Cell, theirs int64, age int, now calendar.Moment) int64 {
	l := of.Rule.Value().Limit
	ours := f.Deficit(l, now)
	joint, common := ours, max(ours, theirs)
	switch {
	case age < 0:
		joint = theirs
	case age == 0:
		joint, common = common, min(ours, theirs)
	}
	if joint != ours {
		f.cell = Cell{Level: Level{l.capacity() - joint, of.Level.at}, Rule: of.Rule}
	}
	return common
}

// joinLeases is join for a concurrency limit.
func (f *Fork) joinLeases(of *Cell, theirs ledger.Leases, age int) ledger.Leases {
	both := mergeLeases(f.held, theirs, nil)
	joint, common := f.held, both
	switch {
	case age < 0:
		joint = theirs
	case age == 0:
		ours, theirs := f.held.IDs(), theirs.IDs()
		joint, common = both, slices.DeleteFunc(slices.Clone(both), func(l ledger.Lease) bool { return !ours[l.ID] || !theirs[l.ID] })
	}
	if len(joint) > 0 {
		*f = Fork{Cell{Level: of.Level, Rule: of.Rule}, joint}
	}
	return common
}

// convertDebt is convert for a deficit that may exceed the capacity. It is 0 if the limits count different units.
func (l Limit) convertDebt(deficit int64, from Limit) int64 {
	if !l.sameUnits(from) {
		return 0
	}
	if over := deficit - from.capacity(); over > 0 {
		return l.convert(from.capacity(), from) + l.convert(over, from)
	}
	return l.convert(deficit, from)
}

// mergeLeases is a three-way merge of two lists of leases. A lease that is in common, their common ancestor, survives only if
// neither side has released it.
func mergeLeases(all, theirs, common ledger.Leases) ledger.Leases {
	ends := map[ledger.LeaseID]int64{}
	ours := all.IDs()
	other := theirs.IDs()
	forked := common.IDs()
	for _, l := range all {
		if !forked[l.ID] || other[l.ID] {
			ends[l.ID] = l.Until
		}
	}
	for _, l := range theirs {
		if !forked[l.ID] || ours[l.ID] {
			ends[l.ID] = max(l.Until, ends[l.ID])
		}
	}
	return ledger.LeasesOf(ends)
}
