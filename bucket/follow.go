package bucket

import (
	"slices"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file has the replica's side of ordered replication, which identifies a bucket by its index in the partition
// instead of its key. journal.go explains it, and has the owner's side.

// Arrange replaces all buckets of a replica with states, in the same order as on the owner. From then on, Follow
// accepts changes from this sender that name a bucket by its index. Arrange returns false if the partition is not a
// replica.
func (s *Store) Arrange(partition int, sender uint64, states []State) bool {
	defer s.enforceBudget()
	sh := &s.shards[partition]
	reserved := max(len(states)-s.Len(partition), 0)
	for range reserved {
		s.reserveForTransfer(roleReplica)
	}
	fresh := make([]entry, len(states), len(states)+len(states)/8+4)
	var last algo.Rule
	for i := range states {
		st := &states[i]
		if r := st.rule(); i == 0 || r != last {
			last = r
			fresh[i] = newEntry(s.hash(st.Key), r, st.Key)
			continue
		}
		fresh[i] = newEntryWithRule(s.hash(st.Key), fresh[i-1].Rule, st.Key)
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.role != roleReplica {
		s.replicaKeys.Add(-int64(reserved))
		return false
	}
	s.replicaKeys.Add(int64(len(fresh) - len(sh.entries) - reserved))
	sh.entries = fresh
	sh.index = nil
	sh.sender = sender
	sh.recount()
	s.setMarked(partition, false)
	now := s.now()
	for i := range fresh {
		fresh[i].tag = sh.transfer
		sh.importState(i, &states[i], now)
	}
	if len(fresh) > 0 {
		sh.rehash(slotsFor(len(fresh)))
	}
	return true
}

// Follow applies changes from an owner's [Journal] to the replicas that Arrange has set up. It returns the partitions
// for which the owner has ended the journal, and those whose replicas are out of sync, so that the sender has to send
// their buckets again.
func (s *Store) Follow(sender uint64, steps *Steps) (ended, lost []int) {
	now := s.now()
	put := steps.Put
	leased := 0
	for i := range steps.All {
		if i%PrefetchSize == 0 {
			s.prefetchSteps(steps.All[i:])
		}
		t := &steps.All[i]
		var bucket *State
		var l ledger.Lease
		switch t.Kind() {
		case Put:
			bucket, put = &put[0], put[1:]
		case Leased:
			l = ledger.Lease{ID: ledger.LeaseID(steps.Leased[leased]), Until: now.Mono + t.Deficit}
			if leased < len(steps.Stamps) {
				l.Stamp = steps.Stamps[leased]
			}
			leased++
		}
		partition := int(t.Partition)
		if t.Kind() == Ended {
			ended = append(ended, partition)
			continue
		}
		inOrder := s.applyStep(&s.shards[partition], sender, t, bucket, l, now)
		if !inOrder && !slices.Contains(lost, partition) {
			lost = append(lost, partition)
		}
	}
	s.enforceBudget()
	return ended, lost
}

// applyStep applies one change from the owner's journal to a replica. It returns false if the replica is out of sync
// with the sender.
func (s *Store) applyStep(sh *shard, sender uint64, t *Step, put *State, l ledger.Lease, now calendar.Moment) bool {
	if t.Kind() == Put {
		return s.applyPut(sh, sender, t, put, now)
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i := t.Position()
	switch {
	case sh.role != roleReplica:
		return true
	case sh.sender != sender || i >= len(sh.entries):
		sh.sender = 0
		return false
	case t.Kind() == Removed:
		sh.remove(i)
		sh.sender = sender
		s.replicaKeys.Add(-1)
	default:
		defer sh.accountEntry(i, sh.entries[i].footprint())
		if b := &sh.entries[i]; t.Kind() != Leased {
			b.FollowLevel(t.Deficit, now)
		} else if !b.FollowLease(l, now) {
			sh.sender = 0
			return false
		}
		sh.markUnsaved(i)
		sh.recordReplicaChange(i, now)
	}
	return true
}

func (s *Store) applyPut(sh *shard, sender uint64, t *Step, put *State, now calendar.Moment) bool {
	st := *put
	st.Deficit = t.Deficit
	fresh := s.newTransferredEntry(s.hash(st.Key), &st)
	s.reserveForTransfer(roleReplica)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i := t.Position()
	if sh.role == roleReplica && sh.sender == sender && i == len(sh.entries) {
		sh.insert(fresh)
		sh.importState(i, &st, now)
		sh.recordReplicaChange(i, now)
		sh.sender = sender
		return true
	}
	s.replicaKeys.Add(-1)
	switch {
	case sh.role != roleReplica:
		return true
	case sh.sender != sender || i >= len(sh.entries) || !sh.entries[i].is(st.Name, st.Key):
		sh.sender = 0
		return false
	}
	sh.importState(i, &st, now)
	sh.recordReplicaChange(i, now)
	return true
}
