package replication

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A line connects two keepers in memory, in one direction.
type line struct {
	notes       chan Note
	acks        chan Heard
	ended       chan struct{}
	mostInOrder atomic.Int64 // most chunks in one message that put a replica in order, other than at its start
	isOld       atomic.Bool  // the receiver keeps no replicas in order
	steps       atomic.Int64
	inOrder     atomic.Int64 // chunks that put a replica in order
	lostSeen    atomic.Int64
}

var errEnded = errors.New("the line has ended")

func (l *line) Send(n Note) error {
	if n.Steps != nil {
		// The sender uses the memory of a message again once it is sent.
		n.Steps = &bucket.Steps{All: slices.Clone(n.Steps.All), Put: slices.Clone(n.Steps.Put), Seq: n.Steps.Seq}
		l.steps.Add(int64(len(n.Steps.All)))
	}
	n.Chunks = slices.Clone(n.Chunks)
	later := int64(0)
	for i := range n.Chunks {
		c := &n.Chunks[i]
		if c.InOrder && !c.Start {
			later++
			l.mostInOrder.Store(max(later, l.mostInOrder.Load()))
		}
		if c.States = slices.Clone(c.States); c.InOrder {
			l.inOrder.Add(1)
		}
	}
	select {
	case l.notes <- n:
		return nil
	case <-l.ended:
		return errEnded
	}
}

func (l *line) Heard() (Heard, error) {
	select {
	case ack := <-l.acks:
		l.lostSeen.Add(int64(len(ack.Lost)))
		return ack, nil
	case <-l.ended:
		return Heard{}, errEnded
	}
}

func (l *line) Ack(ack Heard) error {
	select {
	case l.acks <- ack:
		return nil
	case <-l.ended:
		return errEnded
	}
}

func (l *line) Recv() (Note, error) {
	select {
	case n := <-l.notes:
		return n, nil
	case <-l.ended:
		return Note{}, errEnded
	}
}

func (l *line) End()             {}
func (l *line) TakesSteps() bool { return !l.isOld.Load() }

// pair starts two nodes that keep replicas for each other, and returns the line from the first to the second.
func pair(t *testing.T, isOld bool) (a, b *Keeper, to *line) {
	t.Helper()
	all := members.View{{ID: "a", Boot: 1, State: members.Active, Cleared: true}, {ID: "b", Boot: 2, State: members.Active, Cleared: true}}
	keepers := map[uint64]*Keeper{}
	for _, m := range all {
		buckets := bucket.New(bucket.Config{Shards: ring.Partitions, Passive: true, MaxGap: time.Hour})
		k := New(Config{ID: m.ID, Boot: m.Boot, Replicas: 1, Buckets: buckets, OnState: func(State) {}, Logger: slog.New(slog.DiscardHandler)})
		view := slices.Clone(all)
		if m.Boot == 2 {
			slices.Reverse(view)
		}
		view[0].Self = true
		k.SetView(view)
		k.Start()
		t.Cleanup(func() { k.Close(t.Context()) })
		keepers[m.Boot] = k
	}
	lines := map[uint64]*line{}
	for boot, k := range keepers {
		l := &line{notes: make(chan Note), acks: make(chan Heard, 1), ended: make(chan struct{})}
		l.isOld.Store(isOld)
		lines[boot] = l
		go k.Tell(3-boot, l)
		go keepers[3-boot].Hear(boot, l)
		t.Cleanup(func() { close(l.ended) })
	}
	wait.For(t, 10*time.Second, "the first node to have a replica of what it holds", func() bool {
		held, copies, replicas := 0, 0, keepers[2].Places()
		for i, p := range keepers[1].Places() {
			if p.Role == ownership.Holds {
				held++
				if replicas[i].Complete {
					copies++
				}
				if copies < held {
					return false
				}
			}
		}
		return held > ring.Partitions/3
	})
	return keepers[1], keepers[2], lines[1]
}

// spend takes tokens from buckets of one partition that the keeper holds, and returns the partition.
func spend(t *testing.T, k *Keeper, buckets int) int {
	t.Helper()
	i := slices.IndexFunc(k.Places(), func(p Place) bool { return p.Role == ownership.Holds })
	l, err := bucket.NewLimit(0, 0, 1000)
	if err != nil {
		t.Fatal(err)
	}
	for n := range buckets {
		if out := k.buckets.Take(&bucket.Take{Partition: i, Name: "api", Key: fmt.Sprint(n), Limit: l, Cost: 1}); out.Err != nil {
			t.Fatal(out.Err)
		}
	}
	return i
}

// sameIn waits until two nodes have the same levels of a partition.
func sameIn(t *testing.T, a, b *Keeper, partition int) {
	t.Helper()
	levels := func(k *Keeper) map[string]int64 {
		all := map[string]int64{}
		states, _ := k.buckets.Export(partition, -1, 1<<30, nil)
		for _, s := range states {
			all[s.Key] = s.Deficit
		}
		return all
	}
	wait.For(t, 10*time.Second, "the replica to follow", func() bool {
		return fmt.Sprint(levels(a)) == fmt.Sprint(levels(b)) // fmt sorts maps
	})
}

// Changes travel as steps. A replica that gets out of order is sent its buckets again, and follows as before.
func TestReplicasInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, to := pair(t, false)
		i := spend(t, a, 40)
		sameIn(t, a, b, i)
		if n := to.steps.Load(); n < 40 {
			t.Errorf("%d changes travelled as steps, want 40", n)
		}
		l, _ := bucket.NewLimit(0, 0, 9)
		b.buckets.Install(i, []bucket.State{{Name: "api", Key: "stray", Limit: l, Deficit: 1}})
		for range 3 {
			spend(t, a, 40)
			sameIn(t, a, b, i)
		}
		if to.lostSeen.Load() == 0 {
			t.Error("the replica has not said that it is out of order")
		}
	})
}

// The other node turns out to be new only after its replicas have begun. They are put in order later.
func TestReplicasAreOrderedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, to := pair(t, true)
		i := spend(t, a, 40)
		sameIn(t, a, b, i)
		if to.steps.Load() > 0 {
			t.Error("an old node was sent steps")
		}
		to.isOld.Store(false)
		for range 4 {
			spend(t, a, 40)
			sameIn(t, a, b, i)
		}
		if to.inOrder.Load() == 0 || to.steps.Load() == 0 {
			t.Errorf("%d replicas were put in order, and %d steps sent, want some", to.inOrder.Load(), to.steps.Load())
		}
	})
}

// Small replicas are put in order several at a time, but not so many that other changes would wait.
func TestSeveralReplicasAreOrderedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const buckets = 3
		a, _, to := pair(t, true)
		l, _ := bucket.NewLimit(0, 0, 1<<30)
		to.isOld.Store(false)
		wait.For(t, 20*time.Second, "a thousand replicas to be put in order", func() bool {
			for i, p := range a.Places() {
				for n := 0; p.Role == ownership.Holds && n < buckets; n++ {
					a.buckets.Take(&bucket.Take{Partition: i, Name: "api", Key: fmt.Sprint(n), Limit: l, Cost: 1})
				}
			}
			return to.inOrder.Load() >= 1000
		})
		if most := to.mostInOrder.Load(); most < 2 || most > maxSyncBuckets/buckets {
			t.Errorf("a note has put %d replicas in order, expected 2 to %d", most, maxSyncBuckets/buckets)
		}
	})
}
