package usage

import "fmt"

// A Reason says why an export is incomplete.
type Reason string

// The reasons, as the admin API names them.
const (
	Unreachable   Reason = "unreachable"     // partitions or Redis shards could not be read
	BelowMinNodes Reason = "below_min_nodes" // a node reaches too few members, and has stopped deciding
	OldVersion    Reason = "old_version"     // an owner cannot report usage
	Evicted       Reason = "evicted"         // buckets with usage were evicted
	Lost          Reason = "lost"            // a node has failed with usage that no other copy has
	PeriodEnded   Reason = "period_ended"    // the pages are not all of the same period
	NotKept       Reason = "not_kept"        // keep_usage has passed or was set too late, or secret or colocate_with was edited
	Crash         Reason = "crash"           // a crash may have lost a node's last seconds of usage; the export still counts as complete
	Silent        Reason = "silent"          // a node is out of reach, and may still be deciding
	Full          Reason = "full"            // new keys were refused for lack of room
	Pending       Reason = "pending"         // usage is on its way to its owner
	Isolated      Reason = "isolated"        // the node that serves the export reaches no other, or at most half of the cluster
	EarlierPage   Reason = "earlier_page"    // this page lacks nothing, but an earlier one did
)

// Acceptable reports whether an operator can accept a gap with this reason as a loss. With other reasons, the usage can
// still arrive.
func (r Reason) Acceptable() bool {
	return r == Silent || r == Lost || r == Full || r == Evicted || r == NotKept
}

// A Gap is something that an export lacks.
type Gap struct {
	Reason     Reason `json:"reason"`
	Node       string `json:"node,omitempty"`       // id of the node concerned
	Partitions int    `json:"partitions,omitempty"` // how many partitions of this page are affected
	Message    string `json:"message"`
}

// AddGap adds g to a list of gaps. If the list has a gap with the same reason and node, it only adds up their partitions.
func AddGap(all []Gap, g Gap) []Gap {
	for i := range all {
		if all[i].Reason == g.Reason && all[i].Node == g.Node {
			all[i].Partitions += g.Partitions
			return all
		}
	}
	return append(all, g)
}

func nodeGap(r Reason, node, what string) Gap {
	return Gap{Reason: r, Node: node, Message: fmt.Sprintf("node %s %s", node, what)}
}

func belowMinNodes(node string) Gap {
	return nodeGap(BelowMinNodes, node, "reaches fewer members than --min-nodes")
}

func periodEnded() Gap {
	return Gap{Reason: PeriodEnded, Message: "a period ended or expired during the export, so keys may be missing or have another period: export again"}
}

func notKept() Gap {
	return Gap{Reason: NotKept, Message: "the previous period is no longer kept, since keep_usage has passed: use an earlier export"}
}

func hidden() Gap {
	return Gap{Reason: NotKept, Message: "usage from before the limit became secret is left out, since its keys are credentials"}
}

func moved() Gap {
	return Gap{Reason: NotKept, Message: "usage from before an edit of colocate_with is left out, since the limit's buckets have moved"}
}

// isStray reports whether a gap is for buckets that checks no longer reach, since secret or colocate_with was edited.
func isStray(g Gap) bool { return g == hidden() || g == moved() }
