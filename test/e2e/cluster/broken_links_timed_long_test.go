//go:build long

package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The targets of docs/guarantees.md for a broken link. test/simulation asserts them on its clock.
const (
	decidedAfterBreak    = 5 * time.Second
	replicatedAfterBreak = 15 * time.Second
	directAfterHealing   = 30 * time.Second
)

// A linkShape is a set of broken links that leaves a cluster connected, also without the victim.
type linkShape struct {
	name            string
	zones           []string
	minNodes        int
	reject, secured bool
	links           func(c *harness.Cluster, n []*harness.Node) []harness.Link
	victim          int
	simulated       bool // the simulation has such links, so only CHAOS=full tries them with processes
}

var linkShapes = []linkShape{
	{
		name: "one link, with mTLS", zones: []string{"a", "b", "c"}, minNodes: 2, secured: true, simulated: true,
		links: func(_ *harness.Cluster, n []*harness.Node) []harness.Link { return harness.Between(n[:1], n[1:2]) },
	},
	{
		name: "one direction, rejected", zones: make([]string, 4), reject: true, victim: 3,
		links: func(_ *harness.Cluster, n []*harness.Node) []harness.Link {
			return []harness.Link{{From: n[0], To: n[1], Ports: harness.BothPorts}}
		},
	},
	{
		name: "a pair of zones", zones: []string{"a", "a", "b", "b", "c", "c"}, minNodes: 4, victim: 4, simulated: true,
		links: func(_ *harness.Cluster, n []*harness.Node) []harness.Link { return harness.Between(n[:2], n[2:4]) },
	},
	{
		name: "a peer port", zones: make([]string, 4), victim: 1, simulated: true,
		links: func(c *harness.Cluster, n []*harness.Node) []harness.Link { return c.Into(n[0], harness.PeerPort) },
	},
	{
		name: "a gossip port", zones: make([]string, 3),
		links: func(c *harness.Cluster, n []*harness.Node) []harness.Link { return c.Into(n[0], harness.GossipPort) },
	},
	{
		name: "a chain, with mTLS", zones: make([]string, 4), minNodes: 3, secured: true, victim: 3,
		links: func(_ *harness.Cluster, n []*harness.Node) []harness.Link {
			return append(harness.Between(n[:1], n[2:]), harness.Between(n[1:2], n[3:])...)
		},
	},
}

// While links stay broken, each node gets a decision for each key, limits are exact, edits arrive, no partition moves, and
// a crash loses nothing that had the time to be replicated.
func TestBrokenLinks(t *testing.T) {
	harness.NeedHosts(t)
	for _, shape := range linkShapes {
		t.Run(shape.name, func(t *testing.T) {
			if shape.simulated {
				onlyFull(t)
			}
			config := harness.Config{Hosts: true, Flags: []string{"--min-nodes", fmt.Sprint(shape.minNodes)}}
			if shape.secured {
				config.Flags = append(config.Flags, fixture.Secured(t, t.TempDir(), certs.New(t), "a")...)
			}
			c := newZoned(t, config, shape.zones...)
			c.start(c.Nodes()...)
			before, claims := usageOf(300, "before-", nil), fixture.SumOf(c.Cluster, "tokenring_claims_total")
			before.take(t, c.Nodes())

			decided, replicated := breakLinks(t, c.Cluster, shape.reject, shape.links(c.Cluster, c.Nodes()))
			speed.Within(t, "a decision for each key", decided, decidedAfterBreak)
			speed.Within(t, "a replica of each partition", replicated, replicatedAfterBreak)
			wantExactEdit(t, c.Cluster, "twenty")
			if now := fixture.SumOf(c.Cluster, "tokenring_claims_total"); now != claims {
				t.Errorf("%v partitions were claimed", now-claims)
			}

			during := usageOf(300, "during-", nil)
			during.take(t, c.Nodes())
			c.awaitReplicas(t)
			victim, begin := c.Nodes()[shape.victim], time.Now()
			victim.Kill()
			c.WaitSettled(false)
			t.Logf("each partition has an owner %v after a crash", time.Since(begin).Round(time.Millisecond))
			append(before, during...).audit(t, fixture.Running(c.Cluster), "the crash")
			c.start(victim)
			append(before, during...).audit(t, c.Nodes(), "the restart")
		})
	}
}

// breakLinks breaks links, and returns after how long each node got decisions for all keys and each partition had a replica.
// It also waits until the nodes report exactly these links.
func breakLinks(t *testing.T, c *harness.Cluster, reject bool, links []harness.Link) (decided, replicated time.Duration) {
	t.Helper()
	begin := time.Now()
	c.Break(reject, links...)
	for _, n := range c.Nodes() {
		fixture.AwaitDecided(t, n, harness.Keys("quota", "any-", 0, 100, 0))
	}
	decided = time.Since(begin)
	awaitBrokenLinks(t, c, links)
	c.WaitSettled(true)
	replicated = time.Since(begin)
	t.Logf("decisions after %v, replicas after at most %v", decided.Round(time.Millisecond), replicated.Round(time.Millisecond))
	return decided, replicated
}

// awaitBrokenLinks waits until the nodes report exactly these links as broken and relayed.
func awaitBrokenLinks(t *testing.T, c *harness.Cluster, links []harness.Link) {
	t.Helper()
	for _, n := range fixture.Running(c) {
		var want, got []string
		for _, l := range links {
			for port, name := range map[harness.Ports]string{harness.PeerPort: " peer", harness.GossipPort: " gossip"} {
				if l.From == n && l.Ports&port != 0 {
					want = append(want, l.To.ID+name)
				}
			}
		}
		slices.Sort(want)
		if wait.Until(2*harness.Slow, func() bool { got = n.BrokenLinks(); return slices.Equal(got, want) }) != nil {
			t.Fatalf("%s reports the links %q, want %q", n.ID, got, want)
		}
	}
}

// wantExactEdit adds a limit of 20 through the last node. All nodes must know it when that returns, and allow 20 of 100.
func wantExactEdit(t *testing.T, c *harness.Cluster, limit string) {
	t.Helper()
	nodes := fixture.Running(c)
	nodes[len(nodes)-1].Operate("PUT", "/v1/limits/"+limit, `{"rate":0,"burst":20}`)
	allowed := 0
	for _, a := range askInShares(t, nodes, slices.Repeat([]harness.Check{{Limit: limit, Key: "k"}}, 100)) {
		if a.Degraded || a.Error != nil {
			t.Fatalf("%+v, %v, want a decision", a, a.Error)
		}
		if a.Allowed {
			allowed++
		}
	}
	if allowed != fixture.TwentyBurst {
		t.Errorf("%d of 100 checks were allowed, want %d", allowed, fixture.TwentyBurst)
	}
}

// Operators learn from any node which link is broken. A link that flaps is logged once and moves no partition. When it has
// healed, the connections return to it.
func TestLinkThatFlapsAndHeals(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := newZoned(t, harness.Config{Hosts: true}, "", "", "")
	c.start(c.Nodes()...)
	from, to, relay := c.Nodes()[0], c.Nodes()[1], c.Nodes()[2]
	links, owners := []harness.Link{{From: from, To: to, Ports: harness.PeerPort}, {From: to, To: from, Ports: harness.PeerPort}}, epochs(t, c.Cluster)
	breakLinks(t, c.Cluster, false, links)

	sentence := "the link from node-1 to the peer port of node-2 at " + to.Peer + " is broken: relayed through node-3"
	for _, shown := range []struct {
		text func() string
		want string
	}{
		{from.Log, "member=node-2 port=peer addr=" + to.Peer + " via=node-3"},
		{func() string { return string(readyz(t, from).Body) }, `"status":"ready","warning":"` + sentence},
		{func() string { return relay.Operate("GET", "/v1/overview", "") }, "node-1: " + sentence},
		{func() string { return to.Operate("GET", "/v1/members?links=all", "") }, `"from":"node-1","to":"node-2","port":"peer"`},
		{func() string { return from.Operate("GET", "/metrics", "") }, `tokenring_broken_links{peer="node-2",port="peer",relayed="true"} 1`},
		{func() string { return from.Operate("GET", "/metrics", "") }, "tokenring_members_unreached 1"},
	} {
		wait.For(t, harness.Slow, shown.want, func() bool { return strings.Contains(shown.text(), shown.want) })
	}

	const phase = 2 * time.Second
	for _, flip := range []func(){c.Heal, func() { c.Break(false, links...) }, c.Heal, func() { c.Break(true, links...) }} {
		flip()
		begin := time.Now()
		wait.For(t, harness.Slow, "a phase of flapping", func() bool {
			fixture.AwaitDecided(t, from, harness.Keys("quota", "any-", 0, 10, 0))
			return time.Since(begin) > phase
		})
	}
	c.Heal()
	begin := time.Now()
	awaitBrokenLinks(t, c.Cluster, nil)
	took := time.Since(begin)
	t.Logf("direct again %v after healing", took.Round(time.Millisecond))
	speed.Within(t, "the return to the link", took, directAfterHealing)
	c.WaitSettled(true)
	if !maps.Equal(epochs(t, c.Cluster), owners) {
		t.Error("partitions have moved")
	}
	for _, line := range []string{`level=WARN .* member=\S+ port=.* via=`, `level=INFO .* member=\S+ port=`} {
		if n := from.CountLogged(line); n != 1 {
			t.Errorf("%q is logged %d times, want once", line, n)
		}
	}
	if strings.Contains(from.Operate("GET", "/metrics", ""), "tokenring_broken_links{") || from.Metric("tokenring_members_unreached") != 0 {
		t.Error("the metrics still show a broken link")
	}
}

// In Redis mode only edits and reports travel between nodes.
func TestBrokenLinkInRedisMode(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	// The nodes' hosts do not reach a Redis on loopback, and an edit needs none.
	c := harness.Start(t, harness.Config{Nodes: 3, Hosts: true, Flags: fixture.RedisMode("redis://127.0.0.1:6379")})
	a, b := c.Nodes()[0], c.Nodes()[1]
	links := harness.Between(c.Nodes()[:1], c.Nodes()[1:2])
	c.Break(false, links...)
	awaitBrokenLinks(t, c, links)
	c.WaitReady()
	a.Operate("PUT", "/v1/limits/edited", `{"rate":0,"burst":20}`)
	b.Operate("GET", "/v1/limits/edited", "")
	if overview := a.Operate("GET", "/v1/overview", ""); strings.Contains(overview, `"missing"`) {
		t.Errorf("the overview lacks a node: %s", overview)
	}
}

// If only gossip still reaches a node, no relay can help. The others take over as in a network partition, and do not fail open.
func TestNodeThatOnlyGossipReaches(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := newZoned(t, harness.Config{Hosts: true, Flags: []string{"--min-nodes", "2"}}, "", "", "")
	c.start(c.Nodes()...)
	n, others, used := c.Nodes()[0], c.Nodes()[1:], usageOf(90, "", nil)
	used.take(t, c.Nodes())
	c.awaitReplicas(t)
	links := harness.Between(c.Nodes()[:1], others)
	for i := range links {
		links[i].Ports = harness.PeerPort
	}
	begin := time.Now()
	c.Break(false, links...)
	for _, other := range others {
		fixture.AwaitDecided(t, other, harness.Keys("quota", "any-", 0, 100, 0))
	}
	t.Logf("decisions after %v", time.Since(begin).Round(time.Millisecond))
	used.audit(t, others, "the failover")
	if n.Metric("tokenring_below_min_nodes") != 1 {
		t.Error("the node that is cut off still decides")
	}
	c.Heal()
	c.WaitSettled(true)
	used.audit(t, c.Nodes(), "healing")
}

// A node that joins while its peer port is blocked stays out, or a rolling update with that mistake would block all nodes.
// It keeps no other node from starting, although with mTLS they wait for the certificate of each member.
func TestNewcomerBehindABlockedPort(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := newZoned(t, harness.Config{Hosts: true, Flags: fixture.Secured(t, t.TempDir(), certs.New(t), "a")}, "", "", "")
	good, blocked := c.Nodes()[:2], c.Nodes()[2]
	c.start(good...)
	c.Break(false, c.Into(blocked, harness.PeerPort)...)
	blocked.Start()
	wait.For(t, harness.Slow, "the others to report the node", func() bool { return good[0].Metric("tokenring_members_unreached") == 1 })
	good[1].Leave()
	good[1].Start()
	wait.For(t, harness.Slow, "another node to join", good[1].Ready)
	usageOf(100, "", nil).take(t, good)
	if blocked.Ready() {
		t.Error("a node that no member has reached is ready")
	}
	c.Heal()
	c.WaitSettled(true)
}
