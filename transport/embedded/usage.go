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
		n.redisGaps = n.newRedisGaps(boot)
		c.Source, c.Gaps, c.Accept = usage.NewShared(n.redis), n.redisGaps.gaps, n.redisGaps.accept
		return usage.NewLister(c), nil
	}
	reader := usage.NewReader(usage.ReaderConfig{Buckets: n.buckets, BelowMinNodes: reports{n}.BelowMinNodes, LostSince: n.keeper.LostSince})
	c.Source = usage.NewCluster(usage.ClusterConfig{
		ID: n.config.ID, Boot: boot, Partitions: ring.Partitions, Reader: reader, Routes: n.keeper, Peers: n.pool,
	})
	c.Gaps, c.Accept = n.gapsInCluster, n.keeper.AcceptGap
	return usage.NewLister(c), reader
}

func (n *Node) gapsInCluster(ctx context.Context, s usage.Scope) []usage.Interval {
	all := n.keeper.Gaps(ctx, s)
	if n.members.Alone() {
		all = append(all, usage.Interval{Reason: usage.Isolated, Node: n.config.ID, ID: string(usage.Isolated)})
	}
	return all
}
