package embedded

import (
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
)

// A teller sends other nodes what the keeper has for them. If it finds out that a node has ended, it also
// tells gossip.
type teller struct {
	*replication.Keeper
	node *Node
}

func (t teller) Gone(boot uint64) {
	t.node.members.Gone(boot)
	t.Keeper.Gone(boot)
}

// onLimits passes new limits on to the parts that need them.
func (n *Node) onLimits(set *limits.Set) {
	n.node.SetLimits(set)
	n.activity.events.FollowLimits()
	if n.keeper != nil {
		n.keeper.OnLimits(set)
	}
	n.versions.setNeeded(set.Needs())
	n.volatile.warnOf(limitsOf(set))
}

// onView passes a new list of the members on to the parts that need it.
func (n *Node) onView(v members.View) {
	n.followIsolation(v)
	n.node.SetProtocol(n.members.Protocol())
	n.pool.SetMembers(v)
	n.cluster.SetView(v)
	n.activity.survey.SetView(v)
	select {
	case n.viewChanged <- struct{}{}:
	default:
	}
	n.grpc.SetReady(n.cluster.NotReady() == "")
}

// onState passes on which other nodes to connect to, and whether this node is active. The pool is told first,
// so that it is already connecting to a new node when the first check is sent there.
func (n *Node) onState(s replication.State) {
	if s.Active {
		if n.redis != nil {
			n.redis.Informed()
		}
		n.members.Activate()
	}
	var others []node.Peer
	for _, m := range s.Peers {
		// A guest stays apart until another node has reached it. Otherwise others could hear that it holds
		// partitions, and could not ask it.
		if m.Addr != "" && !n.members.Guest() {
			others = append(others, node.Peer{ID: m.ID, Boot: m.Boot, Addr: m.Addr})
		}
	}
	n.pool.SetPeers(others)
	n.node.SetPeers(others, s.Nodes)
	n.node.SetBelowMinNodes(s.BelowMinNodes, s.HealthyNodes)
	n.cluster.belowMinNodes.Store(s.BelowMinNodes)
	n.buckets.ExpectReplicas(n.config.Replicas > 0 && s.Nodes > 1)
	n.capacity.nodes.Store(int64(s.Nodes))
	n.grpc.SetReady(n.cluster.NotReady() == "")
}
