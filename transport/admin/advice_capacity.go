package admin

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/report"
)

// onCapacity says which nodes are about to evict usage, or have evicted from their replicas.
func (a *adviser) onCapacity(all []told) {
	var full, evicting []string
	load := 0.0
	failoverLoad := 0.0
	incomplete := 0
	for _, t := range all {
		if report.LacksHeadroom(t.Load, t.FailoverLoad) {
			full = append(full, t.node)
			load = max(load, t.Load)
			failoverLoad = max(failoverLoad, t.FailoverLoad)
		}
		if t.Incomplete > 0 {
			evicting, incomplete = append(evicting, t.node), incomplete+t.Incomplete
		}
	}
	const raise = "Raise --max-keys or --max-memory, as the log suggests, or add nodes."
	switch nodes := strings.Join(full, ", "); {
	case failoverLoad > 0:
		a.add(checkCapacity, warning, raise, "No headroom: the cluster could not lose a node without evicting usage. "+
			"Up to %.0f%% of the capacity is used on %s, and a failover would need %.0f%%.", 100*load, nodes, 100*failoverLoad)
	case len(full) > 0:
		a.add(checkCapacity, warning, raise, "No headroom: %.0f%% of the capacity is used on %s. At 100%%, new keys evict usage.", 100*load, nodes)
	}
	if incomplete > 0 {
		a.add(checkCapacity, warning, "Raise --max-memory, or add nodes.", "%d replicas on %s have lost buckets to eviction, so a failover would lose usage.",
			incomplete, strings.Join(evicting, ", "))
	}
}

// limitsWithLosses lists the limits that have lost the most buckets with usage to eviction.
func limitsWithLosses(all []told) string { return listHighest(troublesByLimit(all, report.Lost)) }

// troublesByLimit adds up the troubles whose kind is a prefix and the name of a limit.
func troublesByLimit(all []told, prefix string) map[string]int {
	counts := map[string]int{}
	for _, t := range all {
		for kind, n := range t.Troubles {
			if name, ok := strings.CutPrefix(kind, prefix); ok {
				counts[name] += n
			}
		}
	}
	return counts
}

// listHighest lists the names with the highest counts.
func listHighest(counts map[string]int) string {
	const most = 5
	names := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
	if len(names) > most {
		names = append(names[:most], "and others")
	}
	return strings.Join(names, ", ")
}
