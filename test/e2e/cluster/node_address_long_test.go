//go:build long

package cluster

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// leftOut is the warning of a node that advertises a wrong address, once the others go on without it.
const leftOut = "the other nodes do not connect to this node at 10.77.0.99:7947: "

// Each node of a cluster tells the others an address at which they reach it, also where its host is in
// several networks.
func TestAddressThatOthersReach(t *testing.T) {
	harness.NeedHosts(t)
	for name, prepare := range map[string]func(*harness.Node){
		"no default route":              func(*harness.Node) {},
		"a default route to elsewhere":  func(n *harness.Node) { n.AddInterface("wan", "192.0.2.7/24", true) },
		"the same bridge on each host":  func(n *harness.Node) { n.AddInterface("docker0", "172.17.0.1/16", false) },
		"an interface that comes first": func(n *harness.Node) { n.AddInterface("a0", "10.1.2.3/8", false) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := onHosts(t, harness.Config{Nodes: 2, Limits: "limits: [{name: ten, rate: 0, burst: 10}]"})
			for _, n := range c.Nodes() {
				prepare(n)
				n.Start(everywhere...)
			}
			c.WaitReady()
			allowed := 0
			for i := range 30 {
				a, err := c.Nodes()[i%2].Check(fixture.InTime(t), harness.Check{Limit: "ten", Key: "k"})
				if err != nil || a.Degraded {
					t.Fatalf("check %d: %+v, %v", i, a, err)
				}
				if a.Allowed {
					allowed++
				}
			}
			if allowed != 10 {
				t.Errorf("two nodes allowed %d of 30, want 10", allowed)
			}
		})
	}
}

// A node with a wrong address finds no other node, goes on alone and meets the others later. The others share
// limits as if it were not there, and it says what is wrong.
func TestAloneBehindAWrongAddress(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := onHosts(t, harness.Config{Nodes: 3, Limits: "limits: [{name: ten, rate: 0, burst: 10}]"})
	good, bad := c.Nodes()[:2], c.Nodes()[2]
	bad.Start(append(slices.Clone(everywhere), "--advertise", "10.77.0.99")...)
	wait.For(t, harness.Slow, "the node to go on alone", bad.Ready)
	for _, n := range good {
		n.Start(everywhere...)
	}
	for _, n := range good {
		wait.For(t, harness.Slow, "the others to be ready, and to know what is wrong", func() bool {
			return n.Ready() && strings.Contains(string(readyz(t, n).Body), "node-3 advertises 10.77.0.99:")
		})
	}
	wait.For(t, harness.Slow, "the node to say what is wrong", func() bool {
		return strings.Contains(string(readyz(t, bad).Body), leftOut)
	})
	for i := range 20 {
		key := fmt.Sprint("key-", i)
		fixture.Spend(t, good, key, 10, true)
		fixture.Spend(t, good, key, 2, false)
	}
}

// A node with a wrong address joins, and all others stand still for a while. It takes them for dead and goes
// on alone. The others share limits afterwards as if it were not there.
func TestStandstillBesideAWrongAddress(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := onHosts(t, harness.Config{Nodes: 3, Limits: "limits: [{name: ten, rate: 0, burst: 10}]"})
	good, bad := c.Nodes()[:2], c.Nodes()[2]
	for _, n := range good {
		n.Start(everywhere...)
	}
	c.WaitReady()
	bad.Start(append(slices.Clone(everywhere), "--advertise", "10.77.0.99")...)
	wait.For(t, harness.Slow, "the node to meet the others", func() bool { return len(bad.Members()) == 3 })
	for _, n := range good {
		n.Stop()
	}
	wait.For(t, harness.Slow, "the node to go on alone", bad.Ready)
	for _, n := range good {
		n.Continue()
	}
	wait.For(t, harness.Slow, "the node to say what is wrong", func() bool {
		return strings.Contains(string(readyz(t, bad).Body), leftOut)
	})
	for _, n := range good {
		// It decides nothing until it knows that the node, which may have taken over, is out.
		wait.For(t, harness.Slow, "the others to decide again", func() bool {
			return strings.Contains(n.Log(), "this process stalled") && n.Metric(`tokenring_partitions{state="paused"}`) == 0
		})
	}
	for i := range 20 {
		key := fmt.Sprint("key-", i)
		fixture.Spend(t, good, key, 10, true)
		fixture.Spend(t, good, key, 2, false)
	}
	for _, n := range good {
		if metrics := n.Operate("GET", "/metrics", ""); strings.Contains(metrics, `tokenring_degraded_total{limit="ten"`) {
			t.Errorf("%s gave degraded answers", n.ID)
		}
	}
}

// A node that was given the address of its only seed as its own does not become ready, and says what is
// wrong.
func TestAddressOfTheSeed(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := onHosts(t, harness.Config{Nodes: 2})
	seed, copied := c.Nodes()[0], c.Nodes()[1]
	seed.Start(append(slices.Clone(everywhere), "--join", "")...)
	wait.For(t, harness.Slow, "the seed to be ready", seed.Ready)
	copied.Start(append(slices.Clone(everywhere), "--join", seed.Gossip, "--advertise", "10.77.0.1")...)
	wait.For(t, harness.Slow, "the other node to say what is wrong", func() bool {
		r := readyz(t, copied)
		if r.Status == 200 {
			t.Fatalf("a node with the address of its seed is ready: %s", r.Body)
		}
		return regexp.MustCompile(`node-1 [^;]* 10.77.0.1:7947: [^;]*--advertise`).Match(r.Body)
	})
}

// Nodes that start at once may not find each other at first, for example where DNS does not name a node
// before it is ready. Each gives at most one burst until they meet. Then what all have spent is added up.
func TestNodesThatStartApart(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := harness.New(t, harness.Config{Nodes: 3, Hosts: true, Limits: "limits: [{name: ten, rate: 0, burst: 10}]"})
	nodes := c.Nodes()
	c.Split(nodes[0])
	c.Split(nodes[1])
	for _, n := range nodes {
		n.Start()
	}
	for i, n := range nodes {
		wait.For(t, harness.Slow, "a node to go on alone", n.Ready)
		fixture.Spend(t, nodes[i:i+1], "some", i+1, true)
		fixture.Spend(t, nodes[i:i+1], "all", 10, true)
		fixture.Spend(t, nodes[i:i+1], "all", 1, false)
	}
	c.Heal()
	c.WaitSettled(true)
	fixture.Spend(t, nodes, "all", 1, false)
	fixture.Spend(t, nodes, "some", 4, true) // 10 less the 1, 2 and 3 that the nodes have taken apart
	fixture.Spend(t, nodes, "some", 1, false)
}

// The service starts before DHCP has configured the interface that leads to the seeds.
func TestAddressThatComesLate(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := onHosts(t, harness.Config{Nodes: 3})
	withBridge, named := c.Nodes()[1], c.Nodes()[2]
	withBridge.AddInterface("docker0", "172.17.0.1/16", false)
	for _, n := range c.Nodes() {
		n.SetAddress(false)
		if n == named {
			n.Start(append(everywhere, "--advertise", "localhost")...) // like a host name that /etc/hosts maps to loopback
		} else {
			n.Start(everywhere...)
		}
	}
	for _, n := range c.Nodes() {
		wait.For(t, harness.Slow, "the reason at /readyz", func() bool { return strings.Contains(string(readyz(t, n).Body), "no IP address yet") })
	}
	named.Leave()
	named.Start(append(everywhere, "--advertise", "localhost")...)
	for _, n := range c.Nodes() {
		n.SetAddress(true)
	}
	c.WaitReady()
}
