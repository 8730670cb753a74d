package checkup

import (
	"errors"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
)

// isReplaced reports whether a live member has the address of a dead one, as after a node was restarted with another
// id.
func isReplaced(dead *Member, nodes []Member) bool {
	return dead.Addr != "" && slices.ContainsFunc(nodes, func(n Member) bool {
		return n.Addr == dead.Addr && n.State != members.Dead.String()
	})
}

func (found *Findings) onDead(dead, live []string, minNodes minNodesState, redis bool) {
	const restart = "Restart or replace the dead nodes, which stay listed for an hour. If they are still running, "
	switch names := strings.Join(dead, ", "); {
	case len(dead) == 0:
	case redis:
		found.add(Dead, Fault, restart+"repair the network between the nodes.",
			"Dead nodes: %s. No usage was lost, because the buckets are in Redis.", names)
	case minNodes.stopped:
		found.add(Dead, Fault, restart+"this is a network partition, and their side may still be deciding: open the admin page of one of them.",
			"Dead nodes: %s. The remaining nodes are below --min-nodes, so they do not take over those keys.", names)
	default:
		harm := "each side grants the full limits"
		if len(dead) < minNodes.lowest {
			harm = "they are below --min-nodes, and failure policies decide their checks"
		}
		found.add(Dead, Fault, restart+"this is a network partition: repair it, because "+harm+" until then.",
			"Dead nodes: %s. Their keys have failed over to the remaining nodes.", names)
		if len(live) == 1 {
			found.add(Dead, Fault, "Start another node.", "Only %s is left, so its buckets have no replicas and it is a single point of failure.", live[0])
		}
	}
}

// onNode reports an unusual state of one node. A node that is starting, stopping or has only just stopped responding
// gets only informational advice (Hint).
func (found *Findings) onNode(n *Member, t *Report, minNodes minNodesState) {
	if errors.Is(t.Err, report.ErrTooOld) { // the node's release cannot send statistics, which onVersions reports as a pending upgrade
		t = &Report{Node: t.Node}
	}
	joinedAfterReports := t.Node == ""
	switch {
	case n.State == members.Leaving.String() && t.BelowMinNodes:
		found.add(Members, Hint, noAction, "%s is shutting down.", n.ID)
	case n.State == members.Leaving.String():
		found.add(Members, Hint, noAction, "%s is shutting down and handing its keys over to the other nodes.", n.ID)
	case t.Err != nil && n.SilentS < failureDetectionSeconds && minNodes.stopped:
		found.add(Members, Hint, "Wait a few seconds.", "%s is not responding.", n.ID)
	case t.Err != nil && n.SilentS < failureDetectionSeconds:
		found.add(Members, Hint, "Wait a few seconds.", "%s is not responding. If it has stopped, its keys will fail over to the other nodes.", n.ID)
	case t.Err != nil:
		found.add(Members, Fault, "Check its log, its load and the expiry of its certificate, and that all nodes can reach its peer port, "+n.Addr+".",
			"%s is a cluster member but does not respond to this node, so its statistics are missing here: %v.", n.ID, t.Err)
	case t.NotReady != "" && (t.Up >= startupSeconds || t.EnvoyRules != ""): // missing Envoy rules are a problem even during startup
		found.add(Members, Fault, "If this persists, check its log. Load balancers send it no traffic until it is ready.", "%s is not ready: %s.", n.ID, t.NotReady)
	case t.NotReady != "" || n.State == members.Joining.String() || joinedAfterReports:
		found.add(Members, Hint, noAction, "%s is starting and taking over its share of the keys.", n.ID)
	case n.State == Suspect:
		found.add(Members, Hint, "Wait a few seconds.", "%s responds, but this node is not connected to it yet.", n.ID)
	}
}

// onSize reports a cluster that has fewer members than --join has seeds, or fewer than three. A node that has shut down
// gracefully is not listed as dead, so only the number of seeds reveals that it is missing.
func (found *Findings) onSize(all Setups, live, listed int) {
	seeds := 0
	for _, s := range all {
		seeds = max(seeds, s.Reply.Seeds)
	}
	switch {
	case listed < seeds:
		found.add(Size, Fault, "Start the missing nodes, or remove their addresses from --join.",
			"--join names %d nodes, but the cluster has only %d.", seeds, listed)
	case live == 1:
		found.add(Size, Hint, "For production, run at least three nodes.", "There is only one node, so checks fail while it restarts.")
	case live == 2:
		found.add(Size, Hint, "For production, run at least three nodes.", "There are only two nodes, "+
			"so buckets have no replica while one of them restarts.")
	}
}

func (found *Findings) onVersions(all []Report) {
	var old, list []string
	versions := map[string][]string{}
	for _, t := range all {
		if t.Err == nil {
			versions[t.Version] = append(versions[t.Version], t.Node)
		} else if errors.Is(t.Err, report.ErrTooOld) {
			old = append(old, t.Node)
		}
	}
	if len(old) > 0 {
		found.add(Versions, Hint, finishUpgrade,
			"The version on %s is too old to report statistics, so this page omits the checks received there.", strings.Join(old, ", "))
	}
	if len(versions) > 1 {
		for version, nodes := range versions {
			list = append(list, version+" on "+strings.Join(nodes, ", "))
		}
		slices.Sort(list)
		found.add(Versions, Hint, finishUpgrade, "The nodes run different versions: %s.", strings.Join(list, "; "))
	}
}

// OfMissingShadowDenials describes nodes that do not report shadow denials.
func OfMissingShadowDenials(nodes []string) (found Findings) {
	if len(nodes) > 0 {
		found.add(Versions, Hint, finishUpgrade, "The version on %s is too old to report shadow denials, so this page omits those of the checks received there.",
			strings.Join(nodes, ", "))
	}
	return found
}
