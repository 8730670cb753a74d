//go:build long

package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A spender checks the buckets of limit ten under load. It takes tokens when a test calls spend, and else
// only looks at them.
type spender struct {
	step           int64        // tokens that spend takes
	granted, taken atomic.Int64 // checks that may take a token, and checks that have
}

func (s *spender) check(client, i int) harness.Check {
	if n := s.taken.Load(); n < s.granted.Load() && s.taken.CompareAndSwap(n, n+1) {
		return harness.Check{Limit: "ten", Key: fixture.ChurnKey(int(n))}
	}
	return harness.Check{Limit: "ten", Key: fixture.ChurnKey(client*41 + i), Cost: new(int64)}
}

// spend makes the load take as many tokens as a step has, and waits until they are taken.
func (s *spender) spend(t *testing.T) {
	t.Helper()
	s.granted.Add(s.step)
	wait.For(t, harness.Slow, "the checks of a step", func() bool { return s.taken.Load() == s.granted.Load() })
}

// report logs what the running nodes have counted of their handovers.
func report(t *testing.T, c *harness.Cluster) {
	t.Helper()
	for _, n := range fixture.Running(c) {
		frozen, times := n.Metric("tokenring_handoff_freeze_seconds_sum"), n.Metric("tokenring_handoff_freeze_seconds_count")
		t.Logf("%s: %v partitions frozen for %v in all, buckets received %v and handed over %v", n.ID, times,
			time.Duration(frozen*float64(time.Second)).Round(time.Microsecond),
			n.Metric(`tokenring_handoff_buckets_total{direction="in"}`), n.Metric(`tokenring_handoff_buckets_total{direction="out"}`))
	}
}

const upgradeLimits = fixture.ChurnLimits + `
  - name: edited
    rate: 0
    burst: 1
    overrides:
      - {key: vip, burst: 5}
`

// A cluster of each release is upgraded node by node under load, and then goes back the same way. Buckets
// that do not refill give exactly their burst, and no caller sees an error or a degraded answer. An edit that
// is made on either version holds on both.
func TestUpgrade(t *testing.T) {
	for _, commit := range released.Commits(t) {
		t.Run(commit, func(t *testing.T) { upgrade(t, harness.Released(t, commit)) })
	}
}

func upgrade(t *testing.T, before string) {
	flags := fixture.Secured(t, t.TempDir(), certs.New(t), "a")
	c := harness.New(t, harness.Config{Nodes: 3, Flags: flags, Limits: upgradeLimits})
	c.StartAllAs(before)
	r := startRolling(t, c)
	burst := 2
	edit(c.Nodes()[0], burst)
	for _, program := range []string{"", before} {
		r.restart(func(n *harness.Node) {
			n.Program = program
			n.Restart()
		}, func(n *harness.Node) {
			for _, author := range []*harness.Node{n, c.Nodes()[(slices.Index(c.Nodes(), n)+1)%3]} {
				isEdited(t, c, burst) // the node that was restarted has the edit, too
				burst++
				edit(author, burst)
				isEdited(t, c, burst)
			}
		})
	}
	r.end()
}

// Gossip keys and certificates are turned on in a running cluster, node by node, and off again. No caller
// sees an error. While all nodes require keys, a node without them stays outside.
func TestSecuredWithoutAStop(t *testing.T) {
	keys := fixture.Secured(t, t.TempDir(), certs.New(t), "a")[1:] // without --require-secure
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: upgradeLimits})
	r := startRolling(t, c)
	for _, flags := range [][]string{append(slices.Clone(keys), "--accept-plain"), keys, append(slices.Clone(keys), "--accept-plain"), nil} {
		r.restart(func(n *harness.Node) { n.Restart(flags...) }, func(*harness.Node) {})
		wait.For(t, harness.Slow, "the node to list which members have keys", func() bool {
			return strings.Count(c.Nodes()[0].Operate("GET", "/v1/members", ""), fmt.Sprintf(`"secured":%t`, flags != nil)) == 3
		})
		if slices.Equal(flags, keys) {
			stranger := harness.New(t, harness.Config{Nodes: 1, Flags: []string{"--join", c.Nodes()[0].Gossip, "--id", "stranger"}}).Nodes()[0]
			stranger.Start()
			wait.For(t, harness.Slow, "the stranger to be shut out", func() bool { return strings.Contains(stranger.Log(), fixture.ShutOut) })
			stranger.Kill()
		}
	}
	r.end()
}

// --zone and --min-nodes are turned on node by node under load, in an upgrade from a release that is then rolled
// back. With CHAOS=full, also in a cluster of this version. No caller sees an error or a degraded answer, and no token is lost.
func TestZoneAndMinNodesBesideAnOldNode(t *testing.T) {
	if fixture.Chaos {
		t.Run("this version", func(t *testing.T) { turnOnZoneAndMinNodes(t, "") })
	}
	for _, commit := range released.Commits(t) {
		t.Run(commit, func(t *testing.T) { turnOnZoneAndMinNodes(t, harness.Released(t, commit)) })
	}
}

func turnOnZoneAndMinNodes(t *testing.T, before string) {
	size := fixture.MinNodesSize(3)
	c := harness.New(t, harness.Config{Nodes: size, Limits: upgradeLimits})
	c.StartAllAs(before)
	r := startRolling(t, c)
	r.restart(func(n *harness.Node) {
		n.Program = ""
		n.Restart("--zone", fmt.Sprint("zone-", slices.Index(c.Nodes(), n)%3), "--min-nodes", fmt.Sprint(size/2+1))
	}, func(*harness.Node) {})
	fixture.AwaitBelowMinNodes(t, c)
	wait.For(t, harness.Slow, "a replica of each partition in another zone", func() bool {
		return fixture.SumOf(c, "tokenring_partitions_without_zone_copy") == 0
	})
	r.restart(func(n *harness.Node) {
		n.Program = before
		n.Restart()
	}, func(*harness.Node) {})
	r.end()
}

// rolling is a rolling restart under load. After each node it spends tokens of buckets that do not refill.
type rolling struct {
	t      *testing.T
	c      *harness.Cluster
	load   *fixture.Load
	tokens spender
}

// startRolling puts load on a running cluster.
func startRolling(t *testing.T, c *harness.Cluster) *rolling {
	c.WaitReady()
	c.WaitSettled(true)
	r := &rolling{t: t, c: c, tokens: spender{step: 1000}}
	r.load = fixture.StartLoad(t, fixture.LoadClients, c.Nodes(), r.tokens.check)
	return r
}

// restart lets each node leave, calls start to start it again, and calls after once it is back.
func (r *rolling) restart(start, after func(*harness.Node)) {
	r.t.Helper()
	for _, n := range r.c.Nodes() {
		r.load.Ask(slices.DeleteFunc(r.c.Nodes(), func(o *harness.Node) bool { return o == n })...)
		n.Leave()
		start(n)
		r.c.WaitReady()
		r.load.Ask(r.c.Nodes()...)
		r.tokens.spend(r.t)
		after(n)
	}
}

// end wants each bucket to have given exactly what it held, and no errors.
func (r *rolling) end() {
	r.t.Helper()
	spent := fixture.Spending(r.t, r.load.End())
	fixture.Drain(r.t, r.c, spent)
	report(r.t, r.c)
}

// edit changes a limit and an override of it by commands.
func edit(n *harness.Node, burst int) {
	n.Operate("PUT", "/v1/limits/edited", fmt.Sprintf(`{"rate":0,"burst":%d}`, burst))
	n.Operate("PUT", "/v1/limits/edited/overrides?key=vip", fmt.Sprintf(`{"rate":0,"burst":%d}`, 10*burst))
}

// isEdited wants all nodes to have the last edit, word for word, and to decide by it.
func isEdited(t *testing.T, c *harness.Cluster, burst int) {
	t.Helper()
	want := c.Nodes()[0].Operate("GET", "/v1/limits/edited", "")
	for _, n := range c.Nodes() {
		if got := n.Operate("GET", "/v1/limits/edited", ""); got != want {
			t.Errorf("%s has %s, and %s has %s", n.ID, got, c.Nodes()[0].ID, want)
		}
		for key, burst := range map[string]int64{"vip": int64(10 * burst), "somebody": int64(burst)} {
			a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "edited", Key: key, Cost: new(int64)})
			if err != nil || a.Degraded || a.Burst != burst {
				t.Errorf("%s answers %+v, %v for %s, want a burst of %d", n.ID, a, err, key, burst)
			}
		}
	}
}
