package replication

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// An inventory is a read-only view of the data that this node has, and of how much of it other nodes have too. It
// combines the ownership state machine with what the machine does not know: bucket counts, open streams, and replicas
// that have lost buckets to eviction.
//
// It has no state of its own. Its maps and its slice are the Keeper's, which never replaces them. The caller of each
// method must hold the keeper's lock.
type inventory struct {
	machine  *ownership.Machine
	buckets  *bucket.Store
	stash    *bucket.Store            // buckets that are set aside to be merged by their partition's owner
	replicas [][bucket.Slots]*replica // by partition, the replicas that other nodes keep for this node
	outgoing map[uint64]*outbox       // open streams to other nodes, by incarnation
	incoming map[uint64]*inbound      // open streams from other nodes, by incarnation
	hasZone  bool                     // Config.Zone is set
	now      func() time.Duration     // monotonic time since the keeper was created
}

// A custody sums up, over all partitions, the usage for which this node is responsible.
type custody struct {
	owned        int      // number of partitions that this node owns
	replicaNodes []uint64 // incarnations of the nodes that have a complete replica of an owned partition
	unreplicated bool     // an owned partition has buckets, but no complete replica
	undelivered  bool     // this node has usage that the partition's owner may lack
	orphaned     bool     // this node has a replica whose owner is disconnected or may lack some of its usage
}

// custody finds the usage that only this node has, and the nodes that have replicas of the rest.
func (v *inventory) custody() (total custody) {
	for i := range v.replicas {
		c := v.machine.Custody(i)
		total.undelivered = total.undelivered || v.hasUndeliveredUsage(i, c)
		total.orphaned = total.orphaned || v.isOrphanedReplica(c)
		if !c.Owned {
			continue
		}
		total.owned++
		if node := v.completeReplicaNode(i); node == 0 {
			total.unreplicated = total.unreplicated || v.buckets.Len(i) > 0
		} else if !slices.Contains(total.replicaNodes, node) {
			total.replicaNodes = append(total.replicaNodes, node)
		}
	}
	return total
}

// hasUndeliveredUsage reports whether this node has buckets of a partition that have yet to reach its owner: set aside for merging,
// or in a replica that was read from disk or came from a failed node.
func (v *inventory) hasUndeliveredUsage(partition int, c ownership.Custody) bool {
	if c.Stash && v.stash.Len(partition) > 0 {
		return true
	}
	return c.Kept && v.buckets.Len(partition) > 0
}

// isOrphanedReplica reports whether this node has a replica of the partition that may be its only up-to-date version,
// because the owner may lack some of it or has no open stream to this node.
func (v *inventory) isOrphanedReplica(c ownership.Custody) bool {
	hasReplica := c.Owner != 0
	return hasReplica && (c.Kept || v.incoming[c.Owner] == nil)
}

// completeReplicaNode returns the incarnation of a node that has a complete replica of an owned partition, or 0.
func (v *inventory) completeReplicaNode(partition int) uint64 {
	for _, r := range v.replicas[partition] {
		if r != nil && !r.syncing {
			if box := v.outgoing[r.to]; box != nil && !box.lacks(partition) {
				return r.to
			}
		}
	}
	return 0
}

// unacknowledgedAge returns the age of the oldest change that was sent to a replica and is not yet acknowledged. It
// skips nodes that keep no replica for this node any more: a node that has stopped never acknowledges the changes that
// were sent to it earlier.
func (v *inventory) unacknowledgedAge() (oldest time.Duration) {
	hasReplica := map[uint64]bool{} // by incarnation
	for i := range v.replicas {
		for _, r := range v.replicas[i] {
			if r != nil {
				hasReplica[r.to] = true
			}
		}
	}
	for _, box := range v.outgoing {
		if !hasReplica[box.boot] {
			continue
		}
		for i := range box.inFlight {
			if changedAt := box.inFlight[i].oldestChange; changedAt > 0 {
				oldest = max(oldest, v.now()-changedAt)
			}
		}
	}
	return oldest
}

// stranded returns how many buckets of this node, which is leaving, have not reached the rest of the cluster. It also
// returns the ids of the members that no longer respond.
func (v *inventory) stranded() (buckets int, silent []string) {
	partitions, silent := v.machine.Stranded()
	for _, i := range partitions {
		buckets += max(v.buckets.Len(i), v.stash.Len(i))
	}
	return buckets, silent
}

// partitionState returns the state machine's view of a partition, except that a replica that has lost buckets to
// eviction does not count as complete. incompleteHere lists such replicas on this node, in ascending order.
func (v *inventory) partitionState(partition int, incompleteHere []int) ownership.Place {
	state := v.machine.Place(partition)
	if _, found := slices.BinarySearch(incompleteHere, partition); found {
		state.Complete = false
	}
	for _, r := range v.replicas[partition] {
		if r != nil && v.outgoing[r.to] != nil && v.outgoing[r.to].lacks(partition) {
			state.Copied, state.WithoutZoneCopy = false, v.hasZone
		}
	}
	return state
}

// counts returns the state machine's counts of partitions, except that a replica that has lost buckets to eviction,
// here or on another node, does not count as complete.
func (v *inventory) counts() ownership.Counts {
	c, incompleteHere := v.machine.Counts(), v.buckets.Incomplete()
	incomplete := slices.Clone(incompleteHere)
	for _, box := range v.outgoing {
		incomplete = append(incomplete, box.incomplete...)
	}
	slices.Sort(incomplete)
	for _, i := range slices.Compact(incomplete) {
		counted, actual := v.machine.Place(i), v.partitionState(i, incompleteHere)
		if counted.Copied && !actual.Copied {
			c.Copied--
		}
		if actual.WithoutZoneCopy && !counted.WithoutZoneCopy {
			c.WithoutZoneCopy++
		}
		if counted.Complete && !actual.Complete {
			c.Copies--
		}
	}
	return c
}
