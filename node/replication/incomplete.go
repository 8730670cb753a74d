package replication

import (
	"maps"
	"slices"
	"sync/atomic"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// A node at --max-memory evicts buckets from its replicas. Each of its acknowledgements lists these partitions, so
// their owners do not count them as replicated. Once the node has room again, it asks for a full sync. The same goes
// for a replica whose full sync it has ignored, because it was still waiting for the response to a handover of its own.
//
// Package ownership still treats such a replica as complete: it is the best there is for a failover, and a leaving node
// has to hand its partitions over in any case.

// maxRepairs bounds the full syncs that a node requests per heartbeat, since it cannot know how much memory they need.
const maxRepairs = 32

// acknowledgement builds the response to a stream's latest message. count is the number of messages handled, including that one.
func (k *Keeper) acknowledgement(from *inbound, count uint64, last Note) Heard {
	ack := Heard{Notes: count, Lost: from.outOfSync, Crowded: k.memory.isCrowded()}
	from.outOfSync = nil
	if _, ok := last.Message.(ownership.Goodbye); ok {
		ack.Unsaved = !k.persister.saveHandedOver()
	}
	incomplete := slices.AppendSeq(k.buckets.Incomplete(), maps.Keys(from.ignored))
	slices.Sort(incomplete)
	for _, i := range slices.Compact(incomplete) {
		if k.routes.of(i).To == from.boot {
			ack.Incomplete = append(ack.Incomplete, i)
		}
	}
	if last.Message == (ownership.Beat{}) && k.buckets.HasSpareBytes() {
		ack.Lost = append(ack.Lost, ack.Incomplete[:min(len(ack.Incomplete), maxRepairs)]...)
	}
	return ack
}

// A node reports that it is short of memory (crowded) once it uses the fraction crowdedFrom of its budget, until it uses less than
// crowdedUntil. A node in a small zone gets extra replicas, which owners then move away. That frees up to a third of its memory, so
// the two values are far enough apart to keep those replicas from coming back.
const crowdedFrom, crowdedUntil = 0.6, 0.35

// A memoryPressure remembers whether this node is crowded, which means short of memory for more replicas. It needs no
// lock: the goroutines of all incoming streams use it concurrently.
type memoryPressure struct {
	buckets *bucket.Store
	hasZone bool // Config.Zone is set; only such a node can become crowded
	crowded atomic.Bool
}

// isCrowded updates the state from the store's memory use, and returns it.
func (m *memoryPressure) isCrowded() bool {
	if !m.hasZone {
		return false
	}
	if used := m.buckets.BudgetUsed(); used >= crowdedFrom || used < crowdedUntil {
		m.crowded.Store(used >= crowdedFrom)
	}
	return m.crowded.Load()
}

// lacks reports whether the peer has evicted buckets from its replica of a partition. The keeper's lock is held.
func (b *outbox) lacks(partition int) bool {
	_, found := slices.BinarySearch(b.incomplete, partition)
	return found
}
