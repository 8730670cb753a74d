//go:build long

package cluster

import (
	"testing"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A node that is cut off takes itself for the last one, and has nobody to hand over to. With --data, its next start adds the
// usage.
func TestExitOfANodeThatIsCutOff(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := newZoned(t, harness.Config{Hosts: true, Data: true}, "", "", "")
	c.start(c.Nodes()...)
	n, used := c.Nodes()[2], usageOf(90, "", nil)
	c.Split(n)
	fixture.AwaitDecided(t, n, harness.Keys("quota", "any-", 0, 100, 0))
	used.take(t, c.Nodes()[2:])
	wantFailedExit(t, n, "buckets, since it cannot reach node-1, node-2")
	c.Heal()
	c.start(n)
	wait.For(t, harness.Slow, "the usage to be merged", func() bool { return fixture.SumOf(c.Cluster, "tokenring_keys") >= float64(len(used)) })
	used.audit(t, c.Nodes(), "the next start")
}

// A firewall that rejects looks like a crash of the other nodes, but they may be running without this node's usage.
func TestExitBehindAFirewallThatRejects(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	for data, advice := range map[bool]string{false: "Usage that was not replicated is lost", true: "Start it again with the same --data"} {
		c := newZoned(t, harness.Config{Hosts: true, Data: data}, "", "", "")
		c.start(c.Nodes()...)
		n := c.Nodes()[2]
		c.Reject(n)
		fixture.AwaitDecided(t, n, harness.Keys("quota", "any-", 0, 100, 0))
		usageOf(90, "", nil).take(t, c.Nodes()[2:])
		wantFailedExit(t, n, "it cannot reach node-1, node-2. "+advice)
	}
}

// The nodes that remain after the loss of a host are the cluster, so they can stop without an error.
func TestExitOfAllAfterTheLossOfAHost(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := newZoned(t, harness.Config{Hosts: true, Data: true}, "", "", "")
	c.start(c.Nodes()...)
	usageOf(90, "", nil).take(t, c.Nodes())
	c.Split(c.Nodes()[0])
	c.Nodes()[0].Kill()
	c.WaitSettled(true)
	for _, n := range fixture.Running(c.Cluster) {
		n.Leave()
	}
}

// A handover that times out is a failure.
func TestExitWithoutAHandover(t *testing.T) {
	t.Parallel()
	c := newZoned(t, harness.Config{Relayed: true}, "", "")
	c.start(c.Nodes()...)
	usageOf(90, "", nil).take(t, c.Nodes())
	c.Nodes()[1].Relay.SetHook(func(_ string, n *peerv1.Note) harness.Fate {
		if n.GetHandover() != nil {
			return harness.Break
		}
		return harness.Pass
	})
	wantFailedExit(t, c.Nodes()[0], "buckets, since the other nodes did not take them in time")
}

func TestExitWithOwedCharges(t *testing.T) {
	t.Parallel()
	n := alone(t, "--backend", "redis", "--redis-url", "redis://"+harness.FreeAddr(t), "--limits", fixture.LimitsFile(t, zoneLimits))
	if a := fixture.MustCheck(t, n, harness.Check{Limit: "quota", Key: "k", Charge: true}, 1); !a.Degraded {
		t.Fatalf("%+v, want a degraded answer without Redis", a)
	}
	wantFailedExit(t, n, "1 pending charges, refunds or releases are dropped")
}
