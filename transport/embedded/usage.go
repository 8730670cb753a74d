package embedded

import (
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/peer"
)

// newUsage returns the lister of usage exports, and what serves the exports of other nodes. In Redis mode, those need nothing.
func (n *Node) newUsage(boot uint64) (*usage.Lister, peer.UsageReader) {
	c := usage.Config{Limits: n.limits.Set, Now: n.buckets.Clock().Now}
	if n.config.Backend == BackendRedis {
		c.Source = usage.NewShared(n.redis)
		return usage.NewLister(c), nil
	}
	reader := usage.NewReader(usage.ReaderConfig{Buckets: n.buckets, BelowMinNodes: reports{n}.BelowMinNodes, LostSince: n.keeper.LostSince})
	c.Source = usage.NewCluster(usage.ClusterConfig{
		ID: n.config.ID, Boot: boot, Partitions: ring.Partitions, Reader: reader, Routes: n.keeper, Peers: n.pool,
	})
	return usage.NewLister(c), reader
}
