package bucket

import "github.com/tokenring/tokenring/bucket/internal/calendar"

// This file has the replica's side of replication by key, and the export of a partition. The owner's side is in tracking.go.

// Begin starts a full transfer into a replica. Install then writes all buckets, and Complete drops those that were not
// part of the transfer. Begin, Install and Complete return false if the partition is not a replica.
func (s *Store) Begin(partition int) bool {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	// Reset the tags, so that no existing bucket seems to be part of the new transfer.
	sh.transfer = 1
	sh.sender = 0
	sh.account.marked = false
	for i := range sh.entries {
		sh.entries[i].tag = 0
	}
	return sh.role == roleReplica
}

// Install writes the latest states of some buckets into a replica. They refill from now on, so they gain no tokens for
// the time that they spent on the network.
func (s *Store) Install(partition int, states []State) bool {
	now := s.now()
	for i := range states {
		if !s.install(&s.shards[partition], &states[i], now) {
			return false
		}
		s.enforceBudget()
	}
	return true
}

func (s *Store) install(sh *shard, st *State, now calendar.Moment) bool {
	hash := s.hash(st.Key)
	sh.mu.Lock()
	if sh.role != roleReplica {
		sh.mu.Unlock()
		return false
	}
	i := sh.find(hash, st.Name, st.Key)
	switch {
	case i >= 0 && st.Empty():
		sh.remove(i)
		s.replicaKeys.Add(-1)
	case i >= 0:
		changed := sh.entries[i].tag == sh.transfer // false if a full transfer merely resends the bucket
		sh.entries[i].tag = sh.transfer
		sh.importState(i, st, now)
		if changed {
			sh.recordReplicaChange(i, now)
		}
	case !st.Empty():
		sh.mu.Unlock()
		return s.installNew(sh, st, hash, now)
	}
	sh.mu.Unlock()
	return true
}

func (s *Store) installNew(sh *shard, st *State, hash uint32, now calendar.Moment) bool {
	s.reserveForTransfer(roleReplica)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.role != roleReplica || sh.find(hash, st.Name, st.Key) >= 0 {
		s.replicaKeys.Add(-1)
		return sh.role == roleReplica
	}
	sh.insert(s.newTransferredEntry(hash, st))
	sh.importState(len(sh.entries)-1, st, now)
	sh.recordReplicaChange(len(sh.entries)-1, now)
	return true
}

// Complete ends a full transfer. It drops the buckets that Install has not written since Begin.
func (s *Store) Complete(partition int) bool {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.role != roleReplica {
		return false
	}
	for i := len(sh.entries) - 1; i >= 0; i-- {
		if sh.entries[i].tag != sh.transfer {
			sh.remove(i)
			s.replicaKeys.Add(-1)
		}
	}
	s.setMarked(partition, sh.account.marked)
	return true
}

// newTransferredEntry returns a new bucket with the key and the limit of a state from another store. The caller sets
// its token count. If memory is short, the bucket is flagged to be evicted early.
func (s *Store) newTransferredEntry(hash uint32, st *State) entry {
	b := newEntry(hash, st.rule(), st.Key)
	if !s.budget.hasSpare(s.budget.needed()) {
		b.flags = flagProbation
	}
	return b
}

// Forget drops all buckets of a replica partition.
func (s *Store) Forget(partition int) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.role == roleReplica {
		s.clearReplica(partition)
	}
}

// clearReplica drops all buckets of a replica partition. The caller holds its lock.
func (s *Store) clearReplica(partition int) {
	sh := &s.shards[partition]
	s.replicaKeys.Add(-int64(len(sh.entries)))
	sh.entries = nil
	sh.index = nil
	sh.sender = 0
	sh.account.diverged = false
	sh.writer = 0
	sh.recount()
	s.setMarked(partition, false)
}

// Len returns how many buckets a partition has.
func (s *Store) Len(partition int) int {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return len(sh.entries)
}

// Room estimates the size of a partition in messages. The unit is the size of one plain bucket without leases.
func (s *Store) Room(partition int) int {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	room := len(sh.entries)
	for i := range sh.entries {
		leases, bytes := sh.entries[i].Extras()
		room += leases + bytes/roomBytes
	}
	return room
}

// Export appends up to most buckets of a partition to into, whatever the partition's role, and returns a cursor. Pass a
// negative cursor first, then the returned one, until that is 0.
func (s *Store) Export(partition, cursor, most int, into []State) ([]State, int) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if cursor < 0 || cursor > len(sh.entries) {
		cursor = len(sh.entries)
	}
	now := s.now()
	for cursor > 0 && most > 0 {
		cursor--
		into = append(into, sh.exportState(cursor, now))
		most -= into[len(into)-1].Room()
	}
	return into, cursor
}
