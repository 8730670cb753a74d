package replication

import (
	"github.com/tokenring/tokenring/node/ownership"
)

// applyEffects carries out the actions that the state machine has returned, in order. The keeper's lock must be held.
func (k *Keeper) applyEffects(effects []ownership.Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case ownership.Send:
			k.send(e)
		case ownership.SetRole:
			k.setRole(e)
		case ownership.Route:
			k.routes.set(e)
			k.routingChanged = true
		case ownership.StartReplica:
			k.replicas[e.Partition][e.Index] = &replica{
				partition: e.Partition, index: e.Index, to: e.To, epoch: e.Epoch, startsSync: e.Whole, syncing: e.Whole,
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
			k.mergePartition(e.Partition, k.buckets, k.stash)
		case ownership.MergeStash:
			k.accountant.markExposed()
			k.mergePartition(e.Partition, k.stash, k.buckets)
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
			if from := k.inbounds[e.From]; from != nil {
				from.end()
			}
		case ownership.Reset:
			k.closeStreams()
		case ownership.Dial:
			k.notifyState()
		case ownership.Activate:
			k.active = true
			k.notifyState()
		}
	}
}

// setRole makes a partition of the store decide checks, make them wait, or act as a replica.
func (k *Keeper) setRole(e ownership.SetRole) {
	i := e.Partition
	k.clockSync.endProvisional()
	k.routingChanged, k.syncing[i] = true, false
	if since := k.frozenAt[i]; since != 0 {
		k.metrics.freezes.Observe((k.now() - since).Seconds())
		k.frozenAt[i] = 0
	}
	switch e.Role {
	case ownership.Holds:
		k.setWriter(e)
		k.buckets.Hold(i)
	case ownership.Frozen:
		k.buckets.Freeze(i)
		k.frozenAt[i] = k.now()
	case ownership.Paused:
		k.buckets.Freeze(i)
	default:
		k.buckets.Release(i)
		delete(k.older.forked, i)
	}
	k.ownershipLog.record(e)
}

// closeStreams closes all streams to and from other nodes.
func (k *Keeper) closeStreams() {
	for _, from := range k.inbounds {
		from.end()
	}
	for _, box := range k.outboxes {
		box.stream.End()
	}
}

// send queues a message of the state machine. A handover is preceded by the unsent changes of its partitions.
func (k *Keeper) send(e ownership.Send) {
	box := k.outboxes[e.To]
	if box == nil {
		return // the stream has just closed, which the state machine is about to learn
	}
	if h, ok := e.Message.(ownership.Handover); ok {
		for _, part := range h.Parts {
			k.flushPartition(box, part.Partition)
		}
	}
	box.push(envelope{note: Note{Message: e.Message}})
}

// flushPartition queues all changes that the peer's replica of a partition lacks, followed by the partition's writer ID, under
// which the next owner goes on counting usage.
func (k *Keeper) flushPartition(box *outbox, partition int) {
	k.flushJournal(box)
	for _, r := range k.replicas[partition] {
		if r == nil || r.to != box.boot {
			continue
		}
		for more := true; more; {
			var env envelope
			k.addChanges(&env, r, maxBuckets)
			more = !env.lastChunk().End
			if !more {
				k.addWriter(&env, r)
			}
			box.push(env)
		}
	}
}
