package bucket

import (
	"slices"
	"unique"
)

// This file serves only the deprecated bucket.Store.Merge, which states the rules. Nodes use Join.

// A fork is a bucket as it was when its history forked. The zero value is a full bucket.
type fork struct {
	cell cell // without an annex
	held leases
}

// Fork returns the present usage of the bucket.
func (b *cell) Fork() fork { return fork{cell{level: b.level, rule: b.rule}, slices.Clone(b.held())} }

// newFork returns the fork with an exported state.
func newFork(r rule, st *cellState, now moment) fork {
	f := fork{cell: cell{level: st.level(r.Limit, now), rule: unique.Make(r)}}
	if st.Leases != "" {
		f.held = st.Leases.receive(now.mono)
		f.cell.level = levelOf(r.Limit, f.held)
	}
	return f
}

// IsZero reports whether f is the zero value.
func (f fork) IsZero() bool { return f.cell == cell{} }

// HasLeases reports whether the bucket had any.
func (f fork) HasLeases() bool { return f.held != nil }

// Leases returns those that have not expired.
func (f fork) Leases(now moment) Leases { return f.held.send(now.mono) }

// Full reports whether all usage has expired.
func (f fork) Full(now moment) bool {
	return f.cell.kind().fullAt(f.cell.rule.Value().Limit, f.cell.level, now) <= now.mono
}

// Export returns the fork as it would be by now.
func (f fork) Export(now moment) (r rule, st cellState) {
	r, st.End = f.cell.rule.Value(), f.cell.periodEnd()
	st.Deficit, st.Leases = r.kind().export(r.Limit, f.cell.level, f.held, now)
	return r, st
}

// Deficit returns what the bucket would lack by now, in units of a limit.
func (f fork) Deficit(of Limit, now moment) int64 {
	if f.IsZero() {
		return 0
	}
	from := f.cell.rule.Value().Limit
	return of.debt(f.cell.level.lacks(from, now), from)
}

// A branch is the other history of a bucket.
type branch struct {
	Rule   rule
	State  cellState
	Common int64  // deficit at its fork
	Forked Leases // leases at its fork
	Age    int    // below 0 if it has forked first, above 0 if last
}

// MergeBranch adds another history to the bucket, and updates the bucket's own fork.
func (b *cell) MergeBranch(other *branch, own *fork, now moment) change {
	b.kind().refresh(b, now)
	if other.Rule.version > b.rule.Value().version {
		b.switchLimit(&request{Limit: other.Rule.Limit, Version: other.Rule.version}, now)
	}
	if b.kind().lists {
		common := own.joinLeases(b, other.Forked.receive(now.mono), other.Age)
		b.hold(mergeLeases(b.held(), other.State.Leases.receive(now.mono), common))
		return change{Scope: allChanged}
	}
	l, from := b.rule.Value().Limit, other.Rule.Limit
	mine, theirs, common := b.deficit(), l.debt(other.State.Deficit, from), l.debt(other.Common, from)
	if other.State.level(from, now).lacks(from, now) == 0 {
		theirs, common = 0, 0 // such as a quota whose period is over
	}
	b.level.units = l.unitsAt(max(mine, theirs, mine+theirs-own.join(b, common, other.Age, now)))
	return change{Scope: allChanged}
}

// join updates the fork of a refreshed bucket for the merged history. It returns the deficit that both histories have in
// common. All deficits are in units of the bucket's limit.
func (f *fork) join(of *cell, theirs int64, age int, now moment) int64 {
	l := of.rule.Value().Limit
	mine := f.Deficit(l, now)
	joint, common := mine, max(mine, theirs)
	switch {
	case age < 0:
		joint = theirs
	case age == 0:
		joint, common = common, min(mine, theirs)
	}
	if joint != mine {
		f.cell = cell{level: level{l.capacity() - joint, of.level.at}, rule: of.rule}
	}
	return common
}

// joinLeases is join for a concurrency limit.
func (f *fork) joinLeases(of *cell, theirs leases, age int) leases {
	both := mergeLeases(f.held, theirs, nil)
	joint, common := f.held, both
	switch {
	case age < 0:
		joint = theirs
	case age == 0:
		mine, theirs := f.held.ids(), theirs.ids()
		joint, common = both, slices.DeleteFunc(slices.Clone(both), func(l lease) bool { return !mine[l.id] || !theirs[l.id] })
	}
	if len(joint) > 0 {
		*f = fork{cell{level: of.level, rule: of.rule}, joint}
	}
	return common
}

// debt is convert for a deficit that may be above the capacity. Places and tokens do not become each other.
func (l Limit) debt(deficit int64, from Limit) int64 {
	if !l.sameUnits(from) {
		return 0
	}
	if over := deficit - from.capacity(); over > 0 {
		return l.convert(from.capacity(), from) + l.convert(over, from)
	}
	return l.convert(deficit, from)
}

// mergeLeases returns the leases of a bucket after two histories of it have met. A place that both had when the
// histories forked counts only if neither has given it back since.
func mergeLeases(all, theirs, common leases) leases {
	ends := map[LeaseID]int64{}
	mine, other, forked := all.ids(), theirs.ids(), common.ids()
	for _, l := range all {
		if !forked[l.id] || other[l.id] {
			ends[l.id] = l.until
		}
	}
	for _, l := range theirs {
		if !forked[l.id] || mine[l.id] {
			ends[l.id] = max(l.until, ends[l.id])
		}
	}
	return leasesOf(ends)
}
