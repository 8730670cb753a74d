//go:build long

package resp

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// announced returns the address of each slot, and verifies that CLUSTER SLOTS, SHARDS and NODES agree on it.
func announced(t *testing.T, n *harness.Node) []string {
	t.Helper()
	client := redis.NewClient(&redis.Options{Addr: n.RESP})
	defer client.Close()
	tables := map[string][]string{}
	note := func(command, addr string, first, last int) {
		if tables[command] == nil {
			tables[command] = make([]string, ring.Slots)
		}
		for slot := first; slot <= last; slot++ {
			if tables[command][slot] != "" {
				t.Fatalf("%s lists slot %d twice", command, slot)
			}
			tables[command][slot] = addr
		}
	}
	//lint:ignore SA1019 most cluster clients still send this command
	for _, s := range client.ClusterSlots(t.Context()).Val() {
		note("SLOTS", s.Nodes[0].Addr, s.Start, s.End)
	}
	for _, s := range client.ClusterShards(t.Context()).Val() {
		for _, r := range s.Slots {
			note("SHARDS", net.JoinHostPort(s.Nodes[0].Endpoint, fmt.Sprint(s.Nodes[0].Port)), int(r.Start), int(r.End))
		}
	}
	for line := range strings.Lines(client.ClusterNodes(t.Context()).Val()) {
		fields := strings.Fields(line)
		for _, r := range fields[8:] {
			var first, last int
			if _, err := fmt.Sscanf(r, "%d-%d", &first, &last); err != nil {
				t.Fatalf("CLUSTER NODES has the range %q", r)
			}
			note("NODES", strings.TrimSuffix(fields[1], "@0"), first, last)
		}
	}
	slots := tables["SLOTS"]
	if slots == nil || slices.Contains(slots, "") || !slices.Equal(slots, tables["SHARDS"]) || !slices.Equal(slots, tables["NODES"]) {
		t.Fatalf("%s leaves out slots, or its three maps differ", n.ID)
	}
	return slots
}

func TestOwnersAreAnnounced(t *testing.T) {
	for name, test := range map[string]struct {
		advertise func(n *harness.Node) string
		portless  bool // the last node has no port for Redis clients
	}{
		"listen addresses": {},
		"a name for each":  {advertise: func(n *harness.Node) string { return n.ID + ".limits.test:6379" }},
		"a load balancer":  {advertise: func(*harness.Node) string { return "limits.test:6379" }},
		"a node without":   {portless: true},
	} {
		t.Run(name, func(t *testing.T) {
			c, addrs := harness.New(t, config(3, bySlot)), map[string]string{}
			for i, n := range c.Nodes() {
				switch {
				case test.portless && i == 2:
					n.RESP = ""
					n.Start()
				case test.advertise != nil:
					addrs[n.ID] = test.advertise(n)
					n.Start("--resp-advertise", addrs[n.ID])
				default:
					addrs[n.ID] = n.RESP
					n.Start()
				}
			}
			c.WaitReady()
			c.WaitSettled(false)
			for _, n := range c.Nodes()[:2] {
				partitions := n.Ring()
				for slot, got := range announced(t, n) {
					if want, ok := addrs[partitions[ring.OfSlot(slot)].Holder]; ok && got != want {
						t.Fatalf("%s announces %s for slot %d, want %s", n.ID, got, slot, want)
					}
				}
				// A client that ignores the map gets no redirection.
				dial(t, n).Expect(forKeys("CL.THROTTLE "+n.ID+"KEY 0 1 3600 -> [0 …", "CL.THROTTLE "+n.ID+"KEY 0 1 3600 -> [1 …")...)
			}
		})
	}
}

// refused waits until the node has ended with a message.
func refused(t *testing.T, n *harness.Node, message string) {
	t.Helper()
	if err := n.Wait(); err == nil || !strings.Contains(n.Log(), message) {
		t.Fatalf("%s has ended with %v, want an error with %q:\n%s", n.ID, err, message, n.Log())
	}
}

func TestNodeWithAnotherPlacementEnds(t *testing.T) {
	for _, way := range [][2]string{{"hash", "slot"}, {"slot", "hash"}} {
		for _, seeds := range []int{2, 0} { // without seeds, it begins a cluster before the others find it
			t.Run(way[1]+" with seeds: "+strconv.Itoa(seeds), func(t *testing.T) {
				c := harness.Start(t, config(2, "--resp-placement", way[0]))
				c.WaitSettled(true)
				changed, other := c.Nodes()[0], c.Nodes()[1]
				w := dial(t, other)
				w.Expect(forKeys("CL.THROTTLE KEY 0 1 3600 -> [0 …")...)
				changed.Leave()
				changed.Seeds = []string{changed.Gossip, other.Gossip}[:seeds]
				changed.Restart("--resp-placement", way[1])
				refused(t, changed, fmt.Sprintf("its --resp-placement is %s, this node's is %s", way[0], way[1]))
				w.Expect(forKeys("CL.THROTTLE KEY 0 1 3600 -> [1 …")...)
				if !other.Ready() {
					t.Errorf("%s is not ready:\n%s", other.ID, other.Log())
				}
			})
		}
	}
}

// The changed nodes have formed a cluster before the last unchanged one finds them.
func TestYoungerClusterWithAnotherPlacementEnds(t *testing.T) {
	for _, way := range [][2]string{{"hash", "slot"}, {"slot", "hash"}} {
		c := harness.Start(t, config(3, "--resp-placement", way[0]))
		c.WaitSettled(true)
		changed, last := c.Nodes()[:2], c.Nodes()[2]
		last.Stop()
		for _, n := range changed {
			n.Kill()
		}
		for _, n := range changed {
			n.Seeds = []string{changed[0].Gossip}
			n.Restart("--resp-placement", way[1])
		}
		wait.For(t, harness.Slow, "the changed nodes to be ready", func() bool { return changed[0].Ready() && changed[1].Ready() })
		last.Continue()
		for _, n := range changed {
			refused(t, n, fmt.Sprintf("its --resp-placement is %s, this node's is %s", way[0], way[1]))
		}
		wait.For(t, harness.Slow, "the unchanged node to be ready", last.Ready)
		if strings.Contains(last.Log(), "Remove it from --join") {
			t.Errorf("the log advises to keep the nodes apart:\n%s", last.Log())
		}
	}
}

// A switch starts the buckets of CL.THROTTLE full once, and changes no others. An earlier release opens the data afterwards.
func TestSwitchOfPlacementKeepsData(t *testing.T) {
	settings := config(3)
	settings.Data, settings.Limits = true, "limits: [{name: api, rate: 0, burst: 10}]"
	c := harness.Start(t, settings)
	c.WaitSettled(true)
	nodes := c.Nodes()
	restart := func(flags ...string) {
		for _, n := range nodes {
			n.Leave()
		}
		for _, n := range nodes {
			n.Restart(flags...)
		}
		c.WaitReady()
		c.WaitSettled(true)
	}
	expect := func(throttle, named int) {
		t.Helper()
		dial(t, nodes[0]).Expect(forKeys(
			fmt.Sprintf("CL.THROTTLE KEY 9 1 3600 -> [0 10 %d …", throttle), fmt.Sprintf("TOKENRING.CHECK api KEY -> [0 10 %d …", named))...)
	}
	expect(9, 9)
	restart(bySlot)
	expect(9, 8)
	expect(8, 7)
	restart(bySlot)
	expect(7, 6)
	restart(byHash)
	expect(8, 5)
	for _, n := range nodes {
		n.Program = harness.Released(t, "56d3547")
	}
	restart()
	expect(7, 4)
}
