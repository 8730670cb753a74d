package bucket

import (
	"cmp"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// This file decides when buckets are evicted, and evicts them. choose.go decides which ones.

// Bits of entry.flags that distinguish the buckets of a flood of new keys from those that were there before it.
const (
	flagProbation  = 1 << 6 // created while the store was nearly full, so it is evicted before older buckets
	flagDisplacing = 1 << 7 // created by evicting a used bucket of the same limit
)

// An eviction is the result of one attempt to evict a bucket.
type eviction struct {
	result    evictionResult
	bytes     int64 // memory that was freed
	sameClass bool  // the victim had usage, and belonged to the same limit as the key that needs the room
	repay     bool  // the store is above its bound, so the caller should evict a second bucket
}

type evictionResult int

const (
	evicted     evictionResult = iota
	staleVictim                // try again: a concurrent check has removed or used the victim, or has yet to insert its bucket
	notEvicted                 // nothing was evicted, so a new bucket would exceed the bound
)

// crowded reports whether the store is nearly full: at 90 % of the keys or of the memory that new keys may fill.
func (s *Store) crowded() bool {
	return s.keys.Load() >= s.maxKeys-s.maxKeys/10 || s.budget.reached(90)
}

// overloaded reports whether transfers from other nodes have taken the store above MaxKeys.
func (s *Store) overloaded() bool { return s.elastic && s.keys.Load()-s.borrowed.Load() > s.keyBound() }

// mayBorrow reports whether a new key may be admitted above the bounds instead of evicting. Such keys are counted in
// Store.borrowed, and may add up to a fifth of MaxKeys.
func (s *Store) mayBorrow() bool {
	return s.elastic && s.borrowed.Load() < s.maxKeys/5 && s.budget.hasSpare(s.budget.owned.Load())
}

// reserveForNewKey reserves room for a new key of a limit, and evicts a bucket if necessary. It returns the eviction
// flags for the new bucket, and how many bytes the eviction has freed.
func (s *Store) reserveForNewKey(of *class, holdsRoom bool) (flags uint8, freed int64) {
	flags = of.part << partShift
	pays := false
	if s.crowded() {
		pays = s.victims[poolOwned].recordGrowth(of)
		if !s.hasFreeBuckets.Load() {
			flags |= flagProbation
		}
	}
	e := s.reserveOrEvict(roleOwner, evictionRequest{class: of, holdsRoom: holdsRoom})
	if e.sameClass || (pays && s.budget.reached(100)) {
		flags |= flagDisplacing
	}
	return flags, e.bytes
}

// reserveForTransfer reserves room for a bucket that comes from another store, in a shard with role r. Only a store
// that is not Elastic evicts for it.
func (s *Store) reserveForTransfer(r role) {
	if s.elastic {
		s.keyCount(r).Add(1)
	} else {
		s.reserveOrEvict(r, evictionRequest{})
	}
}

// reserveOrEvict reserves room for one bucket in a shard with role r. At the bound for keys, it evicts a bucket and
// reuses its room.
func (s *Store) reserveOrEvict(r role, req evictionRequest) eviction {
	places := s.keyCount(r)
	for {
		n, bound := places.Load(), s.maxKeys
		if r != roleReplica {
			bound = s.keyBound()
		}
		if n < bound {
			if places.CompareAndSwap(n, n+1) {
				return eviction{}
			}
			continue
		}
		e := s.evict(r, req)
		switch {
		case e.result == staleVictim:
			continue
		case e.result == notEvicted:
			places.Add(1)
		case n > bound && (e.repay || !s.elastic):
			second := s.evict(r, evictionRequest{class: req.class, noBorrow: true, repayment: s.elastic})
			if second.result == evicted {
				places.Add(-1)
				s.borrowed.Add(-min(s.borrowed.Load(), 1))
			}
		}
		return e
	}
}

// evictForGrowth evicts as many bytes as the operation t has added, if the memory that new keys may fill is used up.
// The caller holds no lock.
func (s *Store) evictForGrowth(t *Take, bytes int64) {
	for bytes > 0 && s.budget.reached(100) && s.budget.hasEvictableBytes() {
		e := s.evict(roleOwner, evictionRequest{class: new(s.classOf(t)), exceptHash: new(s.hash(t.Key)), byBytes: true})
		if e.result == notEvicted {
			break
		}
		if e.result == evicted {
			s.keys.Add(-1)
			bytes -= e.bytes
			if e.repay {
				second := s.evict(roleOwner, evictionRequest{byBytes: true, noBorrow: true, repayment: true})
				if second.result == evicted {
					s.keys.Add(-1)
				}
			}
		}
	}
	s.enforceBudget()
}

// enforceBudget evicts until the store and its stash (buckets set aside for merging) fit into MaxBytes. Owned buckets
// are evicted last, since most other buckets also exist on another node. Replicas, which their owners can send again,
// are evicted before a small stash that still has to be sent to its owners. The caller holds no lock.
func (s *Store) enforceBudget() {
	for m := s.budget; m.exceeded(); {
		main := cmp.Or(s.parent, s)
		stash, stashed := m.stash.Load(), m.stashed.Load()
		switch { // the first case that evicts something ends the round
		case m.spare.Load() > 0 && stash.dropSpare():
		case stashed > m.max.Load()/5 && stash.evictOne(roleReplica):
		case main.evictOne(roleReplica):
		case stashed > 0 && stash.evictOne(roleReplica):
		case main.evictOne(roleOwner):
		default:
			return // only partitions that are paused, as for a handover, are left, and those must not change
		}
	}
}

// evictOne evicts one bucket from the shards with role r, and reports whether it found one.
func (s *Store) evictOne(r role) bool {
	for s.keyCount(r).Load() > 0 {
		switch s.evict(r, evictionRequest{byBytes: true, noBorrow: true, allowBilled: true}).result {
		case evicted:
			s.keyCount(r).Add(-1)
			return true
		case notEvicted:
			return false
		}
	}
	return false
}

// evict drops the next victim among the shards with role r. The caller adjusts the count of keys, or uses the freed
// room for a new bucket.
func (s *Store) evict(r role, req evictionRequest) eviction {
	if r == roleReplica {
		req.class = nil
	} else {
		r = roleOwner // never evict from roleFrozen: such a partition may be in a handover, and must not change
	}
	victim, e := s.poolFor(r, req).next(s, r, req)
	if e.result != evicted {
		return e
	}
	sh := &s.shards[victim.shard]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now, i := s.now(), int(victim.at)
	if !sh.stillHas(&victim, r) {
		return eviction{result: staleVictim}
	}
	b := &sh.entries[i]
	// Only enforceBudget may evict usage that is kept for invoices, but victims chosen for it can still be in the pool.
	protected := r == roleOwner && !req.allowBilled && b.Rule.Value().KeepsUsage() && !victim.free()
	if b.usedSince(&victim, now) || protected {
		return eviction{result: staleVictim}
	}
	if s.parent != nil {
		// If the key returns, its usage counter restarts from zero. A merge would take that for an outdated value of the
		// old counter, so make Record count under a new id.
		sh.writer = 0
	}
	e.bytes = sh.size(i)
	lostUsage := s.recordEviction(int(victim.shard), b, now)
	e.sameClass = lostUsage && req.class != nil && *req.class == classOf(b.Rule, b.flags)
	sh.drop(i, now.Mono)
	return e
}

// poolFor returns the pool that has the victims for a request.
func (s *Store) poolFor(r role, req evictionRequest) *victimPool {
	switch {
	case req.cheapOnly:
		return &s.victims[poolForBilled]
	case r == roleReplica:
		return &s.victims[poolReplica]
	}
	return &s.victims[poolOwned]
}

// stillHas reports whether the shard still has role r, and a sampled bucket is still at its position.
func (s *shard) stillHas(victim *sampled, r role) bool {
	if s.role != r || int(victim.at) >= len(s.entries) {
		return false
	}
	b := &s.entries[victim.at]
	return b.hash == victim.hash && b.Rule == victim.rule
}

// usedSince reports whether checks since the sample was taken have made the bucket a worse choice for eviction.
func (b *entry) usedSince(sample *sampled, now calendar.Moment) bool {
	if b.Level == sample.level && !b.Locked(now) {
		return false
	}
	return b.rank(new(b.Rule.Value().Gauge(now)), now) > sample.rank
}

// recordEviction updates the statistics for a bucket that is about to be evicted. It reports whether usage is lost
// that no owner can send again. The caller holds the partition's lock.
func (s *Store) recordEviction(partition int, b *entry, now calendar.Moment) (lostUsage bool) {
	sh := &s.shards[partition]
	isStash := s.parent != nil
	if isStash && s.elastic && !sh.account.diverged { // not a loss: this bucket is a backup of usage that another node has
		s.parent.droppedSpares.Add(1)
		return false
	}
	hadUsage := s.countDropped(b, now)
	if !hadUsage {
		return false
	}
	if sh.role == roleReplica && !isStash {
		s.setMarked(partition, true)
		return false
	}
	s.losses.add(b, now.Clock.UnixNano())
	return true
}

// countDropped adds a dropped bucket to the statistics, and reports whether it had usage.
func (s *Store) countDropped(b *entry, now calendar.Moment) (lossy bool) {
	if !b.Full(now) || b.Reported(now) > 0 || b.Locked(now) {
		s.droppedUsed.Add(1)
		return true
	}
	s.droppedFull.Add(1)
	if b.HasTombstone(now) {
		s.droppedTombstones.Add(1)
	}
	return false
}
