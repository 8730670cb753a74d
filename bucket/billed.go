package bucket

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A billed bucket belongs to a quota with Billing.Keep. Its usage is needed for invoices, so no new key may evict it.
// Instead, the store decides whether to admit a new billed key at all:
//
//  1. Within MaxKeys and MaxBytes, the key is admitted, and the memory that it needs when its period ends is reserved.
//  2. Beyond them, it may exceed MaxKeys as other keys do, or evict an unbilled bucket that is barely used or was created
//     while the store was nearly full.
//  3. Otherwise it is refused with ErrFull. A reserve of a tenth above the bounds is kept for keys that call repeatedly,
//     as real customers do and made-up keys do not. The fuller the reserve, the more calls a key needs.
//
// Unbilled limits keep a part of the store, however many keys are billed.

// ErrFull says that the store has no room for a new key of a quota whose usage is kept for invoices (Billing.Keep).
// [Store.Take] has then decided and charged nothing.
var ErrFull = errors.New("the owner has no room for another billed key")

// A billedPart is the number and the memory of some buckets whose usage is kept for invoices (Billing.Keep). Growth is
// the additional memory that they will need when their periods end.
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

// keyBound returns the number of owned buckets at which a new key evicts another. It is MaxKeys, or more if the buckets
// that are kept for invoices would otherwise leave less than a fifth of MaxKeys to other limits.
func (s *Store) keyBound() int64 {
	return max(s.maxKeys, s.budget.billed.keys.Load()+max(s.maxKeys/5, 1))
}

// hasEvictableBytes reports whether the owned buckets that are not kept for invoices use more than their guaranteed
// memory, a twentieth of newKeyBound.
func (m *budget) hasEvictableBytes() bool {
	return m.owned.Load()-m.billed.bytes.Load() > m.newKeyBound()/20
}

// billedLoad returns how full the store is, counting all buckets and counting only those kept for invoices. A load of 1
// means that it has reached its bound for keys or for bytes.
func (s *Store) billedLoad() (all, billed float64) {
	m := s.budget
	all = float64(s.keys.Load()-s.borrowed.Load()) / float64(s.maxKeys)
	billed = float64(m.billed.keys.Load()) / float64(s.maxKeys)
	if most, growth := m.max.Load(), m.billed.growth.Load(); most > 0 {
		owned := float64(max(m.owned.Load()+growth, 1))
		bytes := min(float64(m.withReplicas())/float64(m.newKeyBound()), 3*owned/float64(most)) // the same two conditions as in budget.reached
		all = max(all, bytes)
		billed = max(billed, bytes*float64(m.billed.bytes.Load()+growth)/owned)
	}
	return all, billed
}

// admitBilled reserves room for a new bucket whose usage is kept for invoices (Billing.Keep), and reports whether there
// is any. The caller holds no lock.
func (s *Store) admitBilled(t *Take, hash uint32) bool {
	// Lower the count of keys admitted above MaxKeys, in case expiry or a handover has removed buckets since.
	s.borrowed.Store(min(s.borrowed.Load(), max(s.keys.Load()-s.maxKeys, 0)))
	load, billed := s.billedLoad()
	othersSmall := billed > 0.8 // limits that are not invoiced have at most their guaranteed fifth of the store
	if othersSmall {
		load = billed
	}
	tookOver := billed > 1.2 // only buckets received from another node can exceed the bounds by this much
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
	case t.Op() == OpPause: // a refused pause has no usage, so no gap is recorded for usage reports
		return false
	default:
		now := s.clock.UnixNano()
		s.losses.addOmission(Omission{Name: t.Name, Reason: "full", From: now - int64(t.Age), To: now})
		return false
	}
	s.keys.Add(1)
	return true
}

// billedMayBorrow reports whether a new key of an invoiced quota may exceed MaxKeys. Such keys may exceed it by a
// tenth, as long as there is memory for new keys.
func (s *Store) billedMayBorrow() bool {
	return s.mayBorrow() && s.borrowedByBilled.Load() < s.maxKeys/10 && !s.budget.reached(100)
}

// evictForBilled makes room for a new key of an invoiced quota by evicting buckets whose loss matters little. It
// reports whether it found enough.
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

// refusedKeys counts how often new keys of invoiced quotas were refused for lack of room, to find those that keep
// calling. A slot has the hash of one key and its count. A colliding key decrements the count, and takes the slot only
// at zero. So a key that keeps calling survives a flood of random keys.
type refusedKeys struct {
	mu    sync.Mutex // guards slots
	slots []struct{ hash, calls uint32 }
}

// isRepeatCaller counts a check whose new key found no room, and reports whether the key has called often enough to be
// admitted into the reserve, a tenth above the store's bounds. Used is the occupied fraction of that reserve: the
// higher it is, the more calls a key needs.
func (c *refusedKeys) isRepeatCaller(hash uint32, t *Take, used float64) bool {
	if used >= 1 || t.Age > 0 { // a node's late delivery of a queued operation is not a call by the client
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

// AllowCompaction lets the background sweep shorten the lists of usage counters that quotas keep for merging (see
// [Ledger]), which grow by one with each failover. The counters of former owners are summed into one, except for the
// newest few: spare is their number, and -1 forbids compaction. It is exact only if no other node still has unmerged
// usage for the summed counters. The result is the time of the last compaction in Unix nanoseconds, or 0.
func (s *Store) AllowCompaction(spare int) (last int64) {
	s.keptWriters.Store(int64(spare))
	return s.lastCompaction.Load()
}

// compactionDelay is how long the sweep waits after a failover before it sums the usage counters of former owners into
// one. Until then, the permission from AllowCompaction may predate the failure, and other nodes may have unmerged usage.
const compactionDelay = 5 * time.Second

// compact sums the usage counters of former owners into one, in the bucket at position i. Spare is how many of the
// newest stay separate. It reports whether many counters remain, which happens if merges have added some that are newer
// than the current owner's.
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
