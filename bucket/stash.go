package bucket

import "math"

// NewStash returns a passive store for buckets that s sets aside. It has room for all buckets and replicas of s.
// Its bytes and its evictions count as those of s. A store with MaxBytes has one stash.
func (s *Store) NewStash() *Store {
	stash := New(Config{
		Shards: len(s.shards), MaxKeys: int(2 * min(s.maxKeys, math.MaxInt/2)), Elastic: s.elastic, Clock: s.Clock(), Passive: true,
	})
	stash.seed = s.seed
	stash.start = s.start
	stash.droppedUsed = s.droppedUsed
	stash.losses = s.losses
	stash.parent, stash.budget = s, s.budget
	s.budget.stash.Store(stash)
	return stash
}

// Undelivered says whether a partition of a stash has yet to reach its owner. Other partitions are only spare copies,
// and are the first to go at MaxBytes.
func (s *Store) Undelivered(partition int, is bool) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.setMarked(partition, is)
	if !is {
		sh.writer = 0 // see Record
	}
}

// Record applies a charge, a refund or a release to a stash, as one more side of a network partition would. The partition becomes
// undelivered. It gets a new writer after each delivery or eviction, since the counters of a writer must never start again.
// Record returns false if the stash has no room.
func (s *Store) Record(t *Take) bool {
	defer s.enforceBudget()
	sh, hash := &s.shards[t.Partition], s.hash(t.Key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i, now := sh.find(hash, t.Name, t.Key), s.now()
	if i < 0 && (s.replicaKeys.Load() >= 2*s.maxKeys || !s.budget.hasStashRoom()) {
		return false
	}
	if sh.writer == 0 {
		sh.writer = s.writers.next(t.Partition, now.Clock)
	}
	s.setMarked(t.Partition, true)
	sh.account.diverged = true
	if i < 0 {
		i = len(sh.entries)
		s.replicaKeys.Add(1)
		sh.insertFull(t, hash, 0, now)
	}
	sh.apply(i, t, now, new(Outcome))
	return true
}

// KeepsUsage says that a partition of a stash has usage that no other node has, until Forget. While it is undelivered, its
// evictions count as losses.
func (s *Store) KeepsUsage(partition int) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.account.diverged = true
}

// dropSpare empties a partition of a stash that is not undelivered, and reports whether there was one.
func (s *Store) dropSpare() bool {
	for range s.shards {
		at := int(s.nextShard.Add(1) % uint64(len(s.shards))) // a stash has no sweep
		sh := &s.shards[at]
		sh.mu.Lock()
		spare := len(sh.entries) > 0 && !sh.account.marked
		if spare {
			s.parent.droppedSpares.Add(uint64(len(sh.entries)))
			s.clearReplica(at)
		}
		sh.mu.Unlock()
		if spare {
			return true
		}
	}
	return false
}
