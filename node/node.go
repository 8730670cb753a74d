// Package node decides rate limit checks. Each limit and key hashes to a partition, and each partition has one owner.
// If this node is the owner, its own store decides. Otherwise it forwards the check to the owner.
//
//	client ──> front end (transport) ──> Node.Check ──> decideBatch
//	    1. resolve    resolveAndRoute  the limit's name and the key give a rule, whose parameters travel with the check
//	    2. route      route            the check joins the group of checks for the owner of its partition
//	    3. decide     decideGroup      this node's store decides the group, or one request carries it to the owner
//	    4. fall back  fallBack         if the owner is late, its replica may deny; otherwise the failure policy decides
//	<── Answer
//
// A take ([bucket.Take]) is a check in the form that stores and other nodes receive: one operation on one bucket, with
// the parameters of its limit.
//
// Since checks are grouped by owner, a call costs one request for each other node, and checks of one bucket stay in
// their order. Finding the owner takes one atomic read. A check that this node decides allocates nothing, and
// spends less than a quarter of its time in the store.
//
// Partitions move between nodes, so a node may receive a check for a partition that it does not own. It then applies
// nothing, and responds with the epoch (the number of the ownership term) of the owner that it knows. The sender follows
// only an epoch that is newer than that of its own route, so a check never loops. At times no node can decide, because
// the partition is being handed over, or its owner has died and no other node has taken over yet. The check then waits,
// within its timeout, for the next change of ownership.
//
// An operation is applied only once, even if it is resent after a timeout or a lost connection: dedup.go has the
// protocol and its one exception. An owner's response is valid even if the partition has moved to another node in the
// meantime.
//
// Start reading in decide.go. The files have these jobs:
//
//	node.go            Config, Node, and the interfaces for its routes and observer
//	check.go           Check, Answer and the errors of invalid checks
//	decide.go          the four steps above, in the order of their calls
//	prepared.go        what is decided once for each limit, instead of for each check
//	batch.go           the pooled state of one call, and its groups
//	forward.go         sending a group to its owner, and retries
//	store.go           the Store interface, and its adapter for buckets in memory
//	peers.go           the table of the other nodes
//	owner.go           the receiving side: deciding what other nodes forward
//	replica.go         querying the replica when the owner is late
//	failure_policy.go  answering without an owner, as package internal/fallback decides
//	health.go          circuit breakers, probes and slow peers
//	dedup.go           deduplication of resent operations
//	cancel.go          undoing the quota usage of checks that were denied while their owner was late
//	owed.go            late delivery of operations that were answered without their owner ("owed" operations)
//	multilimit.go      checks of several limits that are allowed together or not at all
//	colocated.go       such checks that one owner decides in one step
//	pause.go           pausing a key
//	lease.go           releasing and renewing the slots of concurrency limits
//	thresholds.go      events for keys that reach a threshold of their quota
//	metrics.go         Prometheus metrics
//	top_keys.go        the keys with the most denials or checks
//	older_nodes.go     support for members that run an older release
//
// The parts that need no routing are in packages below internal/. Among them is kinds, the table of how each kind of
// limit behaves in a failure.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package node

import (
	"context"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/alarms"
	"github.com/tokenring/tokenring/node/internal/debts"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/internal/demand"
	"github.com/tokenring/tokenring/node/internal/denials"
	"github.com/tokenring/tokenring/node/internal/localshare"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

// Config has the parts and settings of a node. A field with the zero value gets the default that its comment names.
type Config struct {
	ID      string  // the node's name, which answers report in Answer.Node
	Boot    uint64  // the node's incarnation: a random number that identifies this run of its process
	Store   Store   // decides the checks of the partitions that this node owns
	Holders Holders // finds the owner of a partition; nil if all nodes share one store, so that every node decides
	Peers   Peers   // forwards checks to other nodes
	Redis   Store   // the store for the failure policy "redis"; nil if this node has none

	Observer Observer // receives the node's answers; may be nil
	Witness  Witness  // default: Holders, if that is a Witness

	Limits       *limits.Set   // the limits that apply until SetLimits is called; default: limits.Default
	InlinePolicy limits.Policy // the failure policy for inline limits, which a check carries itself
	Budget       time.Duration // how long a check may wait for its owner, including any fallback to Redis; default: 100 ms
	MaxBytes     int64         // memory limit for the buckets of the failure policy "local", and again for usage queued for unreachable owners; 0 for none
	MaxKeys      int           // maximum number of buckets of the failure policy "local", and of keys with usage queued for their owners; default: 1 000 000
	Clock        *bucket.Clock // wall clock for the buckets of the failure policy "local"; default: the machine's clock
	Metrics      prometheus.Registerer
	Logger       *slog.Logger // not used: this package logs nothing
}

// Node decides checks. Its methods may be called concurrently, except where they say otherwise.
type Node struct {
	config        Config
	limitsMu      sync.Mutex // serializes updates of the field limits; readers need no lock
	limits        atomic.Pointer[countedLimits]
	owners        Holders
	replicas      replicaFinder // nil if Config.Holders cannot locate replicas
	peers         atomic.Pointer[peerTable]
	protocol      atomic.Int64      // highest version of the peer protocol that all members speak
	localShare    *localshare.Share // enforces this node's fraction of each limit, for the failure policy "local"
	shareBuckets  *bucket.Store     // holds the buckets of localShare
	owed          *debts.Book       // operations that were answered here and have yet to reach their owners
	settling      chan struct{}     // a semaphore of size 1, so that only one goroutine at a time sends the operations in owed
	receipts      *dedup.Receipts   // ids of the operations from other nodes that were applied here
	storeIDs      *dedup.Stream     // issues the ids by which a shared store (Redis) recognizes resent operations
	recentDenials *denials.Recent   // keeps recently denied keys denied when their owner times out
	floods        *denials.Floods   // denies keys that are denied repeatedly, without a request to their owner
	demand        *demand.Tracker   // estimates whether multi-limit checks compete for a bucket's last tokens
	metrics       *metrics
	batches       sync.Pool

	lateOwnerAlarms *alarms.Clock[waitingGroup] // timers that query a partition's replica when its owner is slow to respond
	thresholds      ThresholdObserver           // nil if Config.Observer does not report quota thresholds
	queuedNotices   noticeQueue

	stop      chan struct{}
	running   sync.WaitGroup
	closeOnce sync.Once
}

// New returns a node. It knows no other nodes until SetPeers is called. Start begins its background work.
func New(c Config) *Node {
	if c.Limits == nil {
		c.Limits = limits.Default(limits.Allow)
	}
	if c.Budget == 0 {
		c.Budget = 100 * time.Millisecond
	}
	shares := bucket.New(bucket.Config{Shards: ring.Partitions, MaxKeys: c.MaxKeys, MaxBytes: c.MaxBytes, Elastic: true, Clock: c.Clock})
	owed := debts.NewBook(shares.MaxKeys(), c.MaxBytes)
	n := &Node{
		config:        c,
		owners:        c.Holders,
		localShare:    localshare.New(shares),
		shareBuckets:  shares,
		owed:          owed,
		settling:      make(chan struct{}, 1),
		receipts:      dedup.NewReceipts(isMoved),
		storeIDs:      dedup.NewStream(),
		recentDenials: denials.NewRecent(),
		floods:        denials.NewFloods(),
		demand:        demand.NewTracker(),
		metrics:       newMetrics(c.Metrics),
		batches:       sync.Pool{New: func() any { return new(batch) }},
		stop:          make(chan struct{}),
	}
	if n.owners == nil {
		n.owners = sharedStoreOwners{c.Boot}
	}
	if c.Witness == nil {
		n.config.Witness, _ = c.Holders.(Witness)
	}
	n.replicas, _ = c.Holders.(replicaFinder)
	n.thresholds, _ = c.Observer.(ThresholdObserver)
	n.lateOwnerAlarms = alarms.New(n.startReplicaQuery)
	n.SetProtocol(math.MaxInt)
	n.SetLimits(c.Limits)
	if m, ok := c.Store.(memoryStore); ok {
		m.buckets.FollowEdits(func(t *bucket.Take) { applyOwnRule(n.limits.Load().Set, t) })
	}
	n.peers.Store(&peerTable{nodes: 1})
	n.metrics.registerGauges(n)
	return n
}

// Start begins the background work: it delivers the operations that were answered while their owners were unreachable,
// and probes nodes and stores that have stopped responding.
func (n *Node) Start() {
	n.shareBuckets.Start()
	n.every(settleInterval, n.settleOnce)
	n.running.Go(n.probeLoop)
	n.every(topWindow, n.rotateTopKeys)
}

// every calls f at an interval in the background, until the node closes.
func (n *Node) every(interval time.Duration, f func()) {
	n.running.Go(func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			select {
			case <-n.stop:
				return
			case <-tick.C:
				f()
			}
		}
	})
}

// Close ends the background work and waits for it. It may be called twice.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() { close(n.stop) })
	n.running.Wait()
	return n.shareBuckets.Close(ctx)
}

// SetLimits replaces the limits. Checks that have already begun keep the old ones.
func (n *Node) SetLimits(set *limits.Set) {
	n.limitsMu.Lock()
	defer n.limitsMu.Unlock()
	before := n.limits.Load()
	var others []string
	if before != nil {
		others = before.extraNames
	}
	n.limits.Store(n.metrics.withCounts(before, set, others))
}

// Limits returns the current limits.
func (n *Node) Limits() *limits.Set { return n.limits.Load().Set }

// SetMaxBytes changes Config.MaxBytes.
func (n *Node) SetMaxBytes(bytes int64) {
	n.shareBuckets.SetMaxBytes(bytes)
	n.owed.SetMaxBytes(bytes)
}

// SetOthers replaces the extra values of the metrics label "limit", which are for checks that carry their own limit
// parameters: see Check.Bucket. No name may be that of a defined limit.
func (n *Node) SetOthers(names []string) {
	n.limitsMu.Lock()
	defer n.limitsMu.Unlock()
	before := n.limits.Load()
	n.limits.Store(n.metrics.withCounts(before, before.Set, names))
}

// Counts reports whether the metrics have counters for this limit name.
func (n *Node) Counts(limit string) bool { return n.limits.Load().named(limit).counts != nil }

// SetProtocol sets the highest version of the peer protocol that all members speak. Checks whose rules need a higher
// version go to their failure policies, because an older node would misread those rules.
func (n *Node) SetProtocol(version int) { n.protocol.Store(int64(version)) }

// Identify returns the header that gateways use as the key of a limit, or "" if they use the client's IP address.
func (n *Node) Identify(limit string) string {
	if r := n.limits.Load().Resolve(limit, ""); r != nil {
		return r.Identify
	}
	return ""
}

// PlanFrom returns the HTTP header from which gateways read the client's plan (such as "free" or "pro") for a limit, or
// "" if there is none.
func (n *Node) PlanFrom(limit string) string {
	if r := n.limits.Load().Resolve(limit, ""); r != nil {
		return r.PlanFrom()
	}
	return ""
}

// Reserves reports whether a limit has max_wait, so that checks can reserve tokens and wait for them.
func (n *Node) Reserves(limit string) bool {
	r := n.limits.Load().Resolve(limit, "")
	return r != nil && r.Limit.Options().MaxWait > 0
}

// CountMissingHeader counts a gateway request that lacks the header that Identify returns for its limit.
func (n *Node) CountMissingHeader(limit string) {
	n.metrics.missingHeaders.WithLabelValues(limit).Inc()
}

// countedLimits is an immutable snapshot of all limits, with the metric counters of each.
type countedLimits struct {
	*limits.Set
	preparedLimits
	extraNames []string // the names passed to SetOthers
	// hidden has, for each limit that was changed to deny or allow everything, its last rule that used buckets. Those
	// buckets still exist, and refunds and charges for earlier requests must reach them: see useHiddenRule.
	hidden map[string]*limits.Rule

	undefined    *topKeyTracker // the undefined limit names that checks use most; shared by all snapshots
	unknownPlans *prometheus.CounterVec
}

// ruleWithBuckets returns the base rule of a limit, without per-key overrides. If that rule allows or denies everything,
// and so uses no buckets, it returns the limit's last rule that did use them, or nil.
func (l *countedLimits) ruleWithBuckets(name string) *limits.Rule {
	if r := l.Resolve(name, ""); r != nil && r.Limit.Burst() > 0 {
		return r
	}
	return l.hidden[name]
}

// hiddenRuleIn is for a limit that allows or denies everything in the next set, and so needs no buckets there. It
// returns the limit's last rule that did use buckets, or nil. That is the newer of the rule that this node has seen and
// the one recorded in next. Either can be missing: this node may have missed an edit, and older releases record none.
func (l *countedLimits) hiddenRuleIn(next *limits.Set, name string) *limits.Rule {
	carried := next.Hidden(name)
	if l.Set == nil {
		return carried
	}
	seen := l.ruleWithBuckets(name)
	if carried == nil || (seen != nil && seen.Version >= carried.Version) {
		return seen
	}
	return carried
}

// isBanned reports whether the key of a bucket is banned.
func (l *countedLimits) isBanned(id bucketID) bool {
	rule := l.Resolve(id.name, "")
	return rule != nil && l.Resolve(id.name, rule.Key(id.key)).Layer(limits.Ban) != nil
}

// Holders finds the owner of a partition.
type Holders interface {
	// Route returns the incarnation of the node that owns a partition, and the epoch of its ownership. The incarnation
	// is 0 if no owner is known.
	Route(partition int) ownership.Route
	// Missed reports that a check was sent to a node that does not own its partition. If that was another node, named
	// is the epoch in its response. If it was this node, named is zero.
	Missed(partition int, named ownership.Epoch)
	// Changed returns a channel that is closed at the next change of a partition's owner, or of this node's role for a
	// partition (such as owner or replica).
	Changed() <-chan struct{}
}

// sharedStoreOwners routes every partition to this node. It is used if all nodes share one store, so that each node
// decides its own checks.
type sharedStoreOwners struct{ self uint64 }

func (e sharedStoreOwners) Route(partition int) ownership.Route {
	return ownership.Route{Partition: partition, To: e.self}
}
func (sharedStoreOwners) Missed(int, ownership.Epoch) {}
func (sharedStoreOwners) Changed() <-chan struct{}    { return nil }

// An Observer receives the answers of a node. Its methods run concurrently on the request path, and must not keep their
// arguments after they return.
type Observer interface {
	// Answered receives checks with their final answers. Each part of a multi-limit check has the answer of its own limit.
	Answered(checks []Check, answers []Answer)
	// Decided receives the outcome of an operation that has started a lockout or a pause of its key, or whose quota reports usage
	// thresholds. That includes operations that reach their owner late, after the client got its answer.
	Decided(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome)
}
