package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/transport/admin"
)

func newRing() *cobra.Command {
	var each bool
	c := newAdminCommand(&cobra.Command{
		Use:   "ring",
		Short: "Show partition ownership and replication",
		Long: `Show partition ownership and replication, as seen by one node. Keys are hashed
into partitions. Each partition has an owner, which decides its checks, and a
replica on another node.

The table lists how many partitions each node should own (ASSIGNED) and how many
it owns now (OWNED). The state of the queried node follows.

--partitions lists every partition. For one that the queried node owns, REPLICA
names the node that has the replica ("at") or is receiving it ("to"). For other
partitions, "here" means that the queried node has a replica. In JSON, ASSIGNED
is the field "owner", and OWNER is the field "holder".

ROLE is "holding" for the owner, "claiming" during a failover, and "frozen"
during a handover. After a stall it is "paused" until the node has confirmed
that it is still the owner. It is also "paused" below --min-nodes.

If nodes have zones, the table adds ZONE, and how many partitions of each node
have no replica in another zone (UNPROTECTED, or "?" if the node did not
respond). --partitions marks those of the queried node with "*". In JSON, these
are the fields "zones" and "without_zone_copy".`,
		Example: `  tokenring ring
  tokenring ring --partitions | less`,
		Args: noArguments,
	}, func(c *cobra.Command, p *adminPort, _ []string) error { return showRing(c, p, each) })
	c.Flags().BoolVar(&each, "partitions", false, "list every partition")
	return c
}

func showRing(c *cobra.Command, p *adminPort, each bool) error {
	ring, resp, err := p.Ring(c.Context())
	if err != nil {
		return err
	}
	if each || p.format == formatJSON {
		return show(c, p.format, resp.JSON, listPartitions(&ring))
	}
	unprotected, err := countUnprotected(c.Context(), p, &ring)
	if err != nil {
		return err
	}
	return show(c, p.format, resp.JSON, summarize(&ring, unprotected))
}

// countUnprotected returns by id how many partitions of a node have no replica in another zone. Only their owner knows
// that, so a node that has not reported is left out.
func countUnprotected(ctx context.Context, p *adminPort, r *admin.RingView) (map[string]int, error) {
	if len(r.Zones) == 0 || len(r.Partitions) == 0 {
		return nil, nil
	}
	overview, _, err := p.Overview(ctx)
	if err != nil {
		return nil, err
	}
	counts := map[string]int{}
	for _, n := range overview.Nodes {
		if n.Told {
			counts[n.ID] = n.WithoutZoneCopy
		}
	}
	counts[r.Node] = 0 // recount the queried node from r, since the cached overview may be seconds older
	for _, partition := range r.Partitions {
		if partition.WithoutZoneCopy {
			counts[r.Node]++
		}
	}
	return counts, nil
}

// listPartitions returns a table with a row for each partition.
func listPartitions(r *admin.RingView) string {
	const longestID = 13 // characters, so that a row fits a terminal
	t := newTable("PART", "ASSIGNED", "OWNER", "EPOCH", "ROLE", "REPLICA", "BUCKETS")
	for _, p := range r.Partitions {
		backup := "here"
		switch {
		case p.Copied:
			backup = "at " + short(p.Heir, longestID)
		case p.Heir != "":
			backup = "to " + short(p.Heir, longestID)
		case p.Copy == "partial":
			backup = "here, partial"
		case p.Copy == "none":
			backup = ""
		}
		t.row(p.Partition, short(p.Owner, longestID), short(p.Holder, longestID), int(p.Epoch), p.Role, backup, p.Buckets)
	}
	return markUnprotected(t.String(), r.Partitions)
}

// markUnprotected marks the rows of partitions without a replica in another zone. There is no room for a column.
func markUnprotected(table string, partitions []admin.Partition) string {
	lines, legend := strings.Split(table, "\n"), ""
	for i, p := range partitions {
		if p.WithoutZoneCopy {
			lines[1+i] += " *"
			legend = "\n* no replica in another zone\n"
		}
	}
	return strings.Join(lines, "\n") + legend
}

// summarize returns how many partitions each node owns, as seen by the queried node, and the state of that node.
func summarize(r *admin.RingView, unprotected map[string]int) string {
	state := r.Node + " is ready\n"
	if !r.Ready {
		state = fmt.Sprintf("%s is not ready: %s\n", r.Node, r.NotReady)
	}
	if r.BelowMinNodes {
		state += "  below --min-nodes: too few nodes are reachable, so failure policies decide\n"
	}
	if len(r.Partitions) == 0 {
		return state + "the backend is Redis, so no node owns a partition\n"
	}
	roles, copies := map[string]int{}, map[string]int{}
	placed, holds := map[string]int{}, map[string]int{} // numbers of partitions, by id of the node
	copied := 0
	heldBuckets := 0
	copyBuckets := 0
	for _, p := range r.Partitions {
		roles[p.Role]++
		placed[p.Owner]++
		holds[p.Holder]++
		if p.Role == "holding" || p.Role == "frozen" || p.Role == "paused" {
			heldBuckets += p.Buckets
		} else {
			copies[p.Copy]++
			copyBuckets += p.Buckets
		}
		if p.Copied {
			copied++
		}
	}
	return distribution(placed, holds, r.Zones, unprotected) + "\n" + state +
		fmt.Sprintf("  owns %d partitions with %d buckets, %d replicated\n", roles["holding"], heldBuckets, copied) +
		fmt.Sprintf("  replicas of %d partitions with %d buckets, and %d incomplete\n", copies["complete"], copyBuckets, copies["partial"]) +
		fmt.Sprintf("  claiming %d, frozen %d, paused %d\n", roles["claiming"], roles["frozen"], roles["paused"])
}

// distribution returns a table of how many partitions each node is assigned and owns now.
func distribution(placed, holds map[string]int, zones map[string]string, unprotected map[string]int) string {
	t := newTable("ID", "ASSIGNED", "OWNED")
	ids := maps.Clone(placed)
	maps.Copy(ids, holds)
	var zoneCells, counts []any
	add := func(name, id string) {
		t.row(name, placed[id], holds[id])
		var count any = "" // partitions without a replica in another zone; blank for a node without a zone
		if n, known := unprotected[id]; zones[id] != "" && known {
			count = n
		} else if zones[id] != "" {
			count = "?"
		}
		zoneCells, counts = append(zoneCells, zones[id]), append(counts, count)
	}
	for _, id := range slices.Sorted(maps.Keys(ids)) {
		if id != "" {
			add(id, id)
		}
	}
	if holds[""] > 0 {
		add("(no node)", "")
	}
	if len(zones) > 0 {
		t.addColumn("UNPROTECTED", counts)
		t.addColumn("ZONE", zoneCells)
	}
	return t.String()
}
