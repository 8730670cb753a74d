package bucket

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// The bucket of a quota with Billing.Keep is a record, so no new key evicts it. Instead, the store decides whether to admit it:
//
//  1. Within the bounds it is admitted, and the memory for the end of its period is reserved.
//  2. Beyond them, it may borrow as other keys do, or replace a bucket of another kind that is barely used, or that a flood has left.
//  3. Otherwise it is refused with ErrFull. A tenth above the bounds is kept for keys that call again and again, as customers do
//     and invented keys do not. The less of it is left, the more calls a key needs.
//
// Other limits keep a part of the store however many keys are billed.

// ErrFull says that there is no room for a new key of a quota with Billing.Keep. Take has then decided and charged nothing.
var ErrFull = errors.New("the owner has no room for another billed key")

// A billedPart measures billed buckets.
type billedPart struct{ keys, bytes, growth int64 }

func (p billedPart) plus(q billedPart, sign int64) billedPart {
	return billedPart{p.keys + sign*q.keys, p.bytes + sign*q.bytes, p.growth + sign*q.growth}
}

type billedTotals struct{ keys, bytes, growth atomic.Int64 }

func (t *billedTotals) add(p billedPart, sign int64) {
	t.keys.Add(sign * p.keys)
	t.bytes.Add(sign * p.bytes)
	t.growth.Add(sign * p.growth)
}

// keyBound returns the number of owned buckets from which a new key evicts another.
func (s *Store) keyBound() int64 {
	return max(s.maxKeys, s.budget.billed.keys.Load()+max(s.maxKeys/5, 1))
}

// hasEvictableBytes reports whether the limits that are not billed have more than the memory that is kept for them.
func (m *budget) hasEvictableBytes() bool {
	return m.owned.Load()-m.billed.bytes.Load() > m.newKeyBound()/20
}

// billedLoad returns how near the store is to its bounds, which are at 1: with all buckets, and with only the billed ones.
func (s *Store) billedLoad() (all, billed float64) {
	m := s.budget
	all = float64(s.keys.Load()-s.borrowed.Load()) / float64(s.maxKeys)
	billed = float64(m.billed.keys.Load()) / float64(s.maxKeys)
	if most, growth := m.max.Load(), m.billed.growth.Load(); most > 0 {
		owned := float64(max(m.owned.Load()+growth, 1))
		bytes := min(float64(m.withReplicas())/float64(m.newKeyBound()), 3*owned/float64(most)) // as in reached
		all = max(all, bytes)
		billed = max(billed, bytes*float64(m.billed.bytes.Load()+growth)/owned)
	}
	return all, billed
}

// admitBilled reserves room for a new billed bucket, and reports whether there is any. The caller holds no lock.
func (s *Store) admitBilled(t *Take, hash uint32) bool {
	s.borrowed.Store(min(s.borrowed.Load(), max(s.keys.Load()-s.maxKeys, 0))) // the sweep or a handover may have made room
	load, billed := s.billedLoad()
	othersSmall := billed > 0.8 // they have no more than their part
	if othersSmall {
		load = billed
	}
	tookOver := billed > 1.2 // only a transfer from another node takes billed buckets this far beyond the bounds
	switch {
	case load < 1:
		if s.keys.Load() < s.maxKeys {
			s.borrowedByBilled.Store(0)
		}
	case (!othersSmall || tookOver) && s.billedMayBorrow():
		s.borrowedByBilled.Add(1)
		s.borrowed.Add(1)
	case !othersSmall && s.evictForBilled(t):
	case s.refusedKeys.isRepeatCaller(hash, t, 10*(load-1)):
	default:
		now := s.clock.UnixNano()
		s.losses.addOmission(Omission{Name: t.Name, Reason: "full", From: now - int64(t.Age), To: now})
		return false
	}
	s.keys.Add(1)
	return true
}

// billedMayBorrow reports whether a billed key may exceed MaxKeys. Billed keys borrow up to a tenth of it, and no memory.
func (s *Store) billedMayBorrow() bool {
	return s.mayBorrow() && s.borrowedByBilled.Load() < s.maxKeys/10 && !s.budget.reached(100)
}

// evictForBilled evicts cheap buckets for a new billed one, and reports whether there were any.
func (s *Store) evictForBilled(t *Take) bool {
	needed := int64(1)
	if s.budget.reached(100) {
		needed = 3*entryBytes + int64(len(t.Key))
	}
	for needed > 0 {
		e := s.evict(roleOwner, evictionRequest{cheapOnly: true, byBytes: true, noBorrow: true})
		switch e.result {
		case notEvicted:
			return false
		case evicted:
			s.keys.Add(-1)
			needed -= e.bytes
		}
	}
	return true
}

// refusedKeys counts the refused takes of recent keys. A slot has the hash of a key and its count. Another key wears the count down
// before it gets the slot, so a key that keeps calling outlasts a flood.
type refusedKeys struct {
	mu    sync.Mutex // guards slots
	slots []struct{ hash, calls uint32 }
}

// isRepeatCaller counts a take, and reports whether its key has called often enough for a reserve of which a share is used.
func (c *refusedKeys) isRepeatCaller(hash uint32, t *Take, used float64) bool {
	if used >= 1 || t.Age > 0 { // a node repeats what it owes
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.slots == nil {
		c.slots = make([]struct{ hash, calls uint32 }, 1<<17)
	}
	switch slot := &c.slots[hash%uint32(len(c.slots))]; {
	case slot.hash == hash:
		slot.calls++
		return slot.calls >= 2<<int(6*used)
	case slot.calls > 0:
		slot.calls--
	default:
		slot.hash, slot.calls = hash, 1
	}
	return false
}

// AllowCompaction lets the sweep sum up the ledgers that failovers have left in quotas, except for so many of the latest former
// owners, or forbids that with -1. It is exact only while no copy elsewhere has more usage of the others. The result is the time
// of the last compaction in Unix nanoseconds, or 0.
func (s *Store) AllowCompaction(spare int) (last int64) {
	s.keptWriters.Store(int64(spare))
	return s.lastCompaction.Load()
}

// compactionDelay is how long after a claim its partition is not compacted, since AllowCompaction may not reflect the failure yet.
const compactionDelay = 5 * time.Second

// compact reports whether the ledger stays long, since stashes have added writers that are newer than the owner's.
func (s *Store) compact(sh *shard, i, spare int, now calendar.Moment) (long bool) {
	sh.transform(i, now, func(b *entry, now calendar.Moment) algo.Change {
		c := b.Compact(sh.writer, spare, now)
		if c.Scope != algo.Unchanged {
			s.lastCompaction.Store(now.Clock.UnixNano())
		}
		return c
	})
	return sh.entries[i].Writers() > spare+3
}
