//go:build chaos

package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	export "github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A cluster is split into more than two sides. Each side spends tokens, and only some of the sides know which
// tokens were spent before. After healing each bucket lacks exactly the tokens that were taken from it, in
// whichever order the holders have met. It tries every way to split three to five nodes.
// In CI, the simulation has this scenario.
func TestSplitIntoManySides(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	ways := [][]int{
		{2, 1}, {1, 1, 1}, {3, 1}, {2, 2}, {2, 1, 1}, {1, 1, 1, 1},
		{4, 1}, {3, 2}, {3, 1, 1}, {2, 2, 1}, {2, 1, 1, 1}, {1, 1, 1, 1, 1},
	}
	for _, sides := range ways {
		t.Run(fmt.Sprint(sides), func(t *testing.T) {
			t.Parallel()
			count := 0
			for _, n := range sides {
				count += n
			}
			c := harness.Start(t, harness.Config{Nodes: count, Hosts: true, Limits: "limits: [{name: ten, rate: 0, burst: 20}]"})
			c.WaitSettled(true)
			nodes, from := c.Nodes(), sides[0]
			fixture.Spend(t, nodes, "key", 4, true)
			for _, n := range sides[1:] {
				c.Split(nodes[from : from+n]...)
				from += n
			}
			from, left := 0, int64(20-4)
			for i, n := range sides {
				tokensLeft(t, nodes[from:from+n], "key") // a check on its way to another side could take a token later
				fixture.Spend(t, nodes[from:from+n], "key", i+1, true)
				from, left = from+n, left-int64(i+1)
			}
			c.Heal()
			c.WaitSettled(true)
			if have := tokensLeft(t, nodes, "key"); have[left] != fixture.SplitKeys {
				t.Errorf("%d buckets, by the tokens that they have left: %v, want %d in each", fixture.SplitKeys, have, left)
			}
		})
	}
}

// Each killed node is started again at once, under its id.
// In CI, the simulation has this scenario.
func TestKillAndRestartUnderLoad(t *testing.T) {
	killing{rounds: 3}.run(t)
}

// Two of three nodes are killed at the same moment, among them the holder and the heir of some keys. The
// buckets of these keys are lost, so each key gets at most one more burst. Callers of the third node see no
// error.
// In CI, the simulation has this scenario.
func TestHolderAndHeirDie(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: loadLimits})
	c.WaitSettled(true)
	var g generations
	l := fixture.StartLoad(t, fixture.LoadClients, c.Nodes(), g.check)
	l.Await(t, 4000)
	survivor := c.Nodes()[0]
	l.Ask(survivor)
	begin := time.Now()
	for _, n := range c.Nodes()[1:] {
		n.Kill()
	}
	wait.For(t, harness.Slow, "the third node to hold all partitions", func() bool { return len(survivor.Active()) == 1 && survivor.Ready() })
	took := time.Since(begin)
	l.Await(t, 4000)
	allowed, degraded, beyond := map[string]int{}, 0, 0
	for _, s := range l.End() {
		switch {
		case s.Err != nil && s.Asked == survivor.ID:
			t.Errorf("a caller of %s got %v", s.Asked, s.Err)
		case s.Err != nil: // a dead node was asked
		case s.Answer.Degraded:
			degraded++
		case s.Answer.Allowed:
			allowed[s.Key]++
		}
	}
	for key, n := range allowed {
		if n > 2*fixture.TwentyBurst {
			t.Errorf("%s gave %d, want at most two bursts of %d", key, n, fixture.TwentyBurst)
		}
		beyond += max(0, n-fixture.TwentyBurst)
	}
	t.Logf("%d buckets gave %d beyond their limits; all partitions are held again after %v; %d answers degraded",
		len(allowed), beyond, took.Round(time.Millisecond), degraded)
}

// The first node stops waiting for the others, and takes their partitions over without their buckets.
func TestUsageAfterASlowRestart(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Flags: []string{"--snapshot", "1s"}, Limits: exportLimits})
	first := c.Nodes()[0]
	used := fixture.ChargeKeys(t, first, 2000, 1)
	awaitSnapshots(t, c.Nodes())
	for _, n := range c.Nodes() {
		n.Stop()
	}
	for _, n := range c.Nodes() {
		n.Kill()
	}
	first.Restart()
	c.WaitSettled(false)
	all := fixture.ExportUsage(t, first, "api")
	for _, n := range c.Nodes()[1:] {
		expectGap(t, all, used, export.Lost, n.ID)
		n.Restart()
	}
	c.WaitSettled(false)
	fixture.ExpectUsage(t, fixture.ExportUsage(t, first, "api"), used)
}

// When all nodes start again from their snapshots, the replicas go to other zones again. After one zone is lost, the
// other two protect each other.
func TestZonesAfterAFullRestart(t *testing.T) {
	c := newZoned(t, harness.Config{Data: true, Flags: []string{"--snapshot", "1s"}}, "a", "a", "b", "b", "c", "c")
	c.start(c.Nodes()...)
	u := usageOf(100_000, "user:", nil)
	u.take(t, c.Nodes())
	leaveAll(t, &fixture.Load{}, c.Nodes())
	c.start(c.Nodes()...)
	u.audit(t, c.Nodes(), "SIGTERM and a restart of all nodes")

	awaitSnapshots(t, c.Nodes())
	killTogether(t, c.Nodes())
	c.start(c.Nodes()...)
	u.audit(t, c.Nodes(), "SIGKILL and a restart of all nodes")

	for _, zone := range []string{"a", "b"} {
		c.awaitZoneCopies(t)
		killTogether(t, c.in(zone))
		c.WaitSettled(true)
		u.audit(t, fixture.Running(c.Cluster), "the kill of zone "+zone)
	}
	c.start(slices.Concat(c.in("a"), c.in("b"))...)
	u.audit(t, c.Nodes(), "the return of both zones with their snapshots")
}

// A node of a release without zones runs beside four nodes in two zones. Those warn of it, and still keep their replicas
// in the other zone. The kill of any one node loses nothing, and after its upgrade neither does that of a zone.
func TestZonesBesideAnOldNode(t *testing.T) {
	c := newZoned(t, harness.Config{}, "a", "a", "b", "b", "")
	old := c.in("")[0]
	old.Program = harness.Released(t, "e8f5857")
	c.start(c.Nodes()...)
	u := usageOf(30_000, "user:", nil)
	u.take(t, c.Nodes())
	fixture.WaitForLog(t, c.Nodes()[0], "Nodes without a zone", "check=zones")
	for _, n := range c.Nodes()[:4] {
		if exposed := n.Metric(withoutZoneCopy); exposed > 0 {
			t.Errorf("%s has %v partitions without a replica in another zone", n.ID, exposed)
		}
	}
	c.killEach(t, u, c.Nodes()...)

	old.Leave()
	old.Program, c.zones[old.ID] = "", "a"
	c.start(old)
	c.awaitZoneCopies(t)
	killTogether(t, c.in("a"))
	c.WaitSettled(true)
	u.audit(t, fixture.Running(c.Cluster), "the upgrade and the kill of zone a")
}
