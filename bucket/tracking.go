package bucket

import (
	"iter"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"
)

// Slots is how many copies of a partition can be kept up to date at once. Each copy has one slot, 0 or 1.
const Slots = 2

// A replicaTracker is a copy of a partition at another node. It notes which buckets that node has not been sent yet.
// At first these are all buckets of the shard, in a pass from the last one to the first, and then those that
// change. The pass runs backwards, since removal moves the last bucket into the gap: a bucket may be sent
// twice, but none is missed. A new bucket counts as changed. The lock of the shard guards its replicas.
type replicaTracker struct {
	unsent  int        // how many buckets, from the front of entries, the pass has still to send
	changed []location // changed buckets in order; each has its dirty bit set
	removed []bucketID // dropped buckets
	since   int64      // time of the oldest change in changed and gone
	store   *Store
	pending *atomic.Uint64
	bit     uint64 // of this partition in pending, set while there is something to send
	ordered bool   // changes go into the journal of the shard instead

	removedBytes int64 // of gone, and of what it has had since it was last empty
	restart      bool  // gone had become too large, so a new pass replaces the copy
}

// A location finds a bucket at once, unless a removal has moved it: then the hash finds it in the index.
type location struct{ hash, at uint32 }

// Track starts to note what the copy in a slot lacks. If whole is set, it lacks everything. Otherwise it
// already has all buckets as they are now.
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
	tr.markPending() // even a copy that lacks nothing has to learn the present Seq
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

// clearDirty forgets which buckets have changed for the replica in a slot.
func (s *shard) clearDirty(slot int) {
	for i := range s.entries {
		s.entries[i].flags &^= 1 << slot
	}
}

// Pending yields the partitions whose copy in a slot lacks something.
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

// Changes is what a copy has to be sent next.
type Changes struct {
	States []State
	Seq    uint64        // time of this store up to which all changes are in States, or were sent before
	Rest   bool          // there is more to send; if false, the copy is up to date with Seq
	Since  time.Duration // age of the oldest change in States; 0 if all come from a pass over the shard
	// Restart says that a full transfer begins with these states, since the copy has fallen too far behind. It needs
	// MaxBytes.
	Restart bool
}

// Changes appends up to most buckets that the copy in a slot lacks to into. They count as sent. Those with many
// leases count as several.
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
		// A bucket that was made again since is noted as changed.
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

// findChanged returns the position of a changed bucket, or -1 if it was dropped. Mark is the bit of the replica.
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

// queueChange tells the replicas that get changes by name.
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

// drop removes the bucket at position i and tells all replicas.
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

// queueRemoval notes a dropped bucket for a replica. During a flood the list would grow for as long as that stalls.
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

// beforeChange marks the partition as pending if this is the first change to send.
func (tr *replicaTracker) beforeChange(now int64) {
	if len(tr.changed)+len(tr.removed) == 0 {
		tr.since = now
		tr.markPending()
	}
}

// markPending marks the partition as pending.
func (tr *replicaTracker) markPending() {
	tr.pending.Or(tr.bit)
	tr.store.wakeSender()
}

// wakeSender ends AwaitChange.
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

// AwaitChange waits until a copy lacks something, or has lacked something since the last call. It returns
// false if stop is closed before. Only one caller may wait.
func (s *Store) AwaitChange(stop <-chan struct{}) bool {
	for !s.hasPending() {
		// A change that is made before the second look is seen there. A later one finds that it is awaited.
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

// hasPending reports whether any copy lacks something.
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
