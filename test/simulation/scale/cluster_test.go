package scale

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/ring"
)

// placing is how long a node takes to place partitions on the members that it has learnt of, before it looks
// at the next change.
const placing = 5 * time.Millisecond

// A node is the membership part of a node, without buckets and checks.
type node struct {
	*members.Members
	id     string
	port   *port
	active atomic.Uint64 // digest of the ids that the node places partitions on
}

// A cluster is the set of nodes that live.
type cluster struct {
	t       *testing.T
	network *network
	nodes   []*node
	started int
	ending  sync.WaitGroup
}

// digest returns a hash of a set of ids. Nodes with the same set have the same placement, since it depends on
// nothing else.
func digest(ids []string) uint64 { return xxhash.Sum64String(strings.Join(ids, "\n")) }

func activeIDs(v members.View) []string {
	var ids []string
	for _, m := range v {
		if m.State == members.Active {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// Probe answers in place of the peer port of a node. That port answers if the gossip port does.
func (c *cluster) Probe(_ context.Context, m members.Member) (members.Resident, members.Verdict) {
	if p := c.network.at(m.Gossip); p == nil || p.lost.Load() {
		return members.Resident{}, members.Unknown
	}
	return members.Resident{ID: m.ID, Boot: m.Boot}, members.Alive
}

// start starts one more node, with the first three as its seeds.
func (c *cluster) start() {
	c.t.Helper()
	c.started++
	addr := fmt.Sprintf("10.0.%d.%d:7946", c.started>>8, c.started&255)
	n := &node{id: fmt.Sprintf("node-%04d", c.started), port: c.network.open(addr)}
	var seeds []string
	for _, other := range c.nodes[:min(3, len(c.nodes))] {
		seeds = append(seeds, other.port.addr)
	}
	n.Members = members.New(members.Config{
		ID: n.id, Boot: uint64(c.started), Cluster: "scale", Fingerprint: ring.Fingerprint(),
		Bind: addr, PeerPort: 7947, Seeds: seeds, Prober: c, Transport: n.port, Logger: slog.New(slog.DiscardHandler),
		OnView: func(v members.View) {
			if v.Self().Cleared {
				n.Activate()
			}
			time.Sleep(placing)
			n.active.Store(digest(activeIDs(v)))
		},
	})
	if err := n.Start(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
	c.nodes = append(c.nodes, n)
}

// lose makes the machines of nodes vanish. They send nothing any more, and do not even refuse connections.
func (c *cluster) lose(lost []*node) {
	for _, n := range lost {
		n.port.lost.Store(true)
		c.ending.Go(func() { _ = n.Close(context.Background()) }) // no other node hears the goodbye
	}
	c.nodes = slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return slices.Contains(lost, n) })
}

// close ends all nodes.
func (c *cluster) close() {
	close(c.network.over)
	c.lose(c.nodes)
	c.ending.Wait()
	time.Sleep(5 * time.Second) // until the last probes of memberlist are answered or have timed out
}

// placement returns the placement on the nodes that live.
func (c *cluster) placement(p *ring.Placer) *ring.Placement {
	var ids []string
	for _, n := range c.nodes {
		ids = append(ids, n.id)
	}
	return p.Place(ids)
}

// agree waits until all nodes place partitions on exactly the nodes that live, and returns how long that
// took.
func (c *cluster) agree(limit time.Duration) time.Duration {
	c.t.Helper()
	want, begin := digest(c.placement(ring.NewPlacer()).Members()), time.Now()
	for {
		others := 0
		for _, n := range c.nodes {
			if n.active.Load() != want {
				others++
			}
		}
		since := time.Since(begin)
		if others == 0 {
			return since
		}
		if since > limit {
			c.t.Fatalf("after %v, %d of %d nodes do not place partitions on exactly the nodes that live", since, others, len(c.nodes))
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// traffic returns how many bytes a node sends in a second on average, measured over this time.
func (c *cluster) traffic(over time.Duration) float64 {
	sent := func() (bytes int64) {
		for _, n := range c.nodes {
			bytes += n.port.sent.Load()
		}
		return bytes
	}
	before := sent()
	time.Sleep(over)
	return float64(sent()-before) / float64(len(c.nodes)) / over.Seconds()
}
