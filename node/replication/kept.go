package replication

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/ownership"
)

// Restore gives the keeper a partition that this node has kept on disk. Call it before Start.
func (k *Keeper) Restore(p *datadir.Partition) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.daytime.resume(p.Saved)
	k.account.restored = true
	if len(p.Buckets) > 0 {
		k.account.register.CountedAt(p.Saved)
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
	k.account.register.Restore(gaps.Disk{Notes: h.Notes, Damaged: h.Damaged, Outdated: h.Outdated})
	if k.account.restored && len(h.Notes) == 0 { // an older release has saved the buckets
		k.account.register.Inherit()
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
