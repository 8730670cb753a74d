package bucket

import (
	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file has the deprecated three-way merge, which remains because it is part of the released Go API. Nodes use Join
// instead.

// A Base is the common ancestor in a three-way merge: the buckets of a partition at the moment when its history forked.
// That happens when the owner is unreachable and a second node begins to decide, from its replica or from nothing. Both
// histories include this usage, so Merge must not count it twice.
type Base struct {
	buckets map[bucketID]algo.Fork
}

// of returns the base's version of the bucket that st names, or a full bucket if there is none. The base may be nil.
func (b *Base) of(st *State) algo.Fork {
	if b == nil {
		return algo.Fork{}
	}
	return b.buckets[bucketID{st.Name, st.Key}]
}

// Snapshot returns the current buckets of a partition, as the Base for a later Merge.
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

// Based returns the buckets of a merge's common ancestor, refilled up to now, for sending to another store. A nil base
// has none.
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

// Rebase adds buckets to the common ancestor for a Merge, and returns it. They refill from now on. A nil base counts as
// empty.
func (s *Store) Rebase(b *Base, states []State) *Base {
	if b == nil {
		b = &Base{make(map[bucketID]algo.Fork, len(states))}
	}
	for _, st := range states {
		b.buckets[bucketID{st.Name, st.Key}] = algo.NewFork(st.rule(), st.cell(), s.now())
	}
	return b
}

// Fade shrinks the base of a partition, and returns how many buckets are left. It drops those that would be full by
// now, and those that the partition no longer has, since they make no difference to a merge. A bucket with leases stays
// even if the partition no longer has it: its leases were released, and a merge must not bring them back.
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

// Shared records in each state how much of its usage the common ancestor (base) has too: the used tokens in Common, or
// the leases in Forked.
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

// Returned appends a state for each bucket that has leases in the base but no longer exists in the partition, because
// all those leases were released.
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

// Merge adds another history of the same buckets to a partition, whatever its role. Let a and b be a bucket's deficits
// in the two histories, and common its deficit when they forked, all refilled up to now. After the merge its deficit is
// max(a, b, a+b-common), and at most twice its capacity.
//
// Base belongs to the local history, and is nil if that never forked. The field Common of the states comes from the
// base of the other history. Age compares the two forks: it is negative if the other fork is older, and positive if it
// is younger. A history that never forked is the oldest.
//
// The younger fork began with usage that the older one has too, so the younger base is what both have in common. At age
// 0 both forked from the same owner, each from its own replica. One replica may have lagged, so only what both have
// counts as common. The merged history forked where the older one did, so base is updated to the older base.
//
// Leases are merged in the same way, one by one. A slot that one history has released, and that the other knows nothing
// about, may count as taken until its lease expires.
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
