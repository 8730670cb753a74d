package replication

import (
	"github.com/tokenring/tokenring/node/ownership"
)

// do carries out the effects of an event, in their order. The lock is held.
func (k *Keeper) do(effects []ownership.Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case ownership.Send:
			k.send(e)
		case ownership.SetRole:
			k.setRole(e)
		case ownership.Route:
			k.routes.set(e)
			k.moved = true
		case ownership.StartReplica:
			k.replicas[e.Partition][e.Index] = &replica{
				partition: e.Partition, index: e.Index, to: e.To, epoch: e.Epoch, start: e.Whole, passing: e.Whole,
			}
			k.buckets.Track(e.Partition, e.Index, e.Whole)
		case ownership.StopReplica:
			k.replicas[e.Partition][e.Index] = nil
			k.buckets.Untrack(e.Partition, e.Index)
		case ownership.Forget:
			k.buckets.Forget(e.Partition)
		case ownership.Export:
			k.export(e)
		case ownership.Stash:
			k.stashFrom(e.Partition, k.buckets)
		case ownership.Retire:
			k.markStash(e.Partition)
			k.join(e.Partition, k.buckets, k.stash)
		case ownership.MergeStash:
			k.accountant.markExposed()
			k.join(e.Partition, k.stash, k.buckets)
			k.markStash(e.Partition)
		case ownership.Unstash:
			k.stash.Forget(e.Partition)
			delete(k.older.diverged, e.Partition)
		case ownership.Snapshot:
			k.older.forked[e.Partition] = true
		case ownership.Lose:
			k.accountant.register.Expose(e.Owner)
			k.lost[e.Owner] = loss{at: k.buckets.Clock().Now(), onDisk: !k.machine.Gathered()}
		case ownership.RecallFrom:
			k.recallFrom(e.Boot)
		case ownership.Cut:
			if h := k.hearings[e.From]; h != nil {
				h.end()
			}
		case ownership.Reset:
			k.reset()
		case ownership.Dial:
			k.poke()
		case ownership.Activate:
			k.active = true
			k.poke()
		}
	}
}

// setRole gives a partition of the store its role.
func (k *Keeper) setRole(e ownership.SetRole) {
	i := e.Partition
	k.daytime.settle()
	k.moved, k.inPass[i] = true, false
	if since := k.frozen[i]; since != 0 {
		k.metrics.freezes.Observe((k.now() - since).Seconds())
		k.frozen[i] = 0
	}
	switch e.Role {
	case ownership.Holds:
		k.setWriter(e)
		k.buckets.Hold(i)
	case ownership.Frozen:
		k.buckets.Freeze(i)
		k.frozen[i] = k.now()
	case ownership.Paused:
		k.buckets.Freeze(i)
	default:
		k.buckets.Release(i)
		delete(k.older.forked, i)
	}
	k.ownershipLog.record(e)
}

// reset ends all streams.
func (k *Keeper) reset() {
	for _, h := range k.hearings {
		h.end()
	}
	for _, box := range k.boxes {
		box.stream.End()
	}
}

// send puts a message into an outbox. Before a handover, it puts the last changes of its partitions there.
func (k *Keeper) send(e ownership.Send) {
	box := k.boxes[e.To]
	if box == nil {
		return // the stream has just ended, and the machine is about to be told
	}
	if h, ok := e.Message.(ownership.Handover); ok {
		for _, part := range h.Parts {
			k.pushTail(box, part.Partition)
		}
	}
	box.push(parcel{note: Note{Message: e.Message}})
}

// pushTail puts everything that a replica lacks into an outbox.
func (k *Keeper) pushTail(box *outbox, partition int) {
	k.pushSteps(box)
	for _, r := range k.replicas[partition] {
		if r == nil || r.to != box.boot {
			continue
		}
		for more := true; more; {
			var p parcel
			k.addChanges(&p, r, noteStates)
			more = !p.last().End
			if !more {
				k.addWriter(&p, r)
			}
			box.push(p)
		}
	}
}
