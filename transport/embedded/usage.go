package embedded

import (
	"context"

	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/peer"
)

// newUsage returns the lister of usage exports, and what serves the exports of other nodes. In Redis mode, those need nothing.
func (n *Node) newUsage(boot uint64) (*usage.Lister, peer.UsageReader) {
	c := usage.Config{Limits: n.limits.Set, Now: n.buckets.Clock().Now}
	if n.config.Backend == BackendRedis {
		c.Source, c.Gaps = usage.NewShared(n.redis), n.gapsInRedis
		return usage.NewLister(c), nil
	}
	reader := usage.NewReader(usage.ReaderConfig{Buckets: n.buckets, BelowMinNodes: reports{n}.BelowMinNodes, LostSince: n.keeper.LostSince})
	c.Source = usage.NewCluster(usage.ClusterConfig{
		ID: n.config.ID, Boot: boot, Partitions: ring.Partitions, Reader: reader, Routes: n.keeper, Peers: n.pool,
	})
	c.Gaps = n.gapsInCluster
	return usage.NewLister(c), reader
}

func (n *Node) gapsInCluster(ctx context.Context, s usage.Scope) []usage.Interval {
	all := n.keeper.Gaps(ctx, s)
	if n.members.Alone() {
		all = append(all, usage.Interval{Reason: usage.Isolated, Node: n.config.ID})
	}
	return all
}

// gapsInRedis returns what this run owes or has dropped. Nodes in Redis mode share no more than the buckets.
func (n *Node) gapsInRedis(_ context.Context, s usage.Scope) (all []usage.Interval) {
	for _, o := range n.node.Unbilled() {
		if o.Name == s.Limit {
			all = append(all, usage.Interval{Reason: usage.Reason(o.Reason), From: o.From, To: o.To, Node: n.config.ID})
		}
	}
	return all
}
