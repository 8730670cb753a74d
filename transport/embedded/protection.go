package embedded

import (
	"context"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/embedded/internal/volatile"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

// billingTimeout bounds each lookup of billed usage at startup, in Redis and at the seeds. A node that reaches none starts
// all the same, and learns of the usage before it gets any of its buckets.
const billingTimeout = 2 * time.Second

// connectBilling connects the record of billed usage with the limits and the backend.
func (n *Node) connectBilling() {
	n.backend.Billing().Connect(replication.BillingHooks{
		Protect:  n.config.ProtectUsage,
		OnBilled: n.limits.FollowUsage,
		Publish:  n.backend.PublishGaps,
		Await:    func(ctx context.Context) { n.backend.Gaps(ctx, usage.Scope{Await: true}) },
		Alone:    n.members.Alone,
		HasUsage: n.usage.HasUsage,
	})
}

// restore loads the data directory, if there is one. The limits come last, since Config.ProtectUsage refuses a limits file
// that conflicts with billed usage on the disk, in Redis or in the cluster.
func (n *Node) restore() error {
	c := &n.config
	if n.disk != nil {
		if err := n.restoreUsage(); err != nil {
			return dataError(err)
		}
	}
	var edits [][]byte
	if c.ProtectUsage {
		edits = n.fetchBilling()
	}
	if n.disk != nil {
		if err := n.disk.RestoreLimits(); err != nil {
			return dataError(err)
		}
	}
	for _, message := range edits {
		_, _ = n.limits.Merge(message) // gossip brings the same edits, and reports invalid ones
	}
	n.limits.FollowUsage()
	n.limits.FallBack(n.fetchFile)
	return nil
}

// restoreUsage loads the buckets and the record of gaps from the data directory.
func (n *Node) restoreUsage() error {
	redis, inRedis := n.backend.(*redisBackend)
	if err := n.disk.Restore(); err != nil || !inRedis {
		return err
	}
	unwritten, err := n.config.Data.Log("gaps")
	if err != nil {
		return err
	}
	return redis.gaps.Restore(unwritten, n.disk.ReportWriteError)
}

// fetchBilling learns which limits have billed usage. It returns the cluster's edits of those limits, which may replace
// what the limits file says of them.
func (n *Node) fetchBilling() (edits [][]byte) {
	if redis, ok := n.backend.(*redisBackend); ok {
		ctx, cancel := context.WithTimeout(context.Background(), billingTimeout)
		defer cancel()
		redis.gaps.Read(ctx)
	}
	for _, b := range n.config.newFetcher().FetchBilling(billingTimeout) {
		n.backend.Billing().Merge(b.Histories)
		edits = append(edits, b.Edits...)
	}
	return edits
}

// fetchFile returns the limits file of a member that passes check.
func (n *Node) fetchFile(check func(*limits.Set) error) (*limits.Set, error) {
	fetcher := n.config.newFetcher()
	fetcher.Decode = func(records [][]byte) (*limits.Set, error) {
		set, err := n.config.decodeLimits(records)
		if err != nil {
			return nil, err
		}
		return set, check(set)
	}
	file, err := fetcher.Fetch(context.Background(), 0)
	if err != nil {
		return nil, err
	}
	return file.Limits, nil
}

// recommendProtection logs once that a billed quota runs without Config.ProtectUsage. That is the default, and nothing
// has gone wrong yet, so it is no warning.
func (n *Node) recommendProtection(set *limits.Set) {
	if n.config.ProtectUsage {
		return
	}
	for name, l := range volatile.LimitsOf(set) {
		if l.Billing().Keep > 0 {
			n.recommended.Do(func() {
				checkup.OfUnprotectedUsage().Log(n.config.Logger, "limit", name)
			})
			return
		}
	}
}
