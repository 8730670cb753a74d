package bucket

import "github.com/tokenring/tokenring/bucket/internal/calendar"

// Begin starts a full transfer of a copy. Install then brings all buckets, and Complete drops those that did
// not come. Begin, Install and Complete return false if the partition is not a copy.
func (s *Store) Begin(partition int) bool {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	// No bucket that is there now may have the number of the new transfer.
	sh.transfer = 1
	sh.sender = 0
	sh.account.marked = false
	for i := range sh.entries {
		sh.entries[i].tag = 0
	}
	return sh.role == roleReplica
}

// Install writes the latest states of some buckets into a copy. Their levels count from this moment, so no
// tokens come back for the time on the network.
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
		changed := sh.entries[i].tag == sh.transfer // otherwise a full transfer brings it again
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

// Complete ends a full transfer. It drops the buckets that Install has not brought since Begin.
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

// newTransferredEntry returns a new bucket for a state, without its level.
func (s *Store) newTransferredEntry(hash uint32, st *State) entry {
	b := newEntry(hash, st.rule(), st.Key)
	if !s.budget.hasSpare(s.budget.needed()) {
		b.flags = flagProbation
	}
	return b
}

// Forget drops all buckets of a copy.
func (s *Store) Forget(partition int) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.role == roleReplica {
		s.clearReplica(partition)
	}
}

// clearReplica drops all buckets of a copy, whose lock is held.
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

// Room returns how many buckets without leases would take as much room in a message as those of a partition.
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

// Export appends up to most buckets of a partition to into, whatever its role. Call it with a cursor below 0
// first, then with the cursor that it has returned, until that is 0.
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
