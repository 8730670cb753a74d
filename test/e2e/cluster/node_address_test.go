package cluster

import (
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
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
	r, err := harness.Do(fixture.InTime(t), "GET", "http://"+n.HTTP+"/readyz", nil, nil)
	if err != nil {
		return harness.Reply{}
	}
	return r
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
		return regexp.MustCompile(`node-\d[^;]* 10.77.0.99:7947: [^;]*--advertise`).Match(r.Body)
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
		r := readyz(t, strict)
		return r.Status == 503 && regexp.MustCompile(`--unready-alone.*`+nobody).Match(r.Body)
	})
}

// A firewall lets TCP through to the gossip port, but no UDP. The log says so, and later that UDP works
// again.
func TestBlockedUDPIsNoticed(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	c := harness.New(t, harness.Config{Nodes: 2, Hosts: true})
	c.BlockUDP()
	c.StartAll()
	c.WaitReady()
	n := c.Nodes()[0]
	wait.For(t, harness.Slow, "the log to name UDP", func() bool {
		return n.CountLogged(`level=WARN .*TCP.*UDP.*--advertise`) > 0 && n.Metric("tokenring_members_over_tcp") == 1
	})
	c.Heal()
	wait.For(t, harness.Slow, "the log to say that UDP gets through", func() bool {
		return n.CountLogged(`level=INFO .*UDP`) > 0 && n.Metric("tokenring_members_over_tcp") == 0
	})
}
