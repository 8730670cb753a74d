package bucket

import (
	"math"
	"time"
)

// NewStash returns the stash of s: a second, passive store for buckets that are set aside until their owner has merged
// them, as after a network partition. It has room for all owned and replica buckets of s, and its memory and evictions
// count as those of s. A store with MaxBytes must have only one stash.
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

// Undelivered sets whether a partition of a stash (buckets set aside for merging) has yet to be sent to its owner. The
// other partitions of a stash are only backups, and are dropped first at MaxBytes.
func (s *Store) Undelivered(partition int, is bool) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.setMarked(partition, is)
	if !is {
		sh.writer = 0 // usage counters restart from zero once the owner has them, so they need a new id
	}
}

// Record applies a charge, a refund or a release to a stash (see NewStash), where it waits for the owner to merge it,
// as if the stash were one more side of a network partition. It flags the partition as yet to be sent to its owner, and
// returns false if there is no room. After each delivery or eviction, usage is counted under a new id ([Writer]), since
// the counters of one id must never restart from zero.
func (s *Store) Record(t *Take) bool {
	defer s.enforceBudget()
	sh, hash := &s.shards[t.Partition], s.hash(t.Key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i, now := sh.find(hash, t.Name, t.Key), s.now()
	if i < 0 && (s.replicaKeys.Load() >= 2*s.maxKeys || !s.budget.hasStashRoom()) {
		return false
	}
	op, begin := *t, now.Clock.UnixNano()
	if t.Limit.Billing().Keep > 0 {
		op.Timeout = anyAge
		begin -= int64(stashBackdating)
	}
	if sh.writer == 0 {
		sh.writer = s.writers.next(t.Partition, begin)
	}
	s.setMarked(t.Partition, true)
	sh.account.diverged = true
	if i < 0 {
		i = len(sh.entries)
		s.replicaKeys.Add(1)
		sh.insertFull(t, hash, 0, now)
	}
	sh.apply(i, &op, now, new(Outcome))
	return true
}

// While the owner is unreachable, a take and its refund can be set aside (stashed) on different nodes. For invoiced
// quotas, these constants make the two cancel out even if the take looks newer than the refund.
const (
	// anyAge, as Take.Timeout, lets a refund offset all later charges in the same stash. The refunded take may never
	// arrive in full: the node that queued it may have subtracted the refunds of those later charges from it.
	anyAge time.Duration = math.MaxInt64 / 2
	// stashBackdating is how far the start time of a stash's usage counters (see Writer) is moved back, since a refund offsets
	// only counters that started before it. It is below compactionDelay, after which a new owner sums up older counters.
	stashBackdating = 3 * time.Second
)

// KeepsUsage records, until Forget, that a partition of a stash (buckets set aside for merging) has usage that no other
// node has. Until it has been sent to its owner, evictions from it count as lost usage.
func (s *Store) KeepsUsage(partition int) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.account.diverged = true
}

// dropSpare empties one partition of a stash (buckets set aside for merging) that is only a backup and need not be sent
// to its owner. It reports whether it found one.
func (s *Store) dropSpare() bool {
	for range s.shards {
		at := int(s.nextShard.Add(1) % uint64(len(s.shards))) // Sweep never runs on this store, so nextShard is free for this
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
