//go:build long

package cluster

import (
	"maps"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// newUneven returns four nodes in one zone, and a lone node in another.
func newUneven(t *testing.T, flags ...string) (c zonedCluster, lone *harness.Node) {
	c = newZoned(t, harness.Config{Flags: flags}, "large", "large", "large", "large", "small")
	return c, c.in("small")[0]
}

// unevenVictims returns a node of each zone, and all nodes with CHAOS=full.
func unevenVictims(c zonedCluster) []*harness.Node {
	if fixture.Chaos {
		return c.Nodes()
	}
	return c.Nodes()[3:]
}

// With 4+1 nodes, the lone node gets twice the average number of replicas and no more. The metric counts the partitions
// that are left over, and the log warns. With --max-keys as the manual sizes it, the kill of a node loses nothing.
func TestUnevenZones(t *testing.T) {
	c, lone := newUneven(t, "--max-keys", "2000")
	c.start(c.Nodes()...)
	u := usageOf(6000, "user:", nil)
	u.take(t, c.Nodes())
	atLone := 0
	for _, n := range c.Nodes() {
		fixture.WaitForLog(t, n, "check=zones", "4 in large, 1 in small")
		exposed := 0
		for _, p := range n.Ring() {
			switch {
			case p.Role != "holding":
			case c.zones[p.Heir] == c.zones[n.ID]:
				exposed++
			case p.Heir == lone.ID:
				atLone++
			}
		}
		if got := n.Metric(withoutZoneCopy); got != float64(exposed) || (exposed == 0) != (n == lone) {
			t.Errorf("%s counts %v partitions without a replica in another zone, and lists %d", n.ID, got, exposed)
		}
	}
	t.Logf("the lone node has %d replicas, and %v partitions have none in another zone", atLone, fixture.SumOf(c.Cluster, withoutZoneCopy))
	if average := ring.Partitions / 5; atLone < average*3/2 || atLone > 2*average {
		t.Errorf("the lone node has %d replicas, want 1.5 to 2 times the average of %d", atLone, average)
	}
	c.killEach(t, u, unevenVictims(c)...)
}

// With 4+1 nodes and a --max-memory that just suffices without zones, no node evicts anything, and the kill of a node
// loses nothing.
func TestUnevenZonesAtMaxMemory(t *testing.T) {
	// Buckets may take 8 MiB on each node. Without zones, the fullest node evicts from about 10,700 of these on.
	u := usageOf(10_500, strings.Repeat("k", 1000), nil)
	for _, way := range []struct {
		name          string
		before, after bool // whether the nodes have zones before and after they are filled
	}{{"filled with zones", true, true}, {"zones added when filled", false, true}, {"no zones", false, false}} {
		t.Run(way.name, func(t *testing.T) {
			if !way.before {
				onlyFull(t)
			}
			c, _ := newUneven(t, "--max-memory", "64MiB")
			zones := maps.Clone(c.zones)
			if !way.before {
				clear(c.zones)
			}
			c.start(c.Nodes()...)
			u.take(t, c.Nodes())
			c.wantNoEviction(t, "the fill")
			u.audit(t, c.Nodes(), "the fill")
			if way.after && !way.before {
				maps.Copy(c.zones, zones)
				for _, n := range c.Nodes() {
					n.Leave()
					c.start(n)
					c.wantNoEviction(t, "the restart of "+n.ID+" with a zone")
				}
			}
			for _, n := range unevenVictims(c) {
				c.killEach(t, u, n)
				c.wantNoEviction(t, "the kill and restart of "+n.ID)
			}
		})
	}
}

// wantNoEviction waits until all buckets have replicas, and wants no running node to have evicted usage.
func (c zonedCluster) wantNoEviction(t *testing.T, after string) {
	t.Helper()
	c.awaitReplicas(t)
	var kib []int
	for _, n := range fixture.Running(c.Cluster) {
		kib = append(kib, int(n.Metric("tokenring_bucket_bytes"))>>10)
		if evicted := n.Metric(`tokenring_evictions_total{kind="lossy"}`); evicted > 0 {
			t.Errorf("after %s, %s has evicted %v buckets with usage", after, n.ID, evicted)
		}
	}
	t.Logf("after %s, the buckets of the nodes take %v KiB", after, kib)
}
