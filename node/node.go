// Package node decides checks. If this node holds the partition of a check, its own store decides. Otherwise
// the node asks the holder.
//
//	client ──> front end (transport) ──> Node.Check ──> decideBatch
//	    1. limit   resolve           the name of the limit becomes a rule, which travels with the check
//	    2. place   place             limit and key are hashed into a partition, whose route names a node
//	    3. decide  askUntilDecided   this node's Store.Take, or one message to the holder, which does the same
//	    4. fail    applyPolicies     no decision came in time: the replica may deny, or else the failure policy responds
//	<── Answer
//
// The files follow these steps: batch.go has all four in short, forward.go calls the owner, replica.go the replica, and
// failure.go carries out what internal/fallback decides. remote.go answers the questions of other nodes. joint.go decides checks of
// several limits that are allowed together or not at all. lease.go releases the slots of concurrency limits, and notices.go
// reports the thresholds of quotas.
// The parts that need no routes are below internal/, among them the table of how each kind behaves in a failure.
//
// The checks of one call are grouped by the node that decides them. So a call costs one message for each
// other node, and checks of one bucket stay in their order. To find the node takes one atomic read. A check
// that this node decides allocates nothing and takes 0.4 µs: a quarter of that is the bucket, a quarter the
// clock.
//
// Partitions move from node to node, so a node may be asked for a partition that it does not hold. It then
// charges nothing, and answers with the epoch in which the partition is held, as far as it knows. The node
// that asked follows only an epoch that is newer than that of its own route, so a check never goes in a
// circle. At times no node can decide: the partition is being handed over, or its holder has died and no
// other node has claimed it yet. The check then waits for the next change of a route or a role, within its
// time budget.
//
// An operation applies once, even if it is sent again after a timeout or a lost connection: see once.go. The
// answer of a holder counts, even if the partition has moved to another node meanwhile.
package node

import (
	"context"
	"log/slog"
	"math"
	"slices"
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

// Config says what a node is made of. Zero values stand for the defaults, which are named last.
type Config struct {
	ID      string
	Boot    uint64
	Store   Store   // decides for the partitions that this node holds
	Holders Holders // nil if all nodes share one store, so that every node decides
	Peers   Peers
	Redis   Store // for the failure policy redis; nil if this node has no Redis

	Observer Observer // may be nil

	Limits       *limits.Set   // in force until SetLimits; limits.Default
	InlinePolicy limits.Policy // failure policy of limits that checks bring along
	Budget       time.Duration // longest wait for the holder and the policy redis together; 100 ms
	MaxBytes     int64         // most memory of the buckets of the policy local, and as much of owed operations; 0 for no bound
	MaxKeys      int           // most buckets of the policy local, and most keys to charge later; 1 000 000
	Clock        *bucket.Clock // of the policy local; that of this machine
	Metrics      prometheus.Registerer
	Logger       *slog.Logger // not used: this package logs nothing
}

// Node decides checks. Its methods may be called concurrently, except where they say otherwise.
type Node struct {
	config        Config
	limitsMu      sync.Mutex // held while limits is replaced
	limits        atomic.Pointer[countedLimits]
	owners        Holders
	replicas      replicaFinder // nil if holders knows of none
	peers         atomic.Pointer[peerTable]
	protocol      atomic.Int64 // see SetProtocol
	localShare    *localshare.Share
	shareBuckets  *bucket.Store // of ownShare
	owed          *debts.Book
	settling      chan struct{} // holds one while payAll or deposit runs
	receipts      *dedup.Receipts
	storeIDs      *dedup.Stream // for a shared store
	recentDenials *denials.Recent
	floods        *denials.Floods
	demand        *demand.Tracker
	metrics       *metrics
	batches       sync.Pool

	lateOwnerAlarms *alarms.Clock[waitingGroup]
	thresholds      thresholdObserver // nil if Config.Observer is none
	queuedNotices   noticeQueue

	stop      chan struct{}
	running   sync.WaitGroup
	closeOnce sync.Once
}

// New returns a node that knows no other node until SetPeers. Start begins its background work.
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
	n.replicas, _ = c.Holders.(replicaFinder)
	n.thresholds, _ = c.Observer.(thresholdObserver)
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

// Start begins the background work: it charges tokens that could not be charged in time, and probes nodes and
// stores that have stopped answering.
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

// Limits returns those that are in force.
func (n *Node) Limits() *limits.Set { return n.limits.Load().Set }

// SetMaxBytes changes Config.MaxBytes.
func (n *Node) SetMaxBytes(bytes int64) {
	n.shareBuckets.SetMaxBytes(bytes)
	n.owed.SetMaxBytes(bytes)
}

// SetOthers replaces the names under which checks with a limit of their own can be counted: see Check.Bucket. A
// name must not be that of a limit.
func (n *Node) SetOthers(names []string) {
	n.limitsMu.Lock()
	defer n.limitsMu.Unlock()
	before := n.limits.Load()
	n.limits.Store(n.metrics.withCounts(before, before.Set, names))
}

// Counts reports whether the checks of a limit are counted under this name.
func (n *Node) Counts(limit string) bool { return n.limits.Load().counts[limit] != nil }

// SetProtocol sets the highest version of the peer protocol that all members speak. The failure policies answer
// for rules that need a higher one: older nodes would decide them as other limits.
func (n *Node) SetProtocol(version int) { n.protocol.Store(int64(version)) }

// Identify returns the header by which gateways tell the clients of a limit apart, or "" for their IP
// address.
func (n *Node) Identify(limit string) string {
	if r := n.limits.Load().Resolve(limit, ""); r != nil {
		return r.Identify
	}
	return ""
}

// PlanFrom returns the header in which gateways name the plan of a limit, or "".
func (n *Node) PlanFrom(limit string) string {
	if r := n.limits.Load().Resolve(limit, ""); r != nil {
		return r.PlanFrom()
	}
	return ""
}

// Reserves reports whether a limit has max_wait.
func (n *Node) Reserves(limit string) bool {
	r := n.limits.Load().Resolve(limit, "")
	return r != nil && r.Limit.Options().MaxWait > 0
}

// CountMissingHeader counts a request of a gateway that lacks the header that Identify has returned for a limit.
func (n *Node) CountMissingHeader(limit string) {
	n.metrics.missingHeaders.WithLabelValues(limit).Inc()
}

// countedLimits has all limits at one moment, and the counters of each by its name. It never changes.
type countedLimits struct {
	*limits.Set
	extraNames []string // names of SetOthers
	counts     map[string]*checkCounts
	// hidden has the last rule with buckets of each limit that now denies or allows everything: see hiddenRule.
	hidden map[string]*limits.Rule

	undefined    *topKeyTracker // counts the names of undefined limits in place of keys; all sets share it
	unknownPlans *prometheus.CounterVec
}

// withBuckets returns the rule of a limit without its overrides, or its last one that had buckets, or nil.
func (l *countedLimits) ruleWithBuckets(name string) *limits.Rule {
	if r := l.Resolve(name, ""); r != nil && r.Limit.Burst() > 0 {
		return r
	}
	return l.hidden[name]
}

// hiddenRuleIn returns the last rule with buckets of a limit that has no buckets in the next set, or nil. It picks the
// newer of two sources, since either can be missing: this node may never have seen the rule, and an edit made by an
// older release does not carry it.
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

// bans reports whether the key of a bucket is banned.
func (l *countedLimits) isBanned(id bucketID) bool {
	rule := l.Resolve(id.name, "")
	return rule != nil && l.Resolve(id.name, rule.Key(id.key)).Layer(limits.Ban) != nil
}

// A Store keeps buckets and takes tokens from them: outs[i] is the outcome of takes[i]. A take is a check
// with the figures of its limit, so the store needs no list of limits.
type Store interface {
	Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome)
}

// Memory makes a Store of buckets in memory.
func Memory(s *bucket.Store) Store { return memoryStore{s} }

type memoryStore struct{ buckets *bucket.Store }

func (m memoryStore) Take(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	// A partition may begin to decide while this loop runs. Once it has refused a take, it gets no later one
	// of this call, so that the takes of a bucket stay in their order.
	var refused []int
	for i := range takes {
		if i%bucket.PrefetchSize == 0 {
			m.buckets.Prefetch(takes[i:])
		}
		at := slices.IndexFunc(refused, func(j int) bool { return takes[j].Partition == takes[i].Partition })
		if at >= 0 {
			outs[i] = outs[refused[at]]
			continue
		}
		outs[i] = m.buckets.Take(&takes[i])
		if outs[i].Err != nil && outs[i].Err != bucket.ErrFull {
			refused = append(refused, i)
		}
	}
}

// Holders says which node holds a partition.
type Holders interface {
	// Route returns the node to ask for a partition, by its boot, and the epoch in which that node holds it.
	// The boot is 0 if no node is known to hold the partition.
	Route(partition int) ownership.Route
	// Missed says that a node was asked for a partition that it does not hold. If it was another node, named
	// is the epoch that it answered with. If it was this node, named is zero.
	Missed(partition int, named ownership.Epoch)
	// Changed returns a channel that is closed at the next change of a route, or of this node's role for a
	// partition.
	Changed() <-chan struct{}
}

// sharedStoreHolders is used if all nodes share one store. Each node then decides all checks itself.
type sharedStoreOwners struct{ self uint64 }

func (e sharedStoreOwners) Route(partition int) ownership.Route {
	return ownership.Route{Partition: partition, To: e.self}
}
func (sharedStoreOwners) Missed(int, ownership.Epoch) {}
func (sharedStoreOwners) Changed() <-chan struct{}    { return nil }

// An Observer learns what a node has answered. Its methods run on the request path and concurrently, and must not keep their
// arguments.
type Observer interface {
	// Answered gets checks with their final answers. Each part of a joint check has the answer of its own limit.
	Answered(checks []Check, answers []Answer)
	// Decided gets the outcome of a take that has locked its key, or whose rule has thresholds. That includes usage which this node
	// has owed.
	Decided(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome)
}
