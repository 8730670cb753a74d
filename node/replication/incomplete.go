package replication

import (
	"maps"
	"slices"
	"sync/atomic"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// A node at --max-memory evicts buckets from its replicas. Each of its acknowledgements lists these partitions, so their
// owners do not count them as replicated. Once the node has room again, it asks for a new pass. The same goes for
// a replica whose pass it has ignored, because it was still waiting for the answer to a handover of its own.
//
// Package ownership does not know of this. Such a replica is still the best there is for a failover, and a leaving node
// has to hand its partitions over in any case.

// mostRepairs is how many passes a node requests with one heartbeat. It does not know how large they will be.
const mostRepairs = 32

// acknowledgement returns the answer to a stream's latest note.
func (k *Keeper) acknowledgement(h *hearing, notes uint64, last Note) Heard {
	heard := Heard{Notes: notes, Lost: h.lost, Crowded: k.memory.isCrowded()}
	h.lost = nil
	if _, ok := last.Message.(ownership.Goodbye); ok {
		heard.Unsaved = !k.persister.saveHandedOver()
	}
	incomplete := slices.AppendSeq(k.buckets.Incomplete(), maps.Keys(h.ignored))
	slices.Sort(incomplete)
	for _, i := range slices.Compact(incomplete) {
		if k.routes.of(i).To == h.boot {
			heard.Incomplete = append(heard.Incomplete, i)
		}
	}
	if last.Message == (ownership.Beat{}) && k.buckets.HasSpareBytes() {
		heard.Lost = append(heard.Lost, heard.Incomplete[:min(len(heard.Incomplete), mostRepairs)]...)
	}
	return heard
}

// A node becomes crowded when it uses crowdedFrom of its memory budget, and stays so until it uses less than crowdedUntil.
// Owners take their extra replicas back from a crowded node in a small zone, which frees up to a third of its memory. The
// gap between the two values keeps the owners from sending those replicas again.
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

// lacks reports whether the node has evicted buckets from its replica of a partition. The keeper's lock is held.
func (b *outbox) lacks(partition int) bool {
	_, found := slices.BinarySearch(b.incomplete, partition)
	return found
}
