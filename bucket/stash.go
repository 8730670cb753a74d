package bucket

import "math"

// NewStash returns a passive store for buckets that s sets aside. It has room for all buckets and replicas of s.
// Its bytes and its evictions count as those of s. A store with MaxBytes has one stash.
func (s *Store) NewStash() *Store {
	stash := New(Config{
		Shards: len(s.shards), MaxKeys: int(2 * min(s.maxKeys, math.MaxInt/2)), Elastic: s.elastic, Clock: s.Clock(), Passive: true,
	})
	stash.seed, stash.start, stash.lossy, stash.losses = s.seed, s.start, s.lossy, s.losses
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
	s.mark(partition, is)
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
		at := int(s.cursor.Add(1) % uint64(len(s.shards))) // a stash has no sweep
		sh := &s.shards[at]
		sh.mu.Lock()
		spare := len(sh.entries) > 0 && !sh.account.marked
		if spare {
			s.parent.spares.Add(uint64(len(sh.entries)))
			s.empty(at)
		}
		sh.mu.Unlock()
		if spare {
			return true
		}
	}
	return false
}
