//go:build long

package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// countsAlone matches the warning of a node that has given up waiting for its seeds.
const countsAlone = `level=WARN .* after=\S+ seeds=`

// unresolvable is a seed during a DNS outage. The hosts of the tests reach no name server.
var unresolvable = []string{"seeds.invalid:7946"}

// startWithOneSeed starts a cluster with --data in which only the first node is a seed, so that nobody looks for another
// node after it has left. It returns when each node has saved the addresses of the others.
func startWithOneSeed(t *testing.T, nodes int) zonedCluster {
	c := newZoned(t, harness.Config{Hosts: true, Data: true}, make([]string, nodes)...)
	for _, n := range c.Nodes() {
		n.Seeds = []string{c.Nodes()[0].Gossip}
	}
	c.start(c.Nodes()...)
	for _, n := range c.Nodes() {
		wait.For(t, harness.Slow, "the addresses to be saved", func() bool {
			saved, _ := os.ReadFile(filepath.Join(n.Data, "members")) // it does not exist at first
			return !slices.ContainsFunc(without(c.Nodes(), n), func(o *harness.Node) bool { return !strings.Contains(string(saved), o.Gossip) })
		})
		n.Seeds = unresolvable
	}
	return c
}

// Nodes with --data find each other while their seeds do not resolve: one that restarts, and all after they have left one
// after another.
func TestRestartDuringADNSOutage(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := startWithOneSeed(t, 3)
	nodes, used := c.Nodes(), usageOf(90, "", nil)
	used.take(t, nodes)
	for _, restarted := range [][]*harness.Node{nodes[2:], nodes} {
		for _, n := range restarted {
			n.Leave()
		}
		c.start(restarted...)
		used.audit(t, nodes, "the restart")
		for _, n := range restarted {
			if n.CountLogged(countsAlone) > 0 || n.CountLogged(`level=WARN .*DNS.* seeds=`) == 0 {
				t.Errorf("%s has started a cluster of its own, or does not warn of its seed", n.ID)
			}
		}
	}
}

// A node whose only seed is behind a broken link joins through another member.
func TestRestartBehindABrokenLinkToTheSeed(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := startWithOneSeed(t, 3)
	seed, n := c.Nodes()[0], c.Nodes()[2]
	n.Leave()
	c.Break(false, harness.Between(c.Nodes()[:1], c.Nodes()[2:])...)
	n.Seeds = []string{seed.Gossip}
	c.start(n)
}

// Remembered addresses that have passed to another cluster do not make the two one, although it has the same name and ids,
// and a node without seeds.
func TestRememberedAddressesOfAnotherCluster(t *testing.T) {
	harness.NeedHosts(t)
	t.Parallel()
	c := startWithOneSeed(t, 3)
	n, strangers := c.Nodes()[2], c.Nodes()[:2]
	for _, n := range slices.Backward(c.Nodes()) {
		n.Leave()
	}
	for _, stranger := range strangers {
		stranger.Seeds, stranger.Data = []string{strangers[0].Gossip}, t.TempDir()
	}
	c.start(strangers...)
	n.Start()
	fixture.WaitForLog(t, n, "belongs to another cluster")
	n.WaitLogged(countsAlone)
	for _, stranger := range strangers {
		if len(stranger.Members()) != len(strangers) {
			t.Errorf("the other cluster has the members %v", stranger.Members())
		}
	}
}
