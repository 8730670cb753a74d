package cluster

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
)

// everywhere are flags that make a node listen on all addresses of its host, as it does by default. The node
// then has to find out at which of them the others reach it.
var everywhere = []string{"--gossip", ":7946", "--peer", ":7947"}

// onHosts returns a cluster whose nodes have hosts of their own and the ports of everywhere. They do not run
// yet.
func onHosts(t *testing.T, c harness.Config) *harness.Cluster {
	c.Hosts = true
	cluster := harness.New(t, c)
	for _, n := range cluster.Nodes() {
		host, _, _ := net.SplitHostPort(n.Gossip)
		n.Gossip, n.Peer = host+":7946", host+":7947"
	}
	return cluster
}

// readyz returns the answer of a node to a load balancer's readiness check, or an empty one if the node does
// not listen yet.
func readyz(t *testing.T, n *harness.Node) harness.Reply {
	t.Helper()
	r, err := harness.Do(inTime(t), "GET", "http://"+n.HTTP+"/readyz", nil, nil)
	if err != nil {
		return harness.Reply{}
	}
	return r
}

// Each node of a cluster tells the others an address at which they reach it, also where its host is in
// several networks.
func TestAddressThatOthersReach(t *testing.T) {
	long.Only(t)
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
				a, err := c.Nodes()[i%2].Check(inTime(t), harness.Check{Limit: "ten", Key: "k"})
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

// Two nodes advertise addresses at which they do not reach each other. If they were ready, each would give
// out the whole limit. So they are not ready, and say why.
func TestAddressThatNobodyReaches(t *testing.T) {
	harness.NeedHosts(t)
	for name, c := range map[string]struct {
		advertise [2]string
		want      string
	}{
		"each host has this address": {[2]string{"172.17.0.1", "172.17.0.1"}, "as this node does: start both with --advertise"},
		"no host has it":             {[2]string{"10.77.0.98", "10.77.0.99"}, "where nothing responds: open this port to the other nodes, or start node-"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := onHosts(t, harness.Config{Nodes: 2})
			for i, n := range cluster.Nodes() {
				n.AddInterface("docker0", "172.17.0.1/16", false)
				n.Start(append(slices.Clone(everywhere), "--advertise", c.advertise[i])...)
			}
			for _, n := range cluster.Nodes() {
				wait.For(t, harness.Slow, "a node to say what is wrong with its address", func() bool {
					r := readyz(t, n)
					if r.Status == 200 {
						t.Fatalf("%s is ready beside another node that it does not reach", n.ID)
					}
					return strings.Contains(string(r.Body), c.want) && strings.Contains(n.Log(), c.want)
				})
			}
		})
	}
}

// A node with a wrong address joins a running cluster. The cluster goes on and warns of this node.
func TestNewcomerThatNobodyReaches(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := onHosts(t, harness.Config{Nodes: 3})
	good, bad := c.Nodes()[:2], c.Nodes()[2]
	for _, n := range good {
		n.Start(everywhere...)
	}
	c.WaitReady()
	bad.Start(append(slices.Clone(everywhere), "--advertise", "10.77.0.99")...)
	for _, n := range good {
		wait.For(t, harness.Slow, "a ready node to warn", func() bool {
			r := readyz(t, n)
			if r.Status != 200 {
				t.Fatalf("%s has stopped being ready: %s", n.ID, r.Body)
			}
			return strings.Contains(string(r.Body), `"warning":"node-3 advertises 10.77.0.99:`) && n.Metric("tokenring_members_unreached") == 1
		})
	}
	if bad.Ready() {
		t.Error("the node that nobody reaches is ready")
	}
}

// All nodes are started at once, and one of them has a wrong address. The others do not wait for it.
func TestStartBesideANodeThatNobodyReaches(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := onHosts(t, harness.Config{Nodes: 3})
	good, bad := c.Nodes()[:2], c.Nodes()[2]
	bad.Start(append(slices.Clone(everywhere), "--advertise", "10.77.0.99")...)
	for _, n := range good {
		n.Start(everywhere...)
	}
	for _, n := range good {
		wait.For(t, harness.Slow, "a node with a good address to be ready", n.Ready)
	}
	wait.For(t, harness.Slow, "the other node to say what is wrong", func() bool {
		r := readyz(t, bad)
		if r.Status == 200 {
			t.Fatal("the node that nobody reaches is ready")
		}
		return strings.Contains(string(r.Body), "cannot connect to this node at 10.77.0.99:7947: open this port to the other nodes, or set --advertise")
	})
}

// A node with a wrong address finds no other node, goes on alone and meets the others later. The others share
// limits as if it were not there, and it says what is wrong.
func TestAloneBehindAWrongAddress(t *testing.T) {
	long.Only(t)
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
		return strings.Contains(string(readyz(t, bad).Body), "the other nodes do not connect to this node at 10.77.0.99:7947: ")
	})
	for i := range 20 {
		key := fmt.Sprint("key-", i)
		spend(t, good, key, 10, true)
		spend(t, good, key, 2, false)
	}
}

// A node with a wrong address joins, and all others stand still for a while. It takes them for dead and goes
// on alone. The others share limits afterwards as if it were not there.
func TestStandstillBesideAWrongAddress(t *testing.T) {
	long.Only(t)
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
		return strings.Contains(string(readyz(t, bad).Body), "the other nodes do not connect to this node at 10.77.0.99:7947: ")
	})
	for _, n := range good {
		// It decides nothing until it knows that the node, which may have taken over, is out.
		wait.For(t, harness.Slow, "the others to decide again", func() bool {
			return strings.Contains(n.Log(), "this process stalled") && n.Metric(`tokenring_partitions{state="paused"}`) == 0
		})
	}
	for i := range 20 {
		key := fmt.Sprint("key-", i)
		spend(t, good, key, 10, true)
		spend(t, good, key, 2, false)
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
	long.Only(t)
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
		return strings.Contains(string(r.Body), "node-1 cannot connect to this node at 10.77.0.1:7947: open this port to the other nodes, or set --advertise")
	})
}

// A node that reaches none of its seeds goes on alone. Its readiness answer, its log and a metric say so.
// With --unready-alone it is not ready.
func TestAloneIsNoticed(t *testing.T) {
	t.Parallel()
	nobody := harness.FreeAddr(t)
	quiet := harness.New(t, harness.Config{Nodes: 1}).Nodes()[0]
	quiet.Start("--join", nobody)
	strict := harness.New(t, harness.Config{Nodes: 1}).Nodes()[0]
	strict.Start("--join", nobody, "--unready-alone")
	wait.For(t, harness.Slow, "a ready node that is alone", quiet.Ready)
	for _, c := range []struct{ what, text, want string }{
		{"the answer", string(readyz(t, quiet).Body), `"warning":"cannot reach other nodes, so this node counts alone: `},
		{"the log", quiet.Log(), nobody + ": dial tcp " + nobody + ": connect: connection refused"},
	} {
		if !strings.Contains(c.text, c.want) {
			t.Errorf("%s is %s, want %s", c.what, c.text, c.want)
		}
	}
	if got := quiet.Metric("tokenring_alone"); got != 1 {
		t.Errorf("tokenring_alone is %v, want 1", got)
	}
	wait.For(t, harness.Slow, "a node that is alone and not ready", func() bool {
		return strings.Contains(string(readyz(t, strict).Body), "cannot reach other nodes, and --unready-alone is set: ")
	})
}

// A firewall lets TCP through to the gossip port, but no UDP. The log says so, and later that UDP works
// again.
func TestBlockedUDPIsNoticed(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := harness.New(t, harness.Config{Nodes: 2, Hosts: true})
	c.BlockUDP()
	for _, n := range c.Nodes() {
		n.Start()
	}
	c.WaitReady()
	n := c.Nodes()[0]
	wait.For(t, harness.Slow, "the log to name UDP", func() bool {
		return strings.Contains(n.Log(), "as if a firewall blocked UDP") && n.Metric("tokenring_members_over_tcp") == 1
	})
	c.Heal()
	wait.For(t, harness.Slow, "the log to say that UDP gets through", func() bool {
		return strings.Contains(n.Log(), "UDP reaches all members again") && n.Metric("tokenring_members_over_tcp") == 0
	})
}

// Nodes that start at once may not find each other at first, for example where DNS does not name a node
// before it is ready. Each gives at most one burst until they meet. Then what all have spent is added up.
func TestNodesThatStartApart(t *testing.T) {
	long.Only(t)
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
		spend(t, nodes[i:i+1], "some", i+1, true)
		spend(t, nodes[i:i+1], "all", 10, true)
		spend(t, nodes[i:i+1], "all", 1, false)
	}
	c.Heal()
	c.WaitSettled(true)
	spend(t, nodes, "all", 1, false)
	spend(t, nodes, "some", 4, true) // 10 less the 1, 2 and 3 that the nodes have taken apart
	spend(t, nodes, "some", 1, false)
}

// The service starts before DHCP has configured the interface that leads to the seeds.
func TestAddressThatComesLate(t *testing.T) {
	long.Only(t)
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
