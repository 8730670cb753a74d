package admin

import (
	"slices"
	"strings"
)

// A minimum is what the reports say about --min-nodes.
type minimum struct {
	lowest, highest int      // values of the flag; they differ while it is being changed
	below           []string // nodes that have stopped deciding
	stopped         bool     // no node that has reported is deciding, so no key fails over
}

func minimumOf(all []told) minimum {
	var m minimum
	var values []int
	for _, t := range all {
		if t.err == nil {
			values = append(values, t.MinNodes)
		}
		if t.BelowMinNodes {
			m.below = append(m.below, t.node)
		}
	}
	if len(values) > 0 {
		m.lowest = slices.Min(values)
		m.highest = slices.Max(values)
		m.stopped = len(m.below) == len(values)
	}
	slices.Sort(m.below)
	return m
}

// onMinimum says which nodes have stopped deciding, or that the next failure would stop them.
func (a *adviser) onMinimum(m minimum, living, dead int) {
	switch {
	case len(m.below) > 0:
		a.add(checkMinNodes, failure, "Restart the missing nodes, or repair the network between the nodes. Add nodes or lower --min-nodes only if the "+
			"missing ones are really stopped: otherwise both sides decide.",
			"Below --min-nodes %d: %s. These nodes reach too few members, so their partitions are paused and failure policies answer their "+
				"checks. on_failure: deny rejects them all, and allow acts as local.", m.highest, strings.Join(m.below, ", "))
	case m.lowest != m.highest:
		a.add(checkMinNodes, warning, "Finish the rolling restart, so that all nodes have the same --min-nodes.",
			"--min-nodes ranges from %d to %d, so limits may not hold during a network partition.", m.lowest, m.highest)
	case dead > 0 && living > 1 && living == m.highest:
		a.add(checkMinNodes, warning, "Do not stop a node until the dead ones are replaced.",
			"Only the %d nodes that --min-nodes requires are left. If another one fails, the others stop deciding.", living)
	}
}
