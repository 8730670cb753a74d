package replication

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/protocol"
)

// This file merges usage that was counted apart, as during a network partition, and passes on writer IDs, under which
// owners count usage. See docs/internals/merging.md.

// LedgersSince is the first version of the peer protocol in which buckets have ledgers and operations have ids.
const LedgersSince = protocol.Ledgers

// receiveStash merges buckets in which a peer has usage that the owner may lack. They go into the store if this node owns their
// partition. Otherwise they go into the stash, a separate store from which they are passed on to the owner.
func (k *Keeper) receiveStash(from uint64, c *Chunk) {
	i := c.Partition
	if !k.machine.TakesMerge(from, i) {
		if len(c.States) > 0 {
			k.stash.Undelivered(i, true)
			k.metrics.inexact.Add(float64(k.stash.Join(i, c.States)))
			k.older.diverged[i] = k.older.diverged[i] || k.older.boots[from]
			k.eventLocked(func() []ownership.Effect { return k.machine.Stashed(i) })
		}
		return
	}
	if len(c.States) > 0 {
		k.accountant.markExposed()
	}
	k.metrics.inexact.Add(float64(k.buckets.Join(i, c.States)))
	if c.End {
		k.eventLocked(func() []ownership.Effect { return k.machine.Merged(i) })
	}
}

// A loss records when this node last took over a partition from a given owner without having a complete replica.
type loss struct {
	at     time.Time
	onDisk bool // it followed a full restart, while nodes that have the buckets on disk were still missing
}

// LostSince reports whether this node has taken a partition over without a complete replica since a time, from an owner that has
// not come back. Nodes of older releases need it, since they neither read nor write the shared record of gaps in usage reports.
func (k *Keeper) LostSince(t time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for boot, l := range k.lost {
		if l.at.After(t) && !(l.onDisk && k.machine.Gathered()) && k.accountant.register.Lost(boot) {
			return true
		}
	}
	return false
}

// stashFrom adds usage that no other node has to the stash of a partition, where it waits to be merged by the owner.
func (k *Keeper) stashFrom(i int, from *bucket.Store) {
	k.stash.KeepsUsage(i)
	k.stash.Undelivered(i, true)
	k.mergePartition(i, from, k.stash)
	k.older.diverged[i] = true
}

// markStash records whether the buckets set aside for a partition's owner are still undelivered. That decides what --max-memory
// evicts first.
func (k *Keeper) markStash(i int) { k.stash.Undelivered(i, k.machine.HasStash(i)) }

// mergePartition merges a partition of one store into another.
func (k *Keeper) mergePartition(partition int, from, to *bucket.Store) {
	k.metrics.inexact.Add(float64(from.JoinInto(partition, to)))
}

// addWriter adds a partition's writer ID to a message, so that the next owner can go on counting usage under that ID.
func (k *Keeper) addWriter(env *envelope, r *replica) {
	env.note.Chunks = append(env.note.Chunks, Chunk{
		Kind: Based, Partition: r.partition, Epoch: r.epoch, Start: true, Number: uint64(k.buckets.Writer(r.partition)),
	})
}

// setWriter sets the ID under which this node counts a partition's usage: a new one after a takeover by vote, and the previous
// owner's after a handover.
func (k *Keeper) setWriter(e ownership.SetRole) {
	switch e.Cause {
	case ownership.Claimed:
		k.buckets.Claim(e.Partition)
	case ownership.Received:
		k.buckets.Inherit(e.Partition, k.peerWriters[e.Partition])
	}
}
