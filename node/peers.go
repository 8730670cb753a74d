package node

import (
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/tokenring/tokenring/node/internal/breaker"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/internal/localshare"
)

// A Peer is one incarnation of another node. A node gets a new incarnation, Boot, each time it starts.
type Peer struct {
	ID   string
	Boot uint64
	Addr string // host:port of its peer port
}

// peerTable is an immutable snapshot of all other nodes, so it can be read without a lock.
type peerTable struct {
	byIncarnation map[uint64]*peer
	nodes         int // how many nodes share each limit under the failure policy "local", including this node
	minNodesState     // the arguments of SetBelowMinNodes
	// version increases with each snapshot. The failure policy "local" divides each limit by the number of nodes, and
	// its buckets adopt the new fraction when they see a higher version.
	version uint64
}

// A peer is another node, with what this node has learned about it.
type peer struct {
	Peer
	ids     *dedup.Stream
	breaker *breaker.Breaker
	counts  forwardCounts
	slow    atomic.Bool         // its last request took more than half of the timeout, or failed
	dryRuns *semaphore.Weighted // bounds the dry runs in flight that ask this node, as a replica, for a verdict when an owner is slow
}

// SetPeers sets the other nodes, and how many nodes share the checks, including this node. Calls must not overlap.
func (n *Node) SetPeers(named []Peer, nodes int) {
	old := n.peers.Load()
	next := &peerTable{byIncarnation: make(map[uint64]*peer, len(named)), nodes: max(nodes, 1), minNodesState: old.minNodesState, version: old.version + 1}
	for _, p := range named {
		if known := old.byIncarnation[p.Boot]; known != nil && known.Peer == p {
			next.byIncarnation[p.Boot] = known
		} else {
			next.byIncarnation[p.Boot] = &peer{
				Peer: p, ids: dedup.NewStream(), breaker: breaker.New(max(n.config.Budget, breakerOpensAfter)), counts: n.metrics.forwardsTo(p.ID),
				dryRuns: semaphore.NewWeighted(maxDryRunsInFlight),
			}
		}
	}
	n.peers.Store(next)
}

type minNodesState struct {
	below   bool
	healthy int
}

// SetBelowMinNodes says whether this node has stopped deciding because it reaches too few members. That state can last
// for long, so checks then do not wait for a failover. While healthyNodes is above 0, no failure policy fails open, and
// the policy "local" divides each limit by at least healthyNodes. A joining node that has yet to reach the minimum sets
// healthyNodes without below. Calls must not overlap with each other or with SetPeers.
func (n *Node) SetBelowMinNodes(below bool, healthyNodes int) {
	next := *n.peers.Load()
	next.minNodesState = minNodesState{below: below, healthy: healthyNodes}
	next.version++
	n.peers.Store(&next)
}

func (n *Node) belowMinNodes() bool { return n.peers.Load().below }

// idOf returns the id of the node with this incarnation. If that is no known peer, it returns the id of this node,
// which then answers itself or by its failure policy.
func (n *Node) idOf(incarnation uint64) string {
	if p := n.peers.Load().byIncarnation[incarnation]; p != nil {
		return p.ID
	}
	return n.config.ID
}

// shareCount returns among how many nodes the failure policy "local" divides a limit.
func (p *peerTable) shareCount() int { return max(p.nodes, p.healthy) }

func (n *Node) shareDivision() localshare.Division {
	p := n.peers.Load()
	return localshare.Division{Nodes: p.shareCount(), Version: p.version}
}
