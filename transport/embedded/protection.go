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

// billingTimeout bounds how long a starting node waits for Redis or its seeds to say which quotas have usage kept for
// billing. After a timeout it starts anyway, and learns this before it receives any bucket of those quotas.
const billingTimeout = 2 * time.Second

// connectBilling sets the callbacks through which the backend's record of billed quotas reaches the other parts of the node.
func (n *Node) connectBilling() {
	hooks := replication.BillingHooks{
		Protect:  n.config.ProtectUsage,
		OnBilled: n.limits.FollowUsage,
		Publish:  n.backend.PublishGaps,
		Await:    func(ctx context.Context) { n.backend.Gaps(ctx, usage.Scope{Await: true}) },
		Alone:    n.members.Alone,
		HasUsage: n.usage.HasUsage,
	}
	if _, inRedis := n.backend.(*redisBackend); inRedis {
		hooks.Delete = func(name string) error { return n.redis.DeleteQuota(context.Background(), name) } // each page has a timeout
	}
	n.backend.Billing().Connect(hooks)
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
		_, _ = n.limits.Merge(message) // errors can be ignored: gossip delivers the same edits again, and reports invalid ones
	}
	n.limits.FollowUsage()
	n.limits.FallBack(n.fetchFile)
	return nil
}

// restoreUsage loads the buckets from the data directory, and the time spans in which usage reports may lack checks.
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

// fetchFile fetches a limits file from another member. It skips files for which check returns an error.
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
