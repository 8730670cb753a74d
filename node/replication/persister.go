package replication

import (
	"cmp"
	"errors"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/ownership"
)

// SaveEvery is how often SaveChanges should be called.
const SaveEvery = time.Second

// ErrNotSaved says that a node which has received partitions could not write them to its disk.
var ErrNotSaved = errors.New("a node that has taken over partitions could not write them to its --data")

// A saver has the state of writing to Config.Disk.
type saver struct {
	turn         chan struct{} // holds one during SaveChanges; guards the flags
	failed       bool          // the last write has taken changes from the stores, and lost them
	begun, ended bool

	version  gaps.Version // of the register in the last snapshot; guarded by the keeper's lock
	restored bool         // buckets were read from disk; guarded by the keeper's lock
}

// head returns what the disk records of the whole node. All that happened before is in the stores by then. The lock is held.
func (k *Keeper) head(after gaps.Version) (datadir.Head, gaps.Version) {
	k.accountant.updateStatus()
	note, version := k.accountant.register.Save(after)
	clock := k.buckets.Clock()
	h := datadir.Head{Members: k.machine.Companions(), Latest: clock.Latest(), Notes: [][]byte{note}, Continued: true}
	h.Now = max(clock.Now().UnixNano(), h.Latest) // the time of the buckets
	return h, version
}

// SaveSnapshot writes all buckets to Config.Disk. The final one says that this node has decided its last check.
func (k *Keeper) SaveSnapshot(final bool) error {
	if final {
		_, _ = k.SaveChanges() // in case the snapshot fails or is cut short; its result counts
		k.saver.turn <- struct{}{}
		defer func() { <-k.saver.turn }()
		k.saver.ended = true
	}
	_, parts := k.Kept()
	k.mu.Lock()
	if final {
		k.accountant.setStopped(true)
	}
	h, version := k.head(0)
	k.mu.Unlock()
	h.Continued = !final
	if err := k.config.Disk.WriteBuckets(h, parts); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.saver.version = version
	return nil
}

// SaveChanges writes the long-lived buckets that have changed to Config.Disk. It reports whether a snapshot is due early. Call it
// once before Start, so that the next run knows of this one.
func (k *Keeper) SaveChanges() (due bool, err error) {
	s := &k.saver
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if s.ended {
		return false, nil
	}
	k.mu.Lock()
	h, _ := k.head(s.version)
	custodian, reports := k.accountant.withoutOrphansAt, k.accountant.quotas.hasQuotas()
	k.mu.Unlock()
	// With quotas, even an empty batch is news: it narrows the gap of a crash.
	if s.begun && !s.failed && !reports && !k.buckets.HasUnsaved() && !k.stash.HasUnsaved() {
		return false, nil
	}
	due, err = k.config.Disk.AppendBuckets(h, k.unsaved(s.failed))
	s.begun, s.failed = true, err != nil
	if err == nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.accountant.register.TakeOver(custodian)
	}
	return due, err
}

func (k *Keeper) unsaved(all bool) iter.Seq[*datadir.Partition] {
	return func(yield func(*datadir.Partition) bool) {
		var p datadir.Partition
		burst, paused := 0, 0
		for i := range k.replicas {
			p.Number, p.Buckets = i, k.stash.Unsaved(i, all, k.buckets.Unsaved(i, all, p.Buckets[:0]))
			if len(p.Buckets) == 0 {
				continue
			}
			k.mu.Lock()
			kept := k.machine.Keep(i)
			k.mu.Unlock()
			if kept.Version.Seq != math.MaxUint64 {
				kept.Version = ownership.Version{Seq: 1} // the log lacks its rates, so a claim prefers a snapshot
			}
			p.Last, p.Version = kept.Last, kept.Version
			if !yield(&p) {
				return
			}
			// Short bursts keep checks from waiting for this core. The pauses add up to 130 ms at most.
			burst += len(p.Buckets)
			if burst >= 64 && i-paused >= 32 {
				time.Sleep(time.Millisecond)
				burst, paused = 0, i
			}
		}
	}
}

// saveReceived runs before the goodbye of a node is acknowledged, and reports whether what that has handed over is on disk.
func (k *Keeper) saveReceived() bool {
	if k.config.Disk == nil {
		return true
	}
	saved := make(chan bool, 1)
	go func() {
		_, err := k.SaveChanges() // the next regular call reports a failure that lasts
		saved <- err == nil
	}()
	select {
	case ok := <-saved:
		return ok
	case <-time.After(4 * time.Second): // the other node waits for five
		return false
	}
}

// Restore gives the keeper a partition that this node has kept on disk. Call it before Start.
func (k *Keeper) Restore(p *datadir.Partition) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.daytime.resume(p.Saved)
	k.saver.restored = true
	if len(p.Buckets) > 0 {
		k.accountant.register.CountedAt(p.Saved)
	}
	kept := k.machine.Keep(p.Number)
	if !p.Changes || p.Last.After(kept.Last) {
		kept.Last = p.Last
	}
	if !p.Changes || p.Version.Compare(kept.Version) > 0 {
		kept.Version = p.Version
	}
	k.machine.Restore(p.Number, kept)
	// An older release has saved the stash of its own partitions beside their buckets.
	repeats := p.Version.Seq == math.MaxUint64 && slices.ContainsFunc(p.Buckets, func(st bucket.State) bool { return st.Writer == 0 })
	// Usage that an older release has counted cannot include that of writers who began after the snapshot.
	unknown := bucket.WritersUntil(k.buckets.Clock().Machine().Add(-p.Age))
	for i := range p.Buckets {
		p.Buckets[i].Writer = cmp.Or(p.Buckets[i].Writer, unknown)
	}
	if p.Changes || repeats {
		k.buckets.Join(p.Number, p.Buckets)
	} else {
		k.buckets.Install(p.Number, p.Buckets)
	}
}

// Await tells the keeper how things were when this node stopped, and so for which nodes to wait. Call it before
// Start.
func (k *Keeper) Await(h datadir.Head) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.daytime.resume(h.Now)
	k.buckets.Clock().Heard(h.Latest)
	k.machine.Await(h.Members[min(1, len(h.Members)):]) // the first is this node, perhaps under a former name
	k.accountant.register.Restore(gaps.Disk{Notes: h.Notes, Damaged: h.Damaged, Outdated: h.Outdated})
	if k.saver.restored && len(h.Notes) == 0 { // an older release has saved the buckets
		k.accountant.register.Inherit()
	}
}

// Kept returns what this node should keep on disk. A partition counts until the next one is asked for.
func (k *Keeper) Kept() (datadir.Head, iter.Seq[*datadir.Partition]) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return datadir.Head{Members: k.machine.Companions(), Latest: k.buckets.Clock().Latest()}, func(yield func(*datadir.Partition) bool) {
		var states []bucket.State
		for i := range k.replicas {
			p, stashed := k.keep(i, states[:0])
			k.addStash(p, stashed)
			states = p.Buckets
			if !yield(p) {
				return
			}
		}
	}
}

// keep reads a partition and its stash, with the lock held, so that its epoch and its buckets belong together.
func (k *Keeper) keep(i int, into []bucket.State) (*datadir.Partition, []bucket.State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	kept := k.machine.Keep(i)
	states, _ := k.buckets.Export(i, -1, math.MaxInt, into)
	var stashed []bucket.State
	if k.machine.Place(i).Role != ownership.Holds && !k.older.withholds(i, kept.Last.Boot) {
		stashed, _ = k.stash.Export(i, -1, math.MaxInt, nil)
	}
	return &datadir.Partition{Number: i, Last: kept.Last, Version: kept.Version, Buckets: states}, stashed
}

// addStash merges a stash into a partition that is about to be saved. Older releases would add up a bucket that is in
// the file twice.
func (k *Keeper) addStash(p *datadir.Partition, stashed []bucket.State) {
	if len(stashed) == 0 {
		return
	}
	if p.Version == (ownership.Version{}) {
		p.Version.Seq = 1 // an incomplete replica
	}
	if len(p.Buckets) == 0 {
		p.Buckets = stashed
		return
	}
	both := bucket.New(bucket.Config{MaxKeys: math.MaxInt, Clock: k.buckets.Clock(), Passive: true})
	both.Join(0, append(p.Buckets, stashed...))
	p.Buckets, _ = both.Export(0, -1, math.MaxInt, p.Buckets[:0])
}
