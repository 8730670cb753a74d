package checkup

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/ownership"
)

// OfMinNodes reports a --min-nodes that is not a majority of the live nodes.
func OfMinNodes(minNodes, nodes int) (found Findings) {
	if minNodes > 0 && 2*minNodes <= nodes {
		found.add(MinNodes, Fault, fmt.Sprintf("Restart the nodes with --min-nodes %d, or finish shrinking the cluster.", nodes/2+1),
			"--min-nodes %d is not above half of the %d nodes, so both sides of a network partition can allow the full limits.", minNodes, nodes)
	}
	return found
}

// OfZones reports zone layouts that are unsafe or uneven. zoneOf has the zone of each live node, by id. noReplicas says
// that a node with a zone has --replicas 0.
func OfZones(zoneOf map[string]string, noReplicas bool) (found Findings) {
	zones, without := ownership.Zones{}, []string{}
	for _, id := range slices.Sorted(maps.Keys(zoneOf)) {
		zones[zoneOf[id]]++
		if zoneOf[id] == "" {
			without = append(without, id)
		}
	}
	var sizes []string
	names := slices.Sorted(maps.Keys(zones))
	for _, zone := range names {
		sizes = append(sizes, fmt.Sprintf("%d in %s", zones[zone], zone))
	}
	switch list := strings.Join(sizes, ", "); {
	case len(zoneOf) < 2 || len(without) == len(zoneOf):
	case noReplicas:
		found.add(Zones, Fault, "Remove --replicas 0, or --zone.", "--zone has no effect with --replicas 0, because there are no replicas to place in another zone.")
	case len(without) > 0:
		found.add(Zones, Fault, "Set --zone on every node. Nodes of an older release need an upgrade first.",
			"Nodes without a zone: %s. The loss of a zone can reset their buckets, and they do not count as another zone for the other nodes.",
			strings.Join(without, ", "))
	case zones.Ambiguous():
		found.add(Zones, Fault, "Spell each zone in one way.", "Zones differ only in case (%s), so a replica can be in the zone of its owner.", list)
	case len(zones) == 1:
		found.add(Zones, Fault, "Start nodes in another zone.", "All running nodes are in zone %s, so the loss of that zone resets all buckets.", names[0])
	case zones.Uneven():
		found.add(Zones, Fault, "Run the same number of nodes in each zone.",
			"Zones are uneven (%s), so the nodes of small zones keep more replicas and need more memory.", list)
	}
	return found
}
