package bucket

import (
	"math"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// To find a changed bucket again by its name, here to send it and at the copy to store it, costs more than the
// decision did. So a copy can be put in order: its buckets get the positions that they have here. From then on
// each change is noted at once, as a position and a level, and the copy inserts and removes buckets as this
// shard does. Every step depends on those before it, so a copy that misses one is out of order, and has to be
// sent its buckets by name again.

// A Journal has the changes of all copies that one other node keeps in order.
type Journal struct {
	store *Store
	parts [journalParts]journalPart
}

// NewJournal returns a journal without steps.
func (s *Store) NewJournal() *Journal {
	return &Journal{store: s}
}

// Partitions share the parts of a journal by their number, so that few decisions wait for each other.
const journalParts = 16

type journalPart struct {
	mu    sync.Mutex // guards what follows; it may be taken while a shard is locked
	steps []Step
	put   []putBucket    // the buckets of the steps of kind Put
	lease []ledger.Lease // those of the steps of kind Leased
	bytes int64          // of put
	since int64          // time of the first step
	ended []int          // partitions that are not in order any more since the journal was full
}

// A putBucket is a bucket as it was when its step was noted.
type putBucket struct {
	entry // for its rule and key
	state algo.State
}

// putBytes is about what a putBucket and the State that it becomes take, without key, leases and ledger.
const putBytes = 368

// maxSteps is how many steps a part of a journal takes before it is read. A bucket that changes again has its
// step changed, so only a node that reads nothing for long gets so many.
const maxSteps = math.MaxUint16

// A Step is one change of a copy in order.
type Step struct {
	Partition uint16
	layout    uint16 // of the shard, which tells whether the bucket at Position is still the same
	packed    uint32 // position, below three bits for the kind
	Deficit   int64  // of the bucket: see State; of a Leased step, how long the lease runs, in nanoseconds
}

// StepKind says what a step does with the bucket at its position.
type StepKind uint8

// The kinds of steps.
const (
	Leveled StepKind = iota // the bucket has this deficit
	Put                     // it has this deficit and another limit, or it is new and comes last
	Removed                 // it is dropped, and the last bucket takes its position
	Ended                   // no further step of this partition follows
	Leased                  // a lease of it is new or renewed, or was given back if it runs for 0 ns
)

const kindShift = 29

// MaxPosition is the highest position that a step can have.
const MaxPosition = 1<<kindShift - 1

// NewStep returns a step.
func NewStep(partition, position int, kind StepKind, deficit int64) Step {
	return Step{Partition: uint16(partition), packed: uint32(position) | uint32(kind)<<kindShift, Deficit: deficit}
}

// Position returns that of the bucket.
func (s Step) Position() int { return int(s.packed & MaxPosition) }

// Kind says what the step does.
func (s Step) Kind() StepKind { return StepKind(s.packed >> kindShift) }

// Steps are changes of copies in order, the oldest first.
type Steps struct {
	All    []Step
	Put    []State   // the buckets of the steps of kind Put, in their order; the deficits stand in the steps
	Leased []LeaseID // the leases of the steps of kind Leased, in their order
	Seq    uint64    // see Changes
	Stamps []int64   // one for each of Leased; none from older releases
}

// Read moves all steps into a slice that may be used again, and says how old the first one is. It also returns
// the partitions whose copies are not in order any more.
func (j *Journal) Read(into *Steps) (since time.Duration, ended []int) {
	now := j.store.now().Mono
	into.All = into.All[:0]
	into.Put = into.Put[:0]
	into.Leased = into.Leased[:0]
	into.Seq = uint64(now)
	into.Stamps = into.Stamps[:0]
	for i := range j.parts {
		p := &j.parts[i]
		p.mu.Lock()
		if len(p.steps) > 0 {
			since = max(since, time.Duration(now-p.since))
		}
		into.All = append(into.All, p.steps...)
		for k := range p.put {
			b := &p.put[k]
			into.Put = append(into.Put, stateOf(b.Rule.Value(), b.key(), &b.state))
		}
		for _, l := range p.lease {
			into.Leased = append(into.Leased, LeaseID(l.ID))
			into.Stamps = append(into.Stamps, l.Stamp)
		}
		ended = append(ended, p.ended...)
		clear(p.put)
		p.steps = p.steps[:0]
		p.put = p.put[:0]
		p.lease = p.lease[:0]
		p.ended = nil
		p.bytes = 0
		p.mu.Unlock()
	}
	return since, ended
}

// Order puts the copy in a slot in order. It appends all buckets of the partition to a slice, in the order that
// the copy has to have. The copy is then up to date with Seq, and further changes go into the journal.
func (s *Store) Order(partition, slot int, j *Journal, into []State) Changes {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	tr := sh.replicas[slot]
	now := s.now()
	c := Changes{Seq: uint64(now.Mono)}
	if len(tr.changed)+len(tr.removed) > 0 {
		c.Since = time.Duration(now.Mono - tr.since)
	}
	for i := range sh.entries {
		sh.entries[i].flags &^= 1 << slot
		into = append(into, sh.exportState(i, now))
	}
	tr.unsent = 0
	tr.changed = nil
	tr.removed = nil
	tr.removedBytes = 0
	tr.restart = false
	tr.ordered = true
	tr.pending.And(^tr.bit)
	sh.tracked = sh.tracked&^(1<<slot) | trackJournal
	sh.journal, sh.partition = j, uint16(partition)
	sh.journaled = len(sh.entries)
	sh.layout++
	c.States = into
	return c
}

// journalChange adds the steps for a change of the bucket at position i.
func (s *shard) journalChange(i int, c *algo.Change, now int64) {
	switch {
	case i >= s.journaled:
		s.journalNew(i, now)
	case c.Scope == algo.LevelChanged:
		s.journalStep(i, Leveled, now)
	case c.Scope == algo.LeasesChanged:
		for l := range c.Leases {
			if s.journal != nil { // a step can find the journal full
				s.appendStep(i, Leased, max(l.Until-now, 0), l, now)
			}
		}
	default:
		s.journalStep(i, Put, now)
	}
}

// journalRemoval notes for the copy in order that the bucket at position i is about to be dropped.
func (s *shard) journalRemoval(i int, now int64) {
	s.journalNew(len(s.entries)-1, now)
	if s.journal != nil {
		s.journalStep(i, Removed, now)
		s.journaled--
		s.layout++
	}
}

// journalNew notes the buckets that are new, up to position last.
func (s *shard) journalNew(last int, now int64) {
	for ; s.journal != nil && s.journaled <= last; s.journaled++ {
		s.journalStep(s.journaled, Put, now)
	}
}

// journalStep adds a step about the bucket at position i to the journal.
func (s *shard) journalStep(i int, kind StepKind, now int64) {
	b := &s.entries[i]
	s.appendStep(i, kind, b.Deficit(), ledger.Lease{}, now)
}

// appendStep adds a step to the journal. Only a Leased one has a lease.
func (s *shard) appendStep(i int, kind StepKind, deficit int64, l ledger.Lease, now int64) {
	b := &s.entries[i]
	p := &s.journal.parts[s.partition%journalParts]
	p.mu.Lock()
	defer p.mu.Unlock()
	if at := int(b.tag); kind == Leveled && at < len(p.steps) {
		// As long as the shape is the same, one position means one bucket.
		t := &p.steps[at]
		sameBucket := t.Partition == s.partition && t.layout == s.layout && t.Position() == i
		if sameBucket && t.Kind() < Removed {
			t.Deficit = deficit
			return
		}
	}
	if len(p.steps) >= maxSteps || p.bytes > s.journal.store.budget.backlog(journalParts) { // steps keep evicted keys alive
		p.steps = append(p.steps, NewStep(int(s.partition), 0, Ended, 0))
		p.ended = append(p.ended, int(s.partition))
		s.stopJournal()
		return
	}
	if len(p.steps) == 0 {
		p.since = now
		s.journal.store.wakeSender()
	}
	switch kind {
	case Put:
		st := b.Capture(now)
		p.put = append(p.put, putBucket{*b, st})
		p.bytes += putBytes + int64(len(st.Leases)+len(st.Ledger)+len(st.History)+len(b.LongKey()))
	case Leased:
		p.lease = append(p.lease, l)
	}
	b.tag = uint16(len(p.steps))
	t := NewStep(int(s.partition), i, kind, deficit)
	t.layout = s.layout
	p.steps = append(p.steps, t)
}

func (s *shard) stopJournal() {
	s.journal = nil
	s.tracked &^= trackJournal
}
