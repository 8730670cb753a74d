package checkup

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/members"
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

// A minNodesState summarizes what the reports say about --min-nodes. A node that reaches fewer members than that stops
// deciding checks.
type minNodesState struct {
	lowest, highest int      // the range of --min-nodes over all nodes; they differ while a rolling restart changes it
	below           []string // ids of the nodes that reach fewer members than --min-nodes
	stopped         bool     // every node that has reported reaches too few members, so none takes over a dead node's keys
}

func minNodesStateOf(all []Report) minNodesState {
	var m minNodesState
	var values []int
	for _, t := range all {
		if t.Err == nil {
			values = append(values, t.MinNodes)
		}
		if t.BelowMinNodes {
			m.below = append(m.below, t.Node)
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

// onMinNodes warns if nodes have stopped deciding because they reach fewer members than --min-nodes, if that flag
// differs between nodes, or if one more failure would stop the cluster.
func (found *Findings) onMinNodes(m minNodesState, live, dead int) {
	switch {
	case len(m.below) > 0:
		found.add(MinNodes, Halt, "Restart the missing nodes, or repair the network between the nodes. Add nodes or lower --min-nodes only if the "+
			"missing ones are really stopped: otherwise both sides of the network partition allow the full limits.",
			"Below --min-nodes %d: %s. These nodes reach too few members, so failure policies decide their checks: "+
				"on_failure: deny rejects them all, and allow enforces a per-node share of the limit.", m.highest, strings.Join(m.below, ", "))
	case m.lowest != m.highest:
		found.add(MinNodes, Fault, "Finish the rolling restart, so that all nodes have the same --min-nodes.",
			"--min-nodes ranges from %d to %d, so limits may not hold during a network partition.", m.lowest, m.highest)
	case dead > 0 && live > 1 && live == m.highest:
		found.add(MinNodes, Fault, "Do not stop a node until the dead ones are replaced.",
			"Only the %d nodes that --min-nodes requires are left. If another one fails, the others stop deciding.", live)
	default:
		found.addAll(OfMinNodes(m.lowest, live))
	}
}

// onLostZones names the zones whose nodes are all dead.
func (found *Findings) onLostZones(nodes []Member) {
	live := liveZones(nodes)
	dead := map[string][]string{}
	for _, n := range nodes {
		if n.Zone != "" && live[n.Zone] == 0 {
			dead[n.Zone] = append(dead[n.Zone], n.ID)
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(dead)) {
		found.add(Zones, Fault, "Check the zone and the network to it. Start replacements in other zones only if its nodes are really stopped.",
			"Zone %s is down or cut off: all its nodes are dead (%s).", zone, strings.Join(dead[zone], ", "))
	}
}

// onZones warns if the loss of an availability zone would reset buckets, or if the zones are unevenly filled.
func (found *Findings) onZones(all []Report, nodes []Member) {
	zones, zoneOf := liveZones(nodes), map[string]string{}
	for _, n := range nodes {
		if n.State != members.Dead.String() {
			zoneOf[n.ID] = n.Zone
		}
	}
	noReplicas := slices.ContainsFunc(all, func(t Report) bool { return t.NoReplicas && zoneOf[t.Node] != "" })
	found.addAll(OfZones(zoneOf, noReplicas))
	if noReplicas || len(zones) <= 1 { // no partition can have a replica in another zone
		return
	}
	remedy := "Add nodes to the smallest zone, or raise --max-memory there."
	if zones[""] > 0 {
		remedy = "Set --zone on every node."
	}
	found.onZoneReplicas(all, remedy, slices.ContainsFunc(nodes, func(n Member) bool {
		return n.State != members.Active.String() && n.State != members.Dead.String()
	}))
}

// onZoneReplicas reports partitions without a replica in another zone. The advice is only informational while members
// are joining or leaving, or while replicas are still being filled, since it then resolves by itself.
func (found *Findings) onZoneReplicas(all []Report, remedy string, changing bool) {
	count := 0
	persists := false
	owners := []string{}
	for _, t := range all {
		if t.WithoutZoneCopy > 0 && !t.BelowMinNodes {
			count += t.WithoutZoneCopy
			owners = append(owners, t.Node)
			persists = persists || t.WithoutZoneCopy > t.Partitions-t.Copied
		}
	}
	if count == 0 {
		return
	}
	level, do := Hint, "Wait for replication to finish before you stop a zone."
	if persists && !changing {
		level, do = Fault, remedy
	}
	slices.Sort(owners)
	found.add(Replication, level, do, "Partitions without a replica in another zone: %d, on %s. The loss of the owner's zone would reset their buckets.",
		count, strings.Join(owners, ", "))
}

// liveZones counts the live nodes in each zone.
func liveZones(nodes []Member) ownership.Zones {
	zones := ownership.Zones{}
	for _, n := range nodes {
		if n.State != members.Dead.String() {
			zones[n.Zone]++
		}
	}
	return zones
}
