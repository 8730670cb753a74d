package bucket

import (
	"iter"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"
)

// Slots is how many replicas of a partition an owner can keep up to date at once. The parameter slot of Track and
// related methods, 0 or 1, selects one of them.
const Slots = 2

// A replicaTracker records, on the owner, which buckets of a partition have yet to be sent to one replica. At first
// these are all buckets, in a scan from the last to the first, and then those that change. The scan runs backwards
// because a removal moves the last bucket into the gap: a bucket may be sent twice, but none is missed. A new bucket
// counts as changed. The shard's lock guards its trackers.
type replicaTracker struct {
	unsent  int        // the initial scan has yet to send entries[:unsent]
	changed []location // changed buckets, the oldest first; each has this replica's dirty bit set
	removed []bucketID // dropped buckets
	since   int64      // monotonic time of the oldest change in changed and removed
	store   *Store
	pending *atomic.Uint64
	bit     uint64 // this partition's bit in pending; it is set while there is something to send
	ordered bool   // the replica gets its changes through the shard's journal instead

	removedBytes int64 // memory of all ids that were added to removed since it was last empty
	restart      bool  // set if the queue of removals grew too large and was discarded; the replica needs a full transfer
}

// A location is a bucket's index in shard.entries, and its hash. If a removal has moved the bucket, the hash still
// finds it.
type location struct{ hash, at uint32 }

// Track starts to record which buckets have yet to be sent to a replica (slot is 0 or 1). If whole is set, it needs all
// of them. Otherwise it already has their current state.
func (s *Store) Track(partition, slot int, whole bool) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.untrack(slot)
	tr := &replicaTracker{store: s, pending: &s.pending[slot][partition/64], bit: 1 << (partition % 64)}
	sh.replicas[slot] = tr
	sh.tracked |= 1 << slot
	if whole {
		tr.unsent = len(sh.entries)
	}
	tr.markPending() // even a replica that is up to date has to be sent the current Changes.Seq
}

// Untrack stops what Track has started.
func (s *Store) Untrack(partition, slot int) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.untrack(slot)
}

func (s *shard) untrack(slot int) {
	tr := s.replicas[slot]
	if tr == nil {
		return
	}
	if tr.ordered {
		s.stopJournal()
	}
	tr.pending.And(^tr.bit)
	s.replicas[slot] = nil
	s.tracked &^= 1 << slot
	s.clearDirty(slot)
}

// clearDirty clears, in all buckets, the bit that says that a change has yet to be sent to this replica.
func (s *shard) clearDirty(slot int) {
	for i := range s.entries {
		s.entries[i].flags &^= 1 << slot
	}
}

// Pending yields the partitions that have unsent changes for their first or second replica (slot 0 or 1).
func (s *Store) Pending(slot int) iter.Seq[int] { return partitionsIn(s.pending[slot]) }

// partitionsIn yields the partitions whose bits are set, in ascending order.
func partitionsIn(set []atomic.Uint64) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range set {
			for word := set[i].Load(); word != 0; word &= word - 1 {
				if !yield(64*i + bits.TrailingZeros64(word)) {
					return
				}
			}
		}
	}
}

// Changes is the next batch of buckets to send to a replica.
type Changes struct {
	States []State
	Seq    uint64        // the owner's monotonic time; unless Rest is set, all changes up to it have been returned
	Rest   bool          // there is more to send; if false, this batch brings the replica up to date with Seq
	Since  time.Duration // age of the oldest change in States; 0 if they all come from the initial scan
	// Restart says that a full transfer begins with these states, because the replica has fallen too far behind. That
	// happens only if Config.MaxBytes is set.
	Restart bool
}

// Changes appends to into up to most buckets that have yet to be sent to a replica (slot is 0 or 1), and marks them as
// sent. A bucket with many leases counts as several.
func (s *Store) Changes(partition, slot, most int, into []State) Changes {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	tr := sh.replicas[slot]
	if tr == nil {
		return Changes{States: into}
	}
	now := s.now()
	c := Changes{Seq: uint64(now.Mono), Restart: tr.restart}
	if tr.restart {
		tr.restart, tr.unsent = false, len(sh.entries)
	}
	tr.unsent = min(tr.unsent, len(sh.entries))
	for tr.unsent > 0 && most > 0 {
		tr.unsent--
		into = append(into, sh.exportState(tr.unsent, now))
		most -= into[len(into)-1].Room()
	}
	if len(tr.changed)+len(tr.removed) > 0 && most > 0 {
		c.Since = time.Duration(now.Mono - tr.since)
	}
	sent := min(max(most, 0), len(tr.removed))
	for _, id := range tr.removed[:sent] {
		// A bucket that was created again after its removal is sent as a change instead.
		if sh.find(s.hash(id.key), id.name, id.key) < 0 {
			into = append(into, State{Name: id.name, Key: id.key, Gone: true})
		}
	}
	tr.removed = slices.Delete(tr.removed, 0, sent)
	if len(tr.removed) == 0 {
		tr.removedBytes = 0
	}
	most -= sent
	for sent = 0; sent < len(tr.changed) && most > 0; sent++ {
		if i := sh.findChanged(tr.changed[sent], 1<<slot); i >= 0 {
			sh.entries[i].flags &^= 1 << slot
			into = append(into, sh.exportState(i, now))
			most -= into[len(into)-1].Room()
		}
	}
	tr.changed = slices.Delete(tr.changed, 0, sent)
	c.States = into
	c.Rest = tr.unsent > 0 || len(tr.removed)+len(tr.changed) > 0
	if !c.Rest {
		tr.pending.And(^tr.bit)
	}
	return c
}

// findChanged returns the current position of a changed bucket, or -1 if it was dropped. Mark is the replica's dirty
// bit.
func (s *shard) findChanged(c location, mark uint8) int {
	if int(c.at) < len(s.entries) && s.entries[c.at].hash == c.hash && s.entries[c.at].flags&mark != 0 {
		return int(c.at)
	}
	if len(s.index) == 0 {
		return -1
	}
	mask := uint32(len(s.index) - 1)
	for i := c.hash & mask; s.index[i].pos != 0; i = (i + 1) & mask {
		if at := int(s.index[i].pos) - 1; s.index[i].hash == c.hash && s.entries[at].flags&mark != 0 {
			return at
		}
	}
	return -1
}

// queueChange queues the bucket at position i for the replicas that get changes by key, unless it is queued already.
func (s *shard) queueChange(i int, now int64) {
	b := &s.entries[i]
	for slot, tr := range s.replicas {
		if s.tracked&^b.flags&(1<<slot) != 0 && !tr.restart {
			b.flags |= 1 << slot
			tr.beforeChange(now)
			tr.changed = append(tr.changed, location{b.hash, uint32(i)})
		}
	}
}

// drop removes the bucket at position i, and queues the removal for all replicas.
func (s *shard) drop(i int, now int64) {
	if s.tracked&trackJournal != 0 {
		s.journalRemoval(i, now)
	}
	for slot, tr := range s.replicas {
		if s.tracked&(1<<slot) != 0 && !tr.restart {
			tr.beforeChange(now)
			s.queueRemoval(slot, s.entries[i].id())
		}
	}
	s.remove(i)
}

// queueRemoval queues a dropped bucket for a replica. If the replica stalls during a flood of new keys, that queue
// would grow without bound. So a queue that is too large is discarded in favour of a full transfer.
func (s *shard) queueRemoval(slot int, id bucketID) {
	tr := s.replicas[slot]
	tr.removed = append(tr.removed, id)
	tr.removedBytes += 2*listBytes + int64(len(id.key))
	if tr.removedBytes > tr.store.budget.backlog(len(tr.store.shards)) && tr.removedBytes > s.account.bytes/8 {
		tr.removed = nil
		tr.removedBytes = 0
		tr.changed = nil
		tr.restart = true
		s.clearDirty(slot)
	}
}

// beforeChange marks the partition as pending, and records the time, if no change is queued yet.
func (tr *replicaTracker) beforeChange(now int64) {
	if len(tr.changed)+len(tr.removed) == 0 {
		tr.since = now
		tr.markPending()
	}
}

// markPending records that the partition has something to send, and wakes the sender.
func (tr *replicaTracker) markPending() {
	tr.pending.Or(tr.bit)
	tr.store.wakeSender()
}

// wakeSender wakes the goroutine that waits in AwaitChange, or makes its next call return at once.
func (s *Store) wakeSender() {
	if !s.hasNewChange.Load() {
		s.hasNewChange.Store(true)
	}
	if s.hasWaiter.Load() && s.hasWaiter.CompareAndSwap(true, false) {
		select {
		case s.wakeup <- struct{}{}:
		default:
		}
	}
}

// AwaitChange waits until some replica has unsent changes, or has had some since the last call. It returns false if
// stop is closed first. Only one goroutine may call it at a time.
func (s *Store) AwaitChange(stop <-chan struct{}) bool {
	for !s.hasPending() {
		// No wakeup is lost: the second hasPending sees any change before it, and a later change sees hasWaiter.
		s.hasWaiter.Store(true)
		if s.hasPending() {
			break
		}
		select {
		case <-s.wakeup:
		case <-stop:
			return false
		}
	}
	return true
}

// hasPending reports whether any replica has unsent changes, or has had some since the last call.
func (s *Store) hasPending() bool {
	if s.hasNewChange.Swap(false) {
		return true
	}
	for slot := range s.pending {
		for i := range s.pending[slot] {
			if s.pending[slot][i].Load() != 0 {
				return true
			}
		}
	}
	return false
}
