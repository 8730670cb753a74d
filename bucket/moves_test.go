package bucket_test

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
)

// A movingOwner is a partition that moves from store to store, in each way that nodes have. No move loses anything.
type movingOwner struct {
	*bucket.Store
	t              *testing.T
	rand           *rand.Rand
	journal        *bucket.Journal
	ordered, named *bucket.Store // its replicas
	copies         []savedCopy
	forgets        bool         // its old copies never come back
	disk           *datadir.Dir // nil for none
}

// A savedCopy is a partition as it was at a time.
type savedCopy struct {
	states []bucket.State
	at     time.Time
}

// newMovingOwner needs the virtual clock. Few seeds get a disk, since writing to it is slow.
func newMovingOwner(t *testing.T, seed uint64) *movingOwner {
	o := &movingOwner{t: t, rand: rand.New(rand.NewPCG(seed, 0))}
	if seed%16 == 0 {
		var err error
		o.disk, err = datadir.Open(datadir.Config{
			Path: t.TempDir(), Cluster: "test", ID: "a", Clock: func() datadir.Clock { return datadir.Clock{Wall: time.Now()} },
		})
		o.must(err)
		t.Cleanup(func() { o.must(o.disk.Close()) })
	}
	o.moveTo(passiveStore(), 0)
	return o
}

func passiveStore() *bucket.Store { return bucket.New(bucket.Config{Passive: true}) }

func exportAll(s *bucket.Store) []bucket.State {
	states, _ := s.Export(0, -1, math.MaxInt, nil)
	return states
}

func (o *movingOwner) must(err error) {
	if o.t.Helper(); err != nil {
		o.t.Fatal(err)
	}
}

// moveTo hands the partition over with its writer, or lets a store claim it if that is 0.
func (o *movingOwner) moveTo(s *bucket.Store, w bucket.Writer) {
	if w != 0 {
		s.Inherit(0, w)
	} else {
		time.Sleep(20 * time.Millisecond) // the resolution of writers
		s.Claim(0)
	}
	s.Hold(0)
	o.Store, o.journal, o.ordered, o.named = s, s.NewJournal(), passiveStore(), passiveStore()
	s.Track(0, 0, true)
	s.Track(0, 1, true)
	o.ordered.Arrange(0, 1, s.Order(0, 0, o.journal, nil).States)
	o.replicate()
}

func (o *movingOwner) replicate() {
	var steps bucket.Steps
	o.journal.Read(&steps)
	if ended, lost := o.ordered.Follow(1, &steps); len(ended)+len(lost) > 0 {
		o.t.Fatal("the replica is out of order")
	}
	o.named.Install(0, o.Changes(0, 1, math.MaxInt, nil).States)
}

// Take decides an operation, and fails the test if a peek has changed anything.
func (o *movingOwner) Take(t *bucket.Take) bucket.Outcome {
	before := o.plans()
	out := o.Store.Take(t)
	if after := o.plans(); t.Op() == bucket.OpPeek && !slices.Equal(before, after) {
		o.t.Fatalf("a peek has changed %+v to %+v", before, after)
	}
	o.replicate()
	return out
}

// TakeAll decides linked operations.
func (o *movingOwner) TakeAll(takes ...bucket.Take) []bucket.Outcome {
	outs := make([]bucket.Outcome, len(takes))
	o.Store.TakeAll(takes, outs)
	o.replicate()
	return outs
}

// plans returns the limits and the deficits of the buckets.
func (o *movingOwner) plans() (all []bucket.State) {
	for _, st := range exportAll(o.Store) {
		all = append(all, bucket.State{Limit: st.Limit, Deficit: st.Deficit})
	}
	return all
}

// disturb does something that must change no usage, and says what.
func (o *movingOwner) disturb() string {
	if o.forgets {
		o.copies = nil
	}
	o.copies = append(o.copies, savedCopy{exportAll(o.Store), time.Now()})
	next, writer := passiveStore(), o.Writer(0)*bucket.Writer(o.rand.IntN(2))
	switch o.rand.IntN(9) {
	case 0:
		o.moveTo(o.ordered, writer)
		return "replica by journal"
	case 1:
		o.moveTo(o.named, writer)
		return "replica by name"
	case 2:
		next.Install(0, exportAll(o.Store))
		o.moveTo(next, writer)
		return "export"
	case 3:
		stash := o.NewStash()
		o.JoinInto(0, stash)
		stash.JoinInto(0, next)
		o.moveTo(next, 0)
		return "stash"
	case 4:
		o.joinCopies(next)
		o.moveTo(next, 0)
		return "all copies"
	case 5:
		o.joinCopies(o.Store)
		o.replicate()
		return "old copies"
	case 6:
		if o.disk != nil {
			o.must(o.disk.WriteBuckets(datadir.Head{}, slices.Values([]*datadir.Partition{{Buckets: exportAll(o.Store)}})))
			_, err := o.disk.ReadBuckets(func(p *datadir.Partition) { next.Install(0, p.Buckets) })
			o.must(err)
			o.moveTo(next, 0)
			return "disk"
		}
	}
	o.Sweep(1)
	o.replicate()
	return "sweep"
}

// joinCopies merges the last copies into a store, in any order and some of them twice.
func (o *movingOwner) joinCopies(into *bucket.Store) {
	last := o.copies[max(len(o.copies)-12, 0):]
	all := slices.Concat(last, last[o.rand.IntN(len(last)):])
	for _, i := range o.rand.Perm(len(all)) {
		for _, st := range all[i].states {
			into.Join(0, []bucket.State{st.After(time.Since(all[i].at))})
		}
	}
}
