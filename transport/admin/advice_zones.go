package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
)

// onLostZones names the zones whose nodes are all dead.
func (a *adviser) onLostZones(nodes []NodeFigures) {
	living, dead := livingZones(nodes), map[string][]string{}
	for _, n := range nodes {
		if n.Zone != "" && living[n.Zone] == 0 {
			dead[n.Zone] = append(dead[n.Zone], n.ID)
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(dead)) {
		a.add(checkZones, warning, "Check the zone and the network to it. Start replacements in other zones only if its nodes are really stopped.",
			"Zone %s is down or cut off: all its nodes are dead (%s).", zone, strings.Join(dead[zone], ", "))
	}
}

// onZones says why the loss of a zone would reset buckets.
func (a *adviser) onZones(all []told, nodes []NodeFigures) {
	zones := livingZones(nodes)
	var with, without []string
	remedy := "Add nodes to the smallest zone, or raise --max-memory there."
	for _, n := range nodes {
		switch {
		case n.State == members.Dead.String():
		case n.Zone == "":
			without = append(without, n.ID)
		default:
			with = append(with, n.ID)
		}
	}
	switch {
	case len(with) == 0 || len(with)+len(without) == 1:
		return
	case slices.ContainsFunc(all, func(t told) bool { return t.NoReplicas && slices.Contains(with, t.node) }):
		a.add(checkZones, warning, "Remove --replicas 0, or --zone.", "--zone protects no bucket with --replicas 0.")
		return
	case len(without) > 0:
		remedy = "Set --zone on every node."
		a.add(checkZones, warning, remedy+" Nodes of an older release need an upgrade first.",
			"Nodes without a zone: %s. The loss of a zone can reset their buckets, and they do not count as another zone for the other nodes.",
			strings.Join(without, ", "))
	case len(zones) == 1:
		a.add(checkZones, warning, "Start nodes in another zone.", "All running nodes are in zone %s, so the loss of that zone resets all buckets.",
			slices.Collect(maps.Keys(zones))[0])
		return // so no partition can have a replica in another zone
	case zones.Uneven():
		a.add(checkZones, warning, "Run the same number of nodes in each zone.",
			"Zones are uneven (%s), so the nodes of small zones keep more replicas and need more memory.", listZones(zones))
	}
	a.onZoneCopies(all, remedy, slices.ContainsFunc(nodes, func(n NodeFigures) bool {
		return n.State != members.Active.String() && n.State != members.Dead.String()
	}))
}

// onZoneCopies counts the partitions without a replica in another zone. That passes by itself while the membership is
// changing, or if their replicas are still being filled.
func (a *adviser) onZoneCopies(all []told, remedy string, changing bool) {
	count := 0
	lasts := false
	owners := []string{}
	for _, t := range all {
		if t.WithoutZoneCopy > 0 && !t.BelowMinNodes {
			count, owners = count+t.WithoutZoneCopy, append(owners, t.node)
			lasts = lasts || t.WithoutZoneCopy > t.Partitions-t.Copied
		}
	}
	if count == 0 {
		return
	}
	level, do := atEase, "Wait for replication to finish before you stop a zone."
	if lasts && !changing {
		level, do = warning, remedy
	}
	slices.Sort(owners)
	a.add(checkReplication, level, do, "Partitions without a replica in another zone: %d, on %s. The loss of the owner's zone would reset their buckets.",
		count, strings.Join(owners, ", "))
}

// livingZones counts the nodes that are not dead.
func livingZones(nodes []NodeFigures) ownership.Zones {
	zones := ownership.Zones{}
	for _, n := range nodes {
		if n.State != members.Dead.String() {
			zones[n.Zone]++
		}
	}
	return zones
}

func listZones(zones ownership.Zones) string {
	var list []string
	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		list = append(list, fmt.Sprintf("%d in %s", zones[zone], zone))
	}
	return strings.Join(list, ", ")
}
