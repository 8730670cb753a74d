package bucket

import (
	"cmp"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// This file says when buckets are evicted. choose.go says which.

// Bits of entry.dirty that tell the buckets of a flood from those that were there before.
const (
	flagProbation  = 1 << 6 // made while the store was crowded
	flagDisplacing = 1 << 7 // made in place of a used bucket of the same limit
)

// An eviction is the result of trying to drop a bucket.
type eviction struct {
	result    evictionResult
	bytes     int64 // that the bucket took
	sameClass bool  // it had usage, and was of the limit that has demanded the room
	repay     bool  // the store is above its bound, and a second bucket should go
}

type evictionResult int

const (
	evicted     evictionResult = iota
	staleVictim                // another check has removed or used the bucket, or has reserved a place and not filled it yet
	notEvicted                 // nothing was dropped, and the new bucket exceeds the bound
)

// crowded reports whether the store is within a tenth of a bound for new keys.
func (s *Store) crowded() bool {
	return s.keys.Load() >= s.maxKeys-s.maxKeys/10 || s.budget.reached(90)
}

// overloaded reports whether transfers from other nodes have taken the store above MaxKeys.
func (s *Store) overloaded() bool { return s.elastic && s.keys.Load()-s.borrowed.Load() > s.keyBound() }

// mayBorrow reports whether a bucket may be admitted above the bounds for new keys. Up to a fifth of MaxKeys are.
func (s *Store) mayBorrow() bool {
	return s.elastic && s.borrowed.Load() < s.maxKeys/5 && s.budget.hasSpare(s.budget.owned.Load())
}

// reserveForNewKey reserves a place for a new key of a limit. It returns the bits for the bucket's dirty field, and how many
// bytes it has freed.
func (s *Store) reserveForNewKey(of *class) (flags uint8, freed int64) {
	flags, pays := of.part<<partShift, false
	if s.crowded() {
		pays = s.victims[poolOwned].recordGrowth(of)
		if !s.hasFreeBuckets.Load() {
			flags |= flagProbation
		}
	}
	e := s.reserveOrEvict(roleOwner, of)
	if e.sameClass || pays && s.budget.reached(100) {
		flags |= flagDisplacing
	}
	return flags, e.bytes
}

// reserveForTransfer reserves a place for a bucket from another store, in a shard with a role.
func (s *Store) reserveForTransfer(r role) {
	if s.elastic {
		s.keyCount(r).Add(1)
	} else {
		s.reserveOrEvict(r, nil)
	}
}

// reserveOrEvict takes a free place, or else that of an evicted bucket.
func (s *Store) reserveOrEvict(r role, of *class) eviction {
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
		e := s.evict(r, evictionRequest{class: of})
		switch {
		case e.result == staleVictim:
			continue
		case e.result == notEvicted:
			places.Add(1)
		case n > bound && (e.repay || !s.elastic):
			if s.evict(r, evictionRequest{class: of, noBorrow: true, repayment: s.elastic}).result == evicted {
				places.Add(-1)
				s.borrowed.Add(-min(s.borrowed.Load(), 1))
			}
		}
		return e
	}
}

// evictForGrowth evicts as many bytes as a take has added, if the budget for keys is used up. The caller holds no lock.
func (s *Store) evictForGrowth(t *Take, bytes int64) {
	for bytes > 0 && s.budget.reached(100) && s.budget.hasEvictableBytes() {
		e := s.evict(roleOwner, evictionRequest{class: new(s.classOf(t)), exceptHash: new(s.hash(t.Key)), byBytes: true})
		if e.result == notEvicted {
			break
		}
		if e.result == evicted {
			s.keys.Add(-1)
			bytes -= e.bytes
			if e.repay && s.evict(roleOwner, evictionRequest{byBytes: true, noBorrow: true, repayment: true}).result == evicted {
				s.keys.Add(-1)
			}
		}
	}
	s.enforceBudget()
}

// enforceBudget evicts until the budget holds. Owned buckets go last, since other nodes have most of the others too. A small
// undelivered stash stays while there are replicas, which can be sent again. The caller holds no lock.
func (s *Store) enforceBudget() {
	for m := s.budget; m.exceeded(); {
		switch main, stash, stashed := cmp.Or(s.parent, s), m.stash.Load(), m.stashed.Load(); {
		case m.spare.Load() > 0 && stash.dropSpare():
		case stashed > m.max.Load()/5 && stash.evictOne(roleReplica):
		case main.evictOne(roleReplica):
		case stashed > 0 && stash.evictOne(roleReplica):
		case main.evictOne(roleOwner):
		default:
			return // the rest is frozen
		}
	}
}

// evictOne evicts a bucket of a shard with a role, and reports whether there was any.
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

// evict drops the next victim among the shards with a role. The count of places stays the same.
func (s *Store) evict(r role, d evictionRequest) eviction {
	pool := &s.victims[poolOwned]
	if r == roleReplica {
		pool, d.class = &s.victims[poolReplica], nil
	} else {
		r = roleOwner
	}
	if d.cheapOnly {
		pool = &s.victims[poolForBilled]
	}
	v, e := pool.next(s, r, d)
	if e.result != evicted {
		return e
	}
	sh := &s.shards[v.shard]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now, i := s.now(), int(v.at)
	if sh.role != r || i >= len(sh.entries) || sh.entries[i].hash != v.hash || sh.entries[i].Rule != v.rule {
		return eviction{result: staleVictim}
	}
	b := &sh.entries[i]
	if (b.Level != v.level || b.Locked(now)) && b.rank(new(b.Rule.Value().Gauge(now)), now) > v.rank {
		return eviction{result: staleVictim} // it has been used since
	}
	if r == roleOwner && !d.allowBilled && b.Rule.Value().KeepsUsage() && v.rank >= rankUsed {
		return eviction{result: staleVictim} // the pool was filled for shed
	}
	if s.parent != nil {
		sh.writer = 0 // see Record
	}
	e.bytes = sh.size(i)
	switch {
	case s.parent != nil && s.elastic && !sh.account.diverged:
		s.parent.droppedSpares.Add(1)
	case !s.countDropped(b, now):
	case r == roleReplica && s.parent == nil:
		s.setMarked(int(v.shard), true)
	default:
		e.sameClass = d.class != nil && *d.class == classOf(b.Rule, b.flags)
		s.losses.add(b, now.Clock.UnixNano())
	}
	sh.drop(i, now.Mono)
	return e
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
