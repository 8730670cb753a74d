package bucket

import (
	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file has the three-way merge of the released Go API. Nodes do not use it: see join.go.

// A Base holds the buckets of a partition as they were when its history forked: while the holder was silent,
// a second node began to decide, from its copy or from nothing. Both histories have these buckets in common,
// so Merge must not count them twice.
type Base struct {
	buckets map[bucketID]algo.Fork
}

// of returns a bucket of the base. A nil base has none.
func (b *Base) of(st *State) algo.Fork {
	if b == nil {
		return algo.Fork{}
	}
	return b.buckets[bucketID{st.Name, st.Key}]
}

// Snapshot returns the present buckets of a partition.
func (s *Store) Snapshot(partition int) *Base {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	base := &Base{make(map[bucketID]algo.Fork, len(sh.entries))}
	for _, b := range sh.entries {
		base.buckets[b.id()] = b.Fork()
	}
	return base
}

// Based returns the buckets of a base as they would be by now, to be sent to another store. A nil base has
// none.
func (s *Store) Based(b *Base) []State {
	if b == nil {
		return nil
	}
	now, states := s.now(), make([]State, 0, len(b.buckets))
	for id, was := range b.buckets {
		if r, st := was.Export(now); st.Deficit > 0 {
			states = append(states, stateOf(r, id.key, &st))
		}
	}
	return states
}

// Rebase adds buckets to a base and returns it. Their levels count from now on. A nil base is an empty one.
func (s *Store) Rebase(b *Base, states []State) *Base {
	if b == nil {
		b = &Base{make(map[bucketID]algo.Fork, len(states))}
	}
	for _, st := range states {
		b.buckets[bucketID{st.Name, st.Key}] = algo.NewFork(st.rule(), st.cell(), s.now())
	}
	return b
}

// Fade shrinks the base of a partition. It drops buckets that would be full by now, and those that the
// partition does not have any more: they make no difference to a merge. A bucket with leases stays in the base even
// if the partition does not have it: its leases were given back, and a merge must not take them again. Fade returns
// how many buckets are left.
func (s *Store) Fade(partition int, b *Base) int {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now := s.now()
	for id, was := range b.buckets {
		gone := sh.find(s.hash(id.key), id.name, id.key) < 0 && !was.HasLeases()
		if gone || was.Full(now) {
			delete(b.buckets, id)
		}
	}
	return len(b.buckets)
}

// Shared writes into each state what the base has of it too: into the field Common how much of its deficit, or
// into Forked which leases.
func (s *Store) Shared(states []State, base *Base) {
	now := s.now()
	for i := range states {
		if st := &states[i]; st.Limit.HasLeases() {
			st.Forked = Leases(base.of(st).Leases(now))
		} else {
			st.Common = min(st.Deficit, base.of(st).Deficit(algo.Limit(st.Limit), now))
		}
	}
}

// Returned appends the buckets of which a partition has nothing any more, since all leases that the base has were
// given back.
func (s *Store) Returned(partition int, base *Base, into []State) []State {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now := s.now()
	for id, was := range base.buckets {
		if forked := was.Leases(now); forked != "" && sh.find(s.hash(id.key), id.name, id.key) < 0 {
			r, _ := was.Export(now)
			st := stateOf(r, id.key, &algo.State{})
			st.Forked = Leases(forked)
			into = append(into, st)
		}
	}
	return into
}

// Merge adds another history of the same buckets to a partition, whatever its role. Let a and b be what a
// bucket lacks in the two histories, and common what it lacked when they forked, all refilled to now. After
// the merge it lacks max(a, b, a+b-common), and at most two capacities.
//
// The base is that of the history here, or nil if it never forked. The field Common of the states comes from
// the base of the other history. Age compares the two forks: below 0 the other one is older, above 0 it is
// younger. A history that never forked is the oldest.
//
// The younger fork began with buckets that the older one has too, so the younger base is what both have in
// common. At age 0 both forked from the same holder, each with its own copy. One copy may lack something, so
// only what both have counts as common. The merged history forked where the older one did, so base becomes
// the older base.
//
// Leases are merged in the same way, but each for itself. A place that one history had given back, and of which
// the other one knows nothing, may count as taken until its lease runs out.
//
// Deprecated: Merge counts a history twice if it arrives twice. Use [Store.Join], which needs no [Base].
func (s *Store) Merge(partition int, states []State, base *Base, age int) {
	for i := range states {
		st, sh := &states[i], &s.shards[partition]
		if st.Gone || st.Deficit <= 0 && st.Forked == "" {
			continue
		}
		s.update(sh, st, func(b *entry, now calendar.Moment) algo.Change {
			own := base.of(st)
			c := b.MergeBranch(&algo.Branch{Rule: st.rule(), State: *st.cell(), Common: st.Common, Forked: ledger.LeaseText(st.Forked), Age: age}, &own, now)
			if base != nil && !own.IsZero() {
				base.buckets[b.id()] = own
			}
			return c
		})
	}
}
