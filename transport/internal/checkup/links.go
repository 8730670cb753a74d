package checkup

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/report"
)

// onConnections reports connection problems between running nodes. Nodes that report the same warning are listed in one
// piece of advice.
func (found *Findings) onConnections(all []Report) {
	var warnings, overTCP []string
	from := map[string][]string{}
	namesSlowLink := map[string]bool{} // keyed by the text of the warning
	for _, t := range all {
		if t.BelowMinNodes { // onMinNodes warns that the node reaches too few members, so keep only its connection problems
			t.Warning = t.Unreached
		}
		if t.Warning != "" && t.NotReady == "" { // for an unready node, onNode reports the same problem
			if from[t.Warning] == nil {
				warnings = append(warnings, t.Warning)
			}
			from[t.Warning] = append(from[t.Warning], t.Node)
			namesSlowLink[t.Warning] = slices.ContainsFunc(t.BrokenLinks, func(l report.BrokenLink) bool { return l.Slow })
		}
		if t.OverTCP > 0 {
			overTCP = append(overTCP, t.Node)
		}
	}
	for _, w := range warnings {
		do := "Check firewalls, --join and --advertise: all nodes have to reach each other's gossip and peer ports."
		if namesSlowLink[w] {
			do = "Check the latency, packet loss and MTU between the two nodes, and keep the relay running until that is repaired."
		}
		found.add(Links, Fault, do, "%s: %s.", strings.Join(from[w], ", "), w)
	}
	if len(overTCP) > 0 {
		found.add(Links, Hint, "Allow both UDP and TCP on the gossip port.",
			"Gossip from %s gets responses only over TCP, which slows down failure detection.", strings.Join(overTCP, ", "))
	}
}

func (found *Findings) onSlowMembers(all []Report) {
	for _, m := range SlowMembers(all) {
		found.add(Links, Fault, "Check its CPU limit, its load and its network. If the fault is on its host, stop it: its keys then move to the other nodes.",
			"%s is slow: it keeps responding late to %s, and relaying through other nodes does not help. Its replicas deny exhausted keys, "+
				"and the failure policy decides for its other keys.", m.ID, strings.Join(m.SlowFor, ", "))
	}
}

// SlowMembers returns the members that at least one report names as slow. Those named by the most nodes come first,
// since a node whose own network is slow blames all others.
func SlowMembers(all []Report) (slow []report.SlowMember) {
	namedBy := map[string][]string{}
	for _, t := range all {
		for _, id := range t.SlowMembers {
			namedBy[id] = append(namedBy[id], t.Node)
		}
	}
	for id, nodes := range namedBy {
		slices.Sort(nodes)
		slow = append(slow, report.SlowMember{ID: id, SlowFor: nodes})
	}
	slices.SortFunc(slow, func(a, b report.SlowMember) int {
		return cmp.Or(cmp.Compare(len(b.SlowFor), len(a.SlowFor)), cmp.Compare(a.ID, b.ID))
	})
	return slow
}

// onDegradedChecks reports the rate limit checks of the last minute that were decided without their owner or Redis, and
// names the likely cause.
func (found *Findings) onDegradedChecks(all []Report, minNodes minNodesState, redis bool) {
	var degraded [recentSteps]int // the latest first
	for _, t := range all {
		series := t.Total.Degraded
		for age := range min(len(series), recentSteps) {
			degraded[age] += series[len(series)-1-age]
		}
	}
	checks, steps := 0, 0
	for _, n := range degraded {
		checks += n
		steps += min(n, 1)
	}
	cause, do := "their owner did not respond in time", "Check the nodes for CPU saturation, and the network between them."
	switch {
	case redis:
		cause, do = "Redis did not respond in time or refused writes", "The log names the cause. Check Redis, its memory, and the network between it and the nodes."
	case len(minNodes.below) > 0:
		cause, do = "nodes are below --min-nodes", "Restore the missing members."
	case minNodes.highest > 1:
		cause, do = cause+", or nodes were below --min-nodes", "No action is needed if nodes have just come back. Otherwise: "+do
	}
	switch {
	case steps > briefSteps:
		found.add(Degraded, Fault, do, "Checks keep being degraded: %d in the last minute. Replicas or the failure policy decided them because %s.", checks, cause)
	case steps > 0:
		found.add(Degraded, Hint, "None, unless it continues.",
			"Checks were briefly degraded: %d in the last minute. Replicas or the failure policy decided them because %s.", checks, cause)
	}
}
