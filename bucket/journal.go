package bucket

import (
	"math"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// Replicating a change by key needs two lookups, one on the owner and one on the replica, which costs more than the
// decision did. So a replica can be ordered: its buckets get the same slice positions as on the owner. From then on the
// owner appends each change to a journal, as a position and a token count, and the replica inserts and removes buckets
// exactly as the owner does. Every such step depends on those before it, so a replica that misses one is out of sync,
// and has to be sent its buckets by key again.

// A Journal queues the changes for the ordered replicas on one other node. An ordered replica keeps its buckets at the
// same positions as the owner, so a change names a position instead of a key.
type Journal struct {
	store *Store
	parts [journalParts]journalPart
}

// NewJournal returns an empty journal.
func (s *Store) NewJournal() *Journal {
	return &Journal{store: s}
}

// A journal is striped by partition number into this many parts, each with its own lock, to reduce contention.
const journalParts = 16

type journalPart struct {
	mu    sync.Mutex // guards what follows; it may be taken while a shard is locked
	steps []Step
	put   []putBucket    // one bucket for each element of steps with the kind Put
	lease []ledger.Lease // one lease for each element of steps with the kind Leased
	bytes int64          // estimated memory of put
	since int64          // monotonic time of the oldest change in steps
	ended []int          // partitions that stopped using the journal because this part was full
}

// A putBucket is a snapshot of a whole bucket, taken when it was added to the journal for a replica.
type putBucket struct {
	entry // only its rule and its key are used
	state algo.State
}

// putBytes is the approximate memory of a putBucket and of the State that Read makes of it, without their strings.
const putBytes = 368

// maxSteps is how many unread changes a part of a journal can hold. A new token count of a bucket overwrites its
// earlier one, so a part fills up only if the journal is not read for a long time.
const maxSteps = math.MaxUint16

// A Step is one entry of a Journal: a change to a bucket, which it names by its index in the partition.
type Step struct {
	Partition uint16
	layout    uint16 // shard.layout when the change was made; while that is unchanged, no bucket has moved
	packed    uint32 // the StepKind in the highest three bits, and the bucket's index in the rest
	Deficit   int64  // the bucket's State.Deficit; in a Leased step, the nanoseconds until the lease expires
}

// StepKind says what an entry of a [Journal] does to its bucket on the replica.
type StepKind uint8

// The kinds of changes in a [Journal].
const (
	Leveled StepKind = iota // only the bucket's token count has changed
	Put                     // the whole bucket is replaced, or is appended if it is new
	Removed                 // the bucket is dropped, and the partition's last bucket moves into the gap
	Ended                   // the journal has no further changes for this partition
	Leased                  // a lease was acquired or renewed, or released if Deficit is 0
)

const kindShift = 29

// MaxPosition is the highest index of a bucket within its partition that a [Step] can encode.
const MaxPosition = 1<<kindShift - 1

// NewStep returns a [Journal] entry for a change to a bucket. Position is the bucket's index in its partition.
func NewStep(partition, position int, kind StepKind, deficit int64) Step {
	return Step{Partition: uint16(partition), packed: uint32(position) | uint32(kind)<<kindShift, Deficit: deficit}
}

// Position returns the index of the changed bucket within its partition.
func (s Step) Position() int { return int(s.packed & MaxPosition) }

// Kind says what the change does to its bucket.
func (s Step) Kind() StepKind { return StepKind(s.packed >> kindShift) }

// Steps are a batch of changes from a Journal, the oldest first.
type Steps struct {
	All    []Step
	Put    []State   // one bucket for each Step of kind Put, in order; its Deficit is in the Step
	Leased []LeaseID // one lease for each Step of kind Leased, in order
	Seq    uint64    // the batch includes all changes up to this time, on the owner's monotonic clock
	Stamps []int64   // for merges, when each lease in Leased was written; empty from an older release
}

// Read moves all changes in the journal to into, whose memory it reuses. It returns the age of the oldest, and the
// partitions that have stopped using the journal because it was full.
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

// Order makes one replica (slot: see [Slots]) get its changes by bucket index instead of by key. It appends all buckets
// of the partition to into, in the order that the replica must keep. They bring the replica up to date with
// Changes.Seq, and later changes go into the journal.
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

// journalChange adds a change of the bucket at position i to the replica's journal.
func (s *shard) journalChange(i int, c *algo.Change, now int64) {
	switch {
	case i >= s.journaled:
		s.journalNew(i, now)
	case c.Scope == algo.LevelChanged:
		s.journalStep(i, Leveled, now)
	case c.Scope == algo.LeasesChanged:
		for l := range c.Leases {
			if s.journal != nil { // the previous iteration may have found the journal full, and detached it
				s.appendStep(i, Leased, max(l.Until-now, 0), l, now)
			}
		}
	default:
		s.journalStep(i, Put, now)
	}
}

// journalRemoval adds the removal of the bucket at position i to the replica's journal. Call it before the removal.
func (s *shard) journalRemoval(i int, now int64) {
	s.journalNew(len(s.entries)-1, now)
	if s.journal != nil {
		s.journalStep(i, Removed, now)
		s.journaled--
		s.layout++
	}
}

// journalNew adds to the journal each bucket in entries[:last+1] that the replica does not have yet.
func (s *shard) journalNew(last int, now int64) {
	for ; s.journal != nil && s.journaled <= last; s.journaled++ {
		s.journalStep(s.journaled, Put, now)
	}
}

// journalStep adds a change of this kind to the journal, with the current token count of the bucket at position i.
func (s *shard) journalStep(i int, kind StepKind, now int64) {
	b := &s.entries[i]
	s.appendStep(i, kind, b.Deficit(), ledger.Lease{}, now)
}

// appendStep adds a change to the journal, or overwrites the token count in the bucket's previous change. If the
// journal is full, the partition stops using it. The lease l matters only for the kind Leased.
func (s *shard) appendStep(i int, kind StepKind, deficit int64, l ledger.Lease, now int64) {
	b := &s.entries[i]
	p := &s.journal.parts[s.partition%journalParts]
	p.mu.Lock()
	defer p.mu.Unlock()
	if at := int(b.tag); kind == Leveled && at < len(p.steps) {
		// While the layout is unchanged, no bucket has moved, so the same position means the same bucket.
		t := &p.steps[at]
		sameBucket := t.Partition == s.partition && t.layout == s.layout && t.Position() == i
		if sameBucket && t.Kind() < Removed {
			t.Deficit = deficit
			return
		}
	}
	// The bytes are bounded too, since p.put keeps the keys of evicted buckets in memory.
	if len(p.steps) >= maxSteps || p.bytes > s.journal.store.budget.backlog(journalParts) {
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
