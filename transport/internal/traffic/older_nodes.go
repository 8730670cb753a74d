package traffic

import "slices"

// This file serves clusters with nodes of v0.4.0, which sample no refunds and count charges as takes.

// forOlderNode converts cells to what a node of v0.4.0 would have sampled.
func forOlderNode(all []cell) []cell {
	all = slices.DeleteFunc(all, func(c cell) bool { return c.Tag.operation() == refund })
	for i := range all {
		all[i].Tag = tagOf(take, all[i].Tag.rank())
	}
	return all
}

func olderNodeCaveat(node string) string {
	return "The version of " + node + " does not sample refunds. If it gets any, the figures are too high."
}
