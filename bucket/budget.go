package bucket

import (
	"math"
	"sync/atomic"
)

// A budget counts the memory of a store and its stash (buckets set aside for merging) against Config.MaxBytes.
//
// New keys may fill four fifths of it. The rest is headroom for what other nodes can send at any time: a second replica
// during a rebalance, or buckets to merge after a network partition.
type budget struct {
	max                      atomic.Int64 // Config.MaxBytes; 0 for no bound
	owned, replicas, stashed atomic.Int64
	spare                    atomic.Int64          // the part of stashed that is only a backup, and need not be sent to an owner
	stash                    atomic.Pointer[Store] // the store that NewStash returned last
	replicated               atomic.Bool           // set if new keys must leave room for replicas: see ExpectReplicas
	surplus                  atomic.Bool           // set if excess replicas must not evict owned buckets: see ExpectSurplus
	billed                   billedTotals          // totals of the owned buckets that are kept for invoices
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

// newKeyBound returns the memory use, in bytes, at which a new key evicts another.
func (m *budget) newKeyBound() int64 { return m.max.Load() / 5 * 4 }

func (m *budget) total() int64 { return m.owned.Load() + m.replicas.Load() + m.stashed.Load() }

// needed returns the bytes in use, less the optional backups (m.spare), which can be dropped at any time.
func (m *budget) needed() int64 { return m.total() - m.spare.Load() }

func (m *budget) exceeded() bool {
	most := m.max.Load()
	return most > 0 && m.total() > most
}

// ExpectReplicas says whether the store is meant to keep about as many replica buckets as it owns. New keys then leave
// room for the replicas, even while those are missing after a failover.
func (s *Store) ExpectReplicas(expected bool) { s.budget.replicated.Store(expected) }

// ExpectSurplus says whether replicas beyond the size of the owned buckets are optional: their owners move them
// elsewhere when this store runs out of room. New keys then evict no owned bucket because of that surplus.
func (s *Store) ExpectSurplus(expected bool) { s.budget.surplus.Store(expected) }

// withReplicas returns the bytes of the owned buckets, of the replicas that are present or expected, and those reserved
// for invoiced quotas to keep their usage when their periods end.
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

// reached reports whether owned buckets and replicas together use this percentage of newKeyBound. Owned buckets must
// also use that percentage of a third of MaxBytes, so that the replicas of larger nodes cannot crowd them out.
func (m *budget) reached(percent int64) bool {
	most := m.max.Load()
	if most <= 0 || m.withReplicas() < m.newKeyBound()/100*percent {
		return false
	}
	return m.owned.Load()+m.billed.growth.Load() >= most/300*percent
}

// hasSpare reports whether that many bytes leave a tenth of the budget free.
func (m *budget) hasSpare(bytes int64) bool { return m.max.Load() == 0 || bytes < m.max.Load()/10*9 }

// hasStashRoom reports whether more buckets may be set aside for their owners to merge. The budget must have room, and
// those still to be sent must fit into the fifth of MaxBytes that their receivers keep free for transfers.
func (m *budget) hasStashRoom() bool {
	most := m.max.Load()
	undelivered := m.stashed.Load() - m.spare.Load()
	return most == 0 || (m.hasSpare(m.needed()) && undelivered < most/5)
}

// backlog returns how many bytes one queue of unsent changes for a replica may hold. Parts is the number of such queues,
// which share an eighth of MaxBytes.
func (m *budget) backlog(parts int) int64 {
	if m.max.Load() == 0 {
		return math.MaxInt64
	}
	return max(m.max.Load()/8/int64(parts), 4<<10)
}

// A shardAccount has the memory accounting of a shard and its other rarely used fields. The shard's lock guards it.
type shardAccount struct {
	store *Store
	footprint
	// On a replica, marked is set if eviction has dropped usage since the last full transfer began, so the replica is incomplete.
	// In a stash (buckets set aside for merging), it is set if the partition has yet to be sent to its owner.
	marked   bool
	diverged bool           // the buckets set aside here have usage that no other node has: see KeepsUsage
	recent   *recentChanges // on a replica: the last changes, for Outcome.Unchanged; nil until the first
}

// Estimated sizes on the heap, including the average unused space of slices, hash tables and allocator size classes.
const (
	entryBytes = 92 // an entry, including its slot in the index
	listBytes  = 32 // a slice header
)

// size returns the bytes that the bucket at position i takes.
func (s *shard) size(i int) int64 { return entryBytes + s.entries[i].HeapBytes() }

// A footprint is the memory of one or more buckets, and how much of it belongs to quotas that are kept for invoices.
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

// accountChange updates the memory counters of the shard and its store for a changed footprint, and returns the added
// bytes.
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

// accountEntry updates the memory counters after the bucket at position i has changed.
func (s *shard) accountEntry(i int, before footprint) {
	s.accountChange(before, s.entries[i].footprint())
}

// recount recomputes the memory counters after all buckets of the shard were replaced.
func (s *shard) recount() {
	var sum footprint
	for i := range s.entries {
		f := s.entries[i].footprint()
		sum = footprint{sum.bytes + f.bytes, sum.billed.plus(f.billed, 1)}
	}
	s.accountChange(s.account.footprint, sum)
}

// byteCount returns the memory counter that buckets of shards with role r are added to.
func (s *Store) byteCount(r role) *atomic.Int64 {
	switch {
	case s.parent != nil:
		return &s.budget.stashed
	case r == roleReplica:
		return &s.budget.replicas
	}
	return &s.budget.owned
}
