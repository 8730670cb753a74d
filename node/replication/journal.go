package replication

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A replica that has its buckets in the owner's order can follow a journal, whose steps name buckets by index instead of by key:
// see bucket/journal.go. It gets that order from one message with the whole partition, either at the start of its full sync, or
// once the changes sent by key outnumber its buckets. A replica that reports being out of sync goes back to changes by key for
// good: its node has probably reached --max-memory, and eviction would break the order again.

const (
	maxSteps            = 2048   // journal steps (changes that name a bucket by index) per message
	maxStepsSize        = 10_000 // approximate size of the buckets in those steps; a bucket without leases counts as 1
	maxJournaledBuckets = 2048   // largest partition that may switch to the journal, since its buckets must fit into one message
)

// pendingSteps are bucket changes that were read from the journal for a peer, and not sent yet.
type pendingSteps struct {
	bucket.Steps
	oldestChange time.Duration // when the first change in them happened
}

// moveInto moves as many steps as fit into an outgoing message, and reports whether there were any.
func (s *pendingSteps) moveInto(env *envelope) bool {
	if len(s.All) == 0 {
		return false
	}
	n := 0
	put := 0
	leased := 0
	size := 0
	for n < min(len(s.All), maxSteps) && size < maxStepsSize {
		switch s.All[n].Kind() {
		case bucket.Put:
			size += s.Put[put].Room()
			put++
		case bucket.Leased:
			leased++
		}
		n++
	}
	env.note.Steps, env.oldestChange = &bucket.Steps{All: s.All[:n], Put: s.Put[:put], Leased: s.Leased[:leased], Seq: s.Seq}, s.oldestChange
	env.note.Steps.Stamps, s.Stamps = s.Stamps[:leased], s.Stamps[leased:]
	s.All = s.All[n:]
	s.Put = s.Put[put:]
	s.Leased = s.Leased[leased:]
	return true
}

// addSteps moves the next journal steps (bucket changes) into a message, and reports whether there were any.
func (k *Keeper) addSteps(box *outbox, env *envelope) bool {
	if len(box.unsent.All) == 0 {
		k.readSteps(box)
	}
	return box.unsent.moveInto(env)
}

func (k *Keeper) readSteps(box *outbox) {
	if box.journal == nil {
		return
	}
	since, ended := box.journal.Read(&box.steps)
	box.unsent = pendingSteps{box.steps, k.now() - since}
	for _, i := range ended {
		k.resync(box, i, false)
	}
}

// flushJournal queues all unsent journal steps (bucket changes), so that they arrive before any message that is queued later.
func (k *Keeper) flushJournal(box *outbox) {
	for read := range 2 {
		if read == 1 {
			box.steps = bucket.Steps{} // queued messages still use the old buffer
			k.readSteps(box)
		}
		for env := (envelope{}); box.unsent.moveInto(&env); env = (envelope{}) {
			box.push(env)
		}
	}
	box.steps = bucket.Steps{}
}

// prepareJournal reports whether a replica should switch with this message to the journal, which names changed buckets by index
// instead of by key. It creates the outbox's journal if necessary. A partition can feed only one journal, so it does not switch
// while it has two replicas.
func (k *Keeper) prepareJournal(box *outbox, env *envelope, r *replica) bool {
	if r.journaled || r.byKeyOnly || k.replicas[r.partition][1-r.index] != nil {
		return false
	}
	count := k.buckets.Len(r.partition)
	isWorthResending := !r.syncing && r.sentByKey > count && box.switchedSize < maxSyncBuckets
	isDue := r.startsSync || isWorthResending
	if count > maxJournaledBuckets || !isDue {
		return false // skip the call of Room below, which reads every bucket
	}
	size := k.buckets.Room(r.partition)
	if size > env.room() && (len(env.states) > 0 || size > maxJournaledBuckets) {
		return false
	}
	switch {
	case r.startsSync && size > maxSyncBuckets, !r.startsSync && r.sentByKey <= size:
		return false
	case box.journal == nil && !box.stream.TakesSteps():
		return false
	case box.journal == nil:
		box.journal = k.buckets.NewJournal()
	}
	if !r.startsSync {
		// A switch to the journal resends a whole partition, so the total per flush is limited, or it would delay other changes.
		box.switchedSize += size + 1
	}
	return true
}

// switchToJournal adds all buckets of a partition to a message, in the owner's order. Later changes go into the journal.
func (k *Keeper) switchToJournal(box *outbox, env *envelope, r *replica) {
	before := len(env.states)
	c := k.buckets.Order(r.partition, r.index, box.journal, env.states)
	k.addChunk(env, r, c, before)
	env.lastChunk().InOrder, r.journaled = true, true
}

// resync starts a full sync of a peer's replica that can no longer follow the journal, or has lost buckets to eviction.
func (k *Keeper) resync(box *outbox, partition int, byKeyOnly bool) {
	for _, r := range k.replicas[partition] {
		if r != nil && r.to == box.boot && (r.journaled || !r.syncing && box.lacks(partition)) {
			r.startsSync = true
			r.syncing = true
			r.journaled = false
			r.byKeyOnly = byKeyOnly
			r.sentByKey = 0
			k.buckets.Track(r.partition, r.index, true)
		}
	}
}

// applySteps applies the bucket changes from a peer's journal to the local replicas, and marks those that are out of sync as
// incomplete.
func (k *Keeper) applySteps(from *inbound, steps *bucket.Steps) {
	ended, lost := k.buckets.Follow(from.id, steps)
	for _, all := range [][]int{ended, lost} {
		for _, i := range all {
			k.machine.Broken(from.boot, i)
		}
	}
	k.machine.Told(from.boot, steps.Seq)
	from.outOfSync = lost
}

// installInOrder replaces a local replica with the buckets of a chunk, in their order, so that later changes can name them by index.
func (k *Keeper) installInOrder(from *inbound, c *Chunk) {
	if k.buckets.Arrange(c.Partition, from.id, c.States) {
		k.syncing[c.Partition] = false
		k.machine.InOrder(c.Partition)
	}
}
