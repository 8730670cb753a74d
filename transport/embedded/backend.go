package embedded

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/redisstore"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/admin"
	"github.com/tokenring/tokenring/transport/embedded/internal/health"
	"github.com/tokenring/tokenring/transport/embedded/internal/persist"
	"github.com/tokenring/tokenring/transport/embedded/internal/redisgaps"
	"github.com/tokenring/tokenring/transport/embedded/internal/rediskeys"
	"github.com/tokenring/tokenring/transport/embedded/internal/volatile"
	"github.com/tokenring/tokenring/transport/peer"
)

// A backend has the behaviour of a node that depends on where the buckets are stored: in the memory of the nodes
// (clusterBackend) or in Redis (redisBackend).
type backend interface {
	admin.Ring
	health.Backend

	// SetView receives each new member list from gossip.
	SetView(members.View)
	// OnLimits receives each new set of limits.
	OnLimits(*limits.Set)
	// Billing returns the history of the parameters under which each quota has counted usage for billing.
	Billing() *replication.BillingBook
	// Gaps returns the time spans in which a usage report may lack allowed checks. It is a [usage.GapSource].
	Gaps(context.Context, usage.Scope) []usage.Interval
	// PublishGaps saves the data behind Gaps and Billing, and sends it to the other nodes.
	PublishGaps(context.Context) error

	// The lifecycle methods follow, in the order in which a node calls them.

	// newUsageLister adds the backend's data sources to c, and builds the lister that reports what each key has used of
	// a quota. It also returns the reader that gives this node's part of that usage to other nodes, or nil if they need
	// nothing from this node.
	newUsageLister(c usage.Config) (*usage.Lister, peer.UsageReader)
	// Start is called before the node serves any port.
	Start()
	// startTasks is called after gossip has started. The goroutines that it adds to tasks return when ctx is done.
	startTasks(ctx context.Context, tasks *sync.WaitGroup)
	// Leave hands this node's buckets over to other nodes, while the node still serves clients.
	Leave(context.Context) error
	// finishHandover is called after the last response to a client. It hands over the usage that has arrived since
	// Leave, and returns an error if some has not reached the other nodes.
	finishHandover(context.Context) error
	// Goodbye notifies the other nodes that this node is shutting down.
	Goodbye(context.Context) error
	// Close stops the backend, after the peer port has been closed.
	Close(context.Context) error
}

// backendParts has the values with which a backend configures the other parts of a node.
type backendParts struct {
	store         node.Store // decides the checks that this node does not forward
	redisFallback node.Store // decides checks whose owner is unreachable, for the failure policy "redis"; nil if not available
	inRedis       bool       // makes the admin API report that the buckets are in Redis

	// Only the cluster backend sets the fields below.
	owners              node.Holders     // finds the owner of a partition
	ownerIDs            func() []string  // lists the owners of all partitions, for Redis Cluster clients
	replicationSender   peer.Teller      // sends replication traffic to other nodes
	replicationReceiver peer.Hearer      // receives replication traffic from other nodes
	persistence         persist.Buckets  // saves the buckets in the data directory
	volatile            *volatile.Warner // warns that long-lived usage is only in memory; nil if there is a data directory
}

// newBackend builds the backend that Config.Backend names.
func newBackend(n *Node, incarnation uint64) (backend, backendParts, error) {
	if n.config.Backend == BackendRedis {
		return newRedisBackend(n, incarnation)
	}
	return newClusterBackend(n, incarnation)
}

// openRedis creates the Redis store and its monitor. The store does not connect before Node.Start.
func (n *Node) openRedis(log *slog.Logger) (node.Store, error) {
	c := &n.config
	store, err := redisstore.New(redisstore.Config{URL: c.RedisURL, Timeout: c.ForwardTimeout, IdleTTL: c.IdleTTL, Logger: log})
	if err != nil {
		return nil, err
	}
	n.redis = store
	n.redisMonitor = rediskeys.NewMonitor(store, c.Registry, n.log)
	return node.Guard(store, c.ForwardTimeout), nil
}

// A clusterBackend stores each bucket in the memory of the node that owns its partition. The embedded Keeper assigns
// the owners and replicates the buckets.
type clusterBackend struct {
	*replication.Keeper
	node        *Node
	incarnation uint64
}

func newClusterBackend(n *Node, incarnation uint64) (backend, backendParts, error) {
	c := &n.config
	parts := backendParts{store: node.Memory(n.buckets)}
	if c.RedisURL != "" {
		const role = "only the fallback for on_failure: redis, while buckets are in memory; --backend redis stores them in Redis"
		fallback, err := n.openRedis(n.log.With("role", role))
		if err != nil {
			return nil, backendParts{}, err
		}
		parts.redisFallback = fallback
	}
	keeper := replication.New(replication.Config{
		ID:       c.ID,
		Boot:     incarnation,
		Replicas: c.Replicas,
		Zone:     c.Zone,
		MinNodes: c.MinNodes,
		Keeps:    c.Data != nil,
		Snapshot: c.Snapshot,
		Disk:     c.Data,
		Limits:   func() *limits.Set { return n.core.Limits() },
		Unbilled: func() []bucket.Omission { return n.core.Unbilled() },
		Buckets:  n.buckets,
		OnState:  n.onState,
		Metrics:  c.Registry,
		Logger:   n.log,
	})
	b := &clusterBackend{Keeper: keeper, node: n, incarnation: incarnation}
	parts.owners = keeper
	parts.ownerIDs = b.ownerIDs
	parts.replicationSender = b
	parts.replicationReceiver = keeper
	parts.persistence = keeper
	if c.Data == nil {
		parts.volatile = volatile.New(n.log)
	}
	return b, parts, nil
}

// Gone is called by the connection pool when it finds that the process of another node has ended. It informs gossip as
// well as the Keeper.
func (b *clusterBackend) Gone(incarnation uint64) {
	b.node.members.Gone(incarnation)
	b.Keeper.Gone(incarnation)
}

// ownerIDs returns, for each partition, the id of its owner, or "" if it has none.
func (b *clusterBackend) ownerIDs() []string {
	idByIncarnation := map[uint64]string{}
	for _, m := range b.node.members.View() {
		idByIncarnation[m.Boot] = m.ID
	}
	owners := make([]string, ring.Partitions)
	for partition := range owners {
		owners[partition] = idByIncarnation[b.Route(partition).To]
	}
	return owners
}

func (b *clusterBackend) newUsageLister(c usage.Config) (*usage.Lister, peer.UsageReader) {
	n := b.node
	reader := usage.NewReader(usage.ReaderConfig{
		Buckets:       n.buckets,
		BelowMinNodes: func() bool { return n.health.BelowMinNodes() },
		LostSince:     b.LostSince,
	})
	c.Source = usage.NewCluster(usage.ClusterConfig{
		ID: n.config.ID, Boot: b.incarnation, Partitions: ring.Partitions, Reader: reader, Routes: b.Keeper, Peers: n.pool,
		Placer: hashPlacer{},
	})
	c.Gaps = b.usageGaps
	c.Accept = b.AcceptGap
	c.CountedSince = b.CountedSince
	return usage.NewLister(c), reader
}

// usageGaps returns the time spans in which a usage report may lack allowed checks, each with its reason. A node that
// has reached none of its seeds adds that as a reason, because it cannot see the usage in the rest of the cluster.
func (b *clusterBackend) usageGaps(ctx context.Context, s usage.Scope) []usage.Interval {
	gaps := b.Gaps(ctx, s)
	if b.node.members.Alone() {
		gaps = append(gaps, usage.Interval{Reason: usage.Isolated, Node: b.node.config.ID, ID: string(usage.Isolated)})
	}
	return gaps
}

func (*clusterBackend) startTasks(context.Context, *sync.WaitGroup) {}

// Leave hands the partitions over. It warns if this is the last node and has no data directory, so that its usage is
// about to be lost.
func (b *clusterBackend) Leave(ctx context.Context) error {
	if err := b.Keeper.Leave(ctx); err != nil {
		return err
	}
	n := b.node
	if n.volatile == nil {
		return nil // the buckets will be saved in the data directory
	}
	if b.handoverError() != nil {
		return nil // this is not the last node: Close reports the buckets that the others have not received
	}
	if used := n.buckets.InUse(); used > 0 {
		n.log.Warn("this is the last node, so no other node takes over its buckets: without --data their usage is lost", "buckets", used)
	}
	return nil
}

func (b *clusterBackend) finishHandover(ctx context.Context) error {
	b.Redrain(ctx)
	return b.handoverError()
}

// handoverError returns an error if this node has left the cluster, but still has usage that other nodes need.
func (b *clusterBackend) handoverError() error {
	buckets, unreachable := b.Stranded()
	if buckets == 0 {
		return nil
	}
	cause := "the other nodes did not take them in time"
	if len(unreachable) > 0 {
		cause = "it cannot reach " + input.Cut(strings.Join(unreachable, ", "), 200)
	}
	consequence := "Usage that was not replicated is lost"
	if b.node.config.Data != nil {
		consequence = "Start it again with the same --data to merge their usage"
	}
	return fmt.Errorf("this node has not handed over %d buckets, since %s. %s", buckets, cause, consequence)
}

// A redisBackend stores all buckets in Redis. Every node can decide every key, so no node owns partitions, and there is
// nothing to replicate or hand over. The nodes still form a cluster, to share limit edits and events.
type redisBackend struct {
	node *Node
	gaps *redisgaps.Tracker // tracks when usage reports may lack checks

	mu    sync.Mutex    // guards state
	state members.State // the membership state of this node
}

func newRedisBackend(n *Node, incarnation uint64) (backend, backendParts, error) {
	store, err := n.openRedis(n.log)
	if err != nil {
		return nil, backendParts{}, err
	}
	c := &n.config
	b := &redisBackend{node: n}
	b.gaps = redisgaps.New(redisgaps.Config{
		ID:           c.ID,
		Incarnation:  incarnation,
		Redis:        n.redis,
		RedisTimeout: c.ForwardTimeout,
		Limits:       func() *limits.Set { return n.core.Limits() },
		Unbilled:     func() []bucket.Omission { return n.core.Unbilled() },
		Joined:       func() bool { return b.NotReady() == "" },
	})
	if c.ProtectUsage {
		store = node.Guard(b.gaps.AfterFirstRead(n.redis), c.ForwardTimeout)
	}
	return b, backendParts{store: store, inRedis: true}, nil
}

func (b *redisBackend) Billing() *replication.BillingBook     { return b.gaps.Book }
func (b *redisBackend) OnLimits(*limits.Set)                  { b.gaps.Poll() }
func (b *redisBackend) PublishGaps(ctx context.Context) error { return b.gaps.Publish(ctx) }

func (b *redisBackend) Gaps(ctx context.Context, s usage.Scope) []usage.Interval {
	return b.gaps.Gaps(ctx, s)
}

// SetView receives a new member list. The node finishes joining as soon as gossip permits it, because with Redis it has
// no partitions to take over first.
func (b *redisBackend) SetView(v members.View) {
	state := replication.State{Active: v.Self().Cleared}
	for _, m := range v {
		if m.State == members.Active {
			state.Nodes++
		}
		if !m.Self && m.State != members.Dead {
			state.Peers = append(state.Peers, ownership.Member{ID: m.ID, Boot: m.Boot, Addr: m.Peer})
		}
	}
	b.mu.Lock()
	b.state = v.Self().State
	b.mu.Unlock()
	state.NotReady = b.NotReady()
	b.node.onState(state)
}

// NotReady returns why load balancers should not send checks to this node, or "" if it is ready.
func (b *redisBackend) NotReady() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch b.state {
	case members.Active:
		return ""
	case members.Leaving:
		return "leaving the cluster"
	}
	return "joining the cluster"
}

func (b *redisBackend) newUsageLister(c usage.Config) (*usage.Lister, peer.UsageReader) {
	n := b.node
	b.gaps.Serve(n.activity.survey)
	c.Source = usage.NewShared(n.redis)
	c.Gaps = b.gaps.Gaps
	c.Accept = b.gaps.Accept
	c.CountedSince = b.gaps.CountedSince
	return usage.NewLister(c), nil
}

func (b *redisBackend) startTasks(ctx context.Context, tasks *sync.WaitGroup) {
	tasks.Go(func() { b.extendIdleKeys(ctx) })
	b.gaps.Start()
}

// extendIdleKeys keeps idle buckets in Redis for as long as their limits need them, until ctx is done. It first waits
// until the node has joined, because a joining node may not have the cluster's latest limits yet.
func (b *redisBackend) extendIdleKeys(ctx context.Context) {
	for b.NotReady() != "" {
		select {
		case <-ctx.Done():
			return
		case <-time.After(20 * time.Millisecond):
		}
	}
	extender := rediskeys.Extender{Store: b.node.redis, Limits: b.node.limits.Set, MustWait: b.gaps.MayLoseUsage, Logger: b.node.log}
	extender.Run(ctx)
}

// Goodbye is called at shutdown. If this node has allowed checks whose usage it could not write to Redis, it reports
// that to Redis and to the other members, so that usage reports show that they are incomplete.
func (b *redisBackend) Goodbye(ctx context.Context) error {
	b.gaps.Stop(ctx)
	return nil
}

// The remaining methods concern partitions and replication, which the Redis backend does not have.

func (*redisBackend) Unheard() []string                    { return nil }
func (*redisBackend) Counts() ownership.Counts             { return ownership.Counts{} }
func (*redisBackend) Places() []replication.Place          { return nil }
func (*redisBackend) Start()                               {}
func (*redisBackend) Leave(context.Context) error          { return nil }
func (*redisBackend) finishHandover(context.Context) error { return nil }
func (*redisBackend) Close(context.Context) error          { return nil }

// hashPlacer finds the partition of a key for usage reports. It implements [usage.Placer].
type hashPlacer struct{}

func (hashPlacer) Partition(limit, key string) int { return ring.Partition(limit, key) }
