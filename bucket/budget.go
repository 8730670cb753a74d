package bucket

import (
	"math"
	"sync/atomic"
)

// A budget counts the bytes of a store and its stash against Config.MaxBytes.
//
// New keys fill four fifths of it. The rest is for what other nodes send, which no node can time: a second replica
// during a rebalance, or a stash.
type budget struct {
	max                      atomic.Int64 // 0 for no bound
	owned, replicas, stashed atomic.Int64
	spare                    atomic.Int64          // the part of stashed that no owner waits for
	stash                    atomic.Pointer[Store] // the last one of NewStash
	replicated               atomic.Bool           // see ExpectReplicas
	surplus                  atomic.Bool           // see ExpectSurplus
	billed                   billedTotals          // of owned buckets
}

func newBudget(bytes int64) *budget {
	m := new(budget)
	m.max.Store(bytes)
	return m
}

// SetMaxBytes changes Config.MaxBytes, and evicts what no longer fits.
func (s *Store) SetMaxBytes(bytes int64) {
	s.budget.max.Store(bytes)
	s.enforceBudget()
}

// newKeyBound returns the bytes from which a new key evicts another.
func (m *budget) newKeyBound() int64 { return m.max.Load() / 5 * 4 }

func (m *budget) total() int64 { return m.owned.Load() + m.replicas.Load() + m.stashed.Load() }

// needed returns the bytes without the spare copies in the stash, which can be dropped at any time.
func (m *budget) needed() int64 { return m.total() - m.spare.Load() }

func (m *budget) exceeded() bool {
	most := m.max.Load()
	return most > 0 && m.total() > most
}

// ExpectReplicas says whether the store is meant to keep about as many replicas as it owns buckets. New keys then leave
// room for them, also while they are missing after a failover.
func (s *Store) ExpectReplicas(expected bool) { s.budget.replicated.Store(expected) }

// ExpectSurplus says whether the store may have more replicas than owned buckets only for as long as it has room: their
// owners take the surplus back. New keys then evict no owned bucket for its sake.
func (s *Store) ExpectSurplus(expected bool) { s.budget.surplus.Store(expected) }

// withReplicas returns the bytes of owned buckets with their reserved growth, and of the replicas that are there or expected.
func (m *budget) withReplicas() int64 {
	owned, copies := m.owned.Load()+m.billed.growth.Load(), m.replicas.Load()
	if m.surplus.Load() {
		copies = min(copies, owned)
	}
	if m.replicated.Load() {
		return owned + max(owned, copies)
	}
	return owned + copies
}

// reached reports whether owned buckets and replicas take so many percent of forKeys. Replicas for larger nodes cannot
// claim the third that is kept for owned buckets.
func (m *budget) reached(percent int64) bool {
	most := m.max.Load()
	if most <= 0 || m.withReplicas() < m.newKeyBound()/100*percent {
		return false
	}
	return m.owned.Load()+m.billed.growth.Load() >= most/300*percent
}

// hasSpare reports whether that many bytes leave a tenth of the budget free.
func (m *budget) hasSpare(bytes int64) bool { return m.max.Load() == 0 || bytes < m.max.Load()/10*9 }

// hasStashRoom reports whether the undelivered stash would fit into what its owners keep free for transfers.
func (m *budget) hasStashRoom() bool {
	most := m.max.Load()
	undelivered := m.stashed.Load() - m.spare.Load()
	return most == 0 || (m.hasSpare(m.needed()) && undelivered < most/5)
}

// backlog returns how many bytes of changes may wait for one replica's node, divided among some parts.
func (m *budget) backlog(parts int) int64 {
	if m.max.Load() == 0 {
		return math.MaxInt64
	}
	return max(m.max.Load()/8/int64(parts), 4<<10)
}

// An shardAccount has the rarely used fields of a shard, whose lock guards it.
type shardAccount struct {
	store *Store
	footprint
	// Of a replica: eviction has dropped usage since its last full transfer began. Of a stash: it is undelivered.
	marked   bool
	diverged bool           // see KeepsUsage
	recent   *recentChanges // of a replica; nil until there is one
}

// Sizes on the heap, with the average slack of slices, tables and size classes.
const (
	entryBytes = 92 // with its slot in the index
	listBytes  = 32 // a slice header
)

// size returns the bytes that the bucket at position i takes.
func (s *shard) size(i int) int64 { return entryBytes + s.entries[i].HeapBytes() }

// A footprint is what some buckets take.
type footprint struct {
	bytes  int64
	billed billedPart
}

func (b *entry) footprint() footprint {
	bytes := entryBytes + b.HeapBytes()
	if !b.Rule.Value().KeepsUsage() {
		return footprint{bytes: bytes}
	}
	return footprint{bytes, billedPart{1, bytes, b.Growth()}}
}

// accountChange enters a change into the accounts of the shard and its store, and returns the added bytes.
func (s *shard) accountChange(before, after footprint) int64 {
	bytes := after.bytes - before.bytes
	if before == after || s.account == nil {
		return bytes
	}
	a, store := s.account, s.account.store
	a.bytes += bytes
	store.byteCount(s.role).Add(bytes)
	if store.parent != nil && !a.marked {
		store.budget.spare.Add(bytes)
	}
	if added := after.billed.plus(before.billed, -1); added != (billedPart{}) {
		a.billed = a.billed.plus(added, 1)
		if s.role != roleReplica {
			store.budget.billed.add(added, 1)
		}
	}
	return bytes
}

// accountEntry is resize for the bucket at position i.
func (s *shard) accountEntry(i int, before footprint) {
	s.accountChange(before, s.entries[i].footprint())
}

// recount accounts for a replacement of all buckets.
func (s *shard) recount() {
	var sum footprint
	for i := range s.entries {
		f := s.entries[i].footprint()
		sum = footprint{sum.bytes + f.bytes, sum.billed.plus(f.billed, 1)}
	}
	s.accountChange(s.account.footprint, sum)
}

// byteCount returns the counter for shards in a role.
func (s *Store) byteCount(r role) *atomic.Int64 {
	switch {
	case s.parent != nil:
		return &s.budget.stashed
	case r == roleReplica:
		return &s.budget.replicas
	}
	return &s.budget.owned
}
