//go:build long

package cluster

import (
	"maps"
	"testing"

	export "github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/admin"
)

// One cursor is continued while a node joins, after another is killed, and while a third leaves.
func TestUsageWhileNodesChange(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 4, Limits: exportLimits})
	nodes := c.Nodes()
	used := fixture.ChargeKeys(t, nodes[0], 2000, 900)
	all, pages := pagesOf(t, nodes[:2], func(pages int) {
		switch pages {
		case 1:
			added := c.Add()
			added.Start()
			wait.For(t, harness.Slow, "the first handover", func() bool {
				return nodes[0].Metric(`tokenring_handoff_buckets_total{direction="out"}`) > 0
			})
		case 4:
			c.WaitSettled(true)
			nodes[2].Kill()
		case 6:
			nodes[3].BeginLeaving()
		}
	})
	if fixture.ExpectUsage(t, all, used); pages < 8 {
		t.Errorf("the export has only %d pages", pages)
	}
}

// Each side of a network partition takes over partitions of which it has no replica. That is no loss once it has healed.
func TestUsageAfterANetworkPartition(t *testing.T) {
	harness.NeedHosts(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Hosts: true, Limits: exportLimits})
	c.WaitSettled(true)
	n := c.Nodes()[0]
	used := fixture.ChargeKeys(t, n, 200, 1)
	c.Split(n)
	var all admin.UsagePage
	wait.For(t, harness.Slow, "the isolated node to own all partitions", func() bool {
		return n.Metric(`tokenring_partitions{state="holding"}`) == ring.Partitions
	})
	all, _ = pagesOf(t, []*harness.Node{n}, func(int) {})
	expectGap(t, all, used, export.Isolated, n.ID)
	for _, other := range c.Nodes()[1:] {
		expectGap(t, all, used, export.Lost, other.ID)
	}
	c.Heal()
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "the merged usage", func() bool {
		all, _ = pagesOf(t, c.Nodes(), func(int) {})
		return all.Complete && maps.Equal(fixture.UsedByKey(t, all.Usage), used)
	})
}

func TestUsageBelowMinNodes(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Flags: []string{"--min-nodes", "2"}, Limits: exportLimits})
	n := c.Nodes()[0]
	used := fixture.ChargeKeys(t, n, 200, 1)
	c.Nodes()[1].Kill()
	fixture.AwaitBelowMinNodes(t, c, n)
	expectGap(t, fixture.ExportUsage(t, n, "api"), used, export.BelowMinNodes, n.ID)
}
