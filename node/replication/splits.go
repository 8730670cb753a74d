package replication

import (
	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// This file moves and merges what was spent on the sides of a split. docs/splits.md explains it.

// stashStore returns a store for buckets that other holders have to merge.
func stashStore(c Config) *bucket.Store {
	return bucket.New(bucket.Config{
		Shards: c.Buckets.Shards(), MaxKeys: c.Buckets.MaxKeys(), Clock: c.Buckets.Clock(), Passive: true,
	})
}

// stashHeld adds what this node has spent of a partition to the stash.
func (k *Keeper) stashHeld(partition int) {
	k.held.mergeInto(partition, &k.stash)
	delete(k.held.forks, partition)
}

// mergeStash merges the stash of a partition here, since this node holds the partition now.
func (k *Keeper) mergeStash(partition int) {
	for _, from := range []*histories{&k.sentStash, &k.stash} { // the part that was sent may not have arrived
		from.mergeInto(partition, &k.held)
		from.forget(partition)
	}
}

// takeMerge merges the stash of another node if this node holds the partition. Otherwise it adds it to its
// own stash.
func (k *Keeper) takeMerge(from uint64, c *Chunk) {
	i := c.Partition
	if k.machine.TakesMerge(from, i) {
		k.held.merge(i, c.States, c.Fork, c.End)
		if c.End {
			k.eventLocked(func() []ownership.Effect { return k.machine.Merged(i) })
		}
		if c.End && k.stash.buckets.Len(i) > 0 {
			// This node became the holder after the first part had gone to its own stash.
			k.eventLocked(func() []ownership.Effect { return k.machine.Stashed(i) })
		}
		return
	}
	k.stash.merge(i, c.States, c.Fork, c.End)
	if c.End {
		k.eventLocked(func() []ownership.Effect { return k.machine.Stashed(i) })
	}
}

// addBase adds the fork and the base of a partition to its last changes before a handover. If the base is too
// large for one note, its first buckets go into notes before that.
func (k *Keeper) addBase(box *outbox, p *parcel, r *replica) {
	base := Chunk{Kind: Based, Partition: r.partition, Epoch: r.epoch, Start: true, Fork: k.held.forkedFrom(r.partition)}
	if at := k.held.forks[r.partition]; at != nil {
		base.States = k.buckets.Based(at.base)
	}
	for len(base.States) > noteStates {
		part := base
		part.States, base.States, base.Start = base.States[:noteStates], base.States[noteStates:], false
		box.push(parcel{note: Note{Chunks: []Chunk{part}}})
	}
	p.note.Chunks = append(p.note.Chunks, base)
}

// takeBase keeps a fork and its base for the handover that follows.
func (k *Keeper) takeBase(from uint64, c *Chunk) {
	if !k.machine.TakesBase(from, c.Partition, c.Epoch) {
		return
	}
	if c.Start {
		delete(k.offered, c.Partition)
	}
	if c.Fork == (ownership.Epoch{}) {
		return
	}
	at := k.offered[c.Partition]
	if at == nil {
		at = &fork{from: c.Fork}
		k.offered[c.Partition] = at
	}
	at.base = k.buckets.Rebase(at.base, c.States)
}
