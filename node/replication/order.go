package replication

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Replicas are kept in order: package bucket explains why. The first note of a partition that has all its
// buckets puts its replica in order. So does a later one, when as many changes were sent by name as there are
// buckets. If the receiver says that a replica is out of order, it gets all buckets by name, and stays so: it
// has probably reached --max-memory, and would lose the order again.

const (
	noteSteps  = 2048   // most steps in a note
	noteRoom   = 10_000 // about as much room may its buckets take: see State.Room
	mostInLine = 2048   // most buckets of a partition whose replica is kept in order; they travel in one note
)

// pendingSteps are steps that were read from the journal of an outbox and not sent yet.
type pendingSteps struct {
	bucket.Steps
	begun time.Duration // when the first change in them happened
}

// moveInto moves as many steps as fit into an outgoing message, and reports whether there were any.
func (u *pendingSteps) moveInto(p *parcel) bool {
	if len(u.All) == 0 {
		return false
	}
	n := 0
	put := 0
	leased := 0
	size := 0
	for n < min(len(u.All), noteSteps) && size < noteRoom {
		switch u.All[n].Kind() {
		case bucket.Put:
			size += u.Put[put].Room()
			put++
		case bucket.Leased:
			leased++
		}
		n++
	}
	p.note.Steps, p.begun = &bucket.Steps{All: u.All[:n], Put: u.Put[:put], Leased: u.Leased[:leased], Seq: u.Seq}, u.begun
	p.note.Steps.Stamps, u.Stamps = u.Stamps[:leased], u.Stamps[leased:]
	u.All = u.All[n:]
	u.Put = u.Put[put:]
	u.Leased = u.Leased[leased:]
	return true
}

// addSteps moves the next steps into a note, and reports whether there are any.
func (k *Keeper) addSteps(box *outbox, p *parcel) bool {
	if len(box.unsent.All) == 0 {
		k.readSteps(box)
	}
	return box.unsent.moveInto(p)
}

func (k *Keeper) readSteps(box *outbox) {
	if box.journal == nil {
		return
	}
	since, ended := box.journal.Read(&box.steps)
	box.unsent = pendingSteps{box.steps, k.now() - since}
	for _, i := range ended {
		k.sendAnew(box, i, false)
	}
}

// pushSteps puts all steps that there are now into an outbox, in the order of messages.
func (k *Keeper) pushSteps(box *outbox) {
	for read := range 2 {
		if read == 1 {
			box.steps = bucket.Steps{} // the old memory belongs to notes that are not sent yet
			k.readSteps(box)
		}
		for p := (parcel{}); box.unsent.moveInto(&p); p = (parcel{}) {
			box.push(p)
		}
	}
	box.steps = bucket.Steps{}
}

// ordered reports whether a replica should be put in order now. Another replica of the partition would need a
// journal of its own, so it waits until there is one alone.
func (k *Keeper) ordered(box *outbox, p *parcel, r *replica) bool {
	if r.inOrder || r.unruly || k.replicas[r.partition][1-r.index] != nil {
		return false
	}
	count := k.buckets.Len(r.partition)
	isWorthResending := !r.passing && r.named > count && box.lined < passStates
	isDue := r.start || isWorthResending
	if count > mostInLine || !isDue {
		return false // before Room, which reads every bucket
	}
	size := k.buckets.Room(r.partition)
	if size > p.room() && (len(p.states) > 0 || size > mostInLine) {
		return false
	}
	switch {
	case r.start && size > passStates, !r.start && r.named <= size:
		return false
	case box.journal == nil && !box.stream.TakesSteps():
		return false
	case box.journal == nil:
		box.journal = k.buckets.NewJournal()
	}
	if !r.start {
		box.lined += size + 1 // a few at a time, so that other changes need not wait
	}
	return true
}

// putInOrder adds all buckets of a partition to a note, in order.
func (k *Keeper) putInOrder(box *outbox, p *parcel, r *replica) {
	before := len(p.states)
	c := k.buckets.Order(r.partition, r.index, box.journal, p.states)
	k.addChunk(p, r, c, before)
	p.last().InOrder, r.inOrder = true, true
}

// sendAnew sends a replica that is incomplete, or not in order any more, all buckets again.
func (k *Keeper) sendAnew(box *outbox, partition int, unruly bool) {
	for _, r := range k.replicas[partition] {
		if r != nil && r.to == box.boot && (r.inOrder || !r.passing && box.lacks(partition)) {
			r.start = true
			r.passing = true
			r.inOrder = false
			r.unruly = unruly
			r.named = 0
			k.buckets.Track(r.partition, r.index, true)
		}
	}
}

// follow carries out steps on the replicas here.
func (k *Keeper) follow(h *hearing, steps *bucket.Steps) {
	ended, lost := k.buckets.Follow(h.number, steps)
	for _, all := range [][]int{ended, lost} {
		for _, i := range all {
			k.machine.Broken(h.boot, i)
		}
	}
	k.machine.Told(h.boot, steps.Seq)
	h.lost = lost
}

// arrange puts a replica here in order.
func (k *Keeper) arrange(h *hearing, c *Chunk) {
	if k.buckets.Arrange(c.Partition, h.number, c.States) {
		k.inPass[c.Partition] = false
		k.machine.InOrder(c.Partition)
	}
}
