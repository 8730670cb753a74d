package members

import (
	"fmt"

	"github.com/tokenring/tokenring/internal/protocol"
)

// Nodes that differ in Config.BySlot would keep two buckets for a key, so they refuse each other, and a joining one ends. But a
// node without seeds, or one that has reached none, has begun a cluster by the time its real one finds it. The two would go on
// apart, and both be ready. So the nodes of the younger cluster end too.

// otherPlacement explains why a node is refused that differs in BySlot.
func (m meta) otherPlacement(other meta) string {
	if other.MaxProtocol < protocol.SlotPlacement {
		return "its release is too old for --resp-placement slot: upgrade all nodes first"
	}
	name := map[bool]string{false: "hash", true: "slot"}
	return fmt.Sprintf("its --resp-placement is %s, this node's is %s, so a key would have two buckets: expected the same on all nodes. "+
		"To change it, stop all nodes before you start the first with the new value", name[other.BySlot], name[m.BySlot])
}

// leastProtocol returns the version that other nodes need even without any limits. Older nodes do not know BySlot, and refuse
// this node for its version.
func (m meta) leastProtocol() int {
	if m.BySlot {
		return protocol.SlotPlacement
	}
	return MinProtocol
}

// outranks reports whether this node has to end for one with another placement. Both sides compare the same start times, so
// their clocks need not agree. The caller holds the lock.
func (r *record) outranks(other meta) bool {
	if other.State != Active && !other.Guest {
		return false
	}
	if other.Started == 0 { // its age is unknown, and it must not end a whole cluster
		return len(r.others) == 0 && r.firstExchange.IsZero()
	}
	oldest := r.self.Started
	for _, e := range r.others {
		if e.State != Dead && !e.isGone() {
			oldest = min(oldest, e.started)
		}
	}
	return other.Started < oldest || other.Started == oldest && r.self.BySlot
}

// outrankedBy returns why this node has to end although it may be active, or nil.
func (r *record) outrankedBy() *RefusedError {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.outranked
}
