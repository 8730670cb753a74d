package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
)

// If an owner is late, the replica of its partition can deny a check (invariant I16). Failing open should spare
// well-behaved clients, but must not let through those that have already exhausted their limit. The replica gets an
// advisory dry run: a request that reads its copy of the bucket, changes nothing, and returns the verdict that a take
// would get.
//
//	          0                      half of the timeout                    timeout
//	owner     ├── take ─────────────────────────────────────────────────────┤
//	replica                          ├── advisory dry run ──┤               └─> denied, or the failure policy
//
// The owner keeps its whole timeout, and its response always wins. The replica is queried at once if the owner was slow
// the last time too. Since the replica counts nothing, it can only deny: a check that it would allow is left to the
// failure policy.
//
// Three rules keep these queries from making an overload worse. An overloaded node reads only the replicas that it
// stores itself. A key that its replica has just denied is not queried again. And each node has at most
// maxDryRunsInFlight dry runs in flight to another, so a slower replica gets fewer of them.

const (
	// The maximum number of dry runs in flight that ask one node for the verdict of its replicas: normally, and while
	// its circuit breaker is open.
	maxDryRunsInFlight  = 2048
	maxDryRunsIfFailing = 256
	// maxBroadcastPeers is the largest number of peers that are all queried when it is unknown which has the replica.
	maxBroadcastPeers = 5
)

// A replicaFinder is a [Holders] that knows where replicas are: see [ownership.Machine.Replica].
type replicaFinder interface {
	Replica(partition int) (boot uint64, known bool)
}

// A waitingGroup is a group of checks that waits for its owner's response. It is the argument of the timer that queries
// the replicas if the owner is slow.
type waitingGroup struct {
	ctx   context.Context
	group *group
}

// A replicaQuery asks the replicas whether they would deny the checks that their owner has not decided in time.
type replicaQuery struct {
	requests   []replicaRequest // one for each take of the group
	begin      time.Time        // when the group's first attempt started
	timeout    time.Duration    // how long the replicas have to respond
	skipsOwner bool             // the takes were not sent to the owner, because its circuit breaker is open
	queriedAt  time.Time        // when the query started, so no verdict is older than this

	// These are set only if the query runs in the background. Its verdicts may be read once done is closed.
	cancel context.CancelFunc
	done   chan struct{}
}

// A replicaRequest is the dry run that asks a replica whether it would deny one check, together with its verdict.
type replicaRequest struct {
	dryRun  bucket.Take    // the zero value if this take needs no verdict from a replica
	sent    bool           // the original take was sent to the owner, which may have applied it
	verdict bucket.Outcome // has an error until a replica responds
}

// These errors mark a replicaRequest that has no verdict from a replica.
var (
	errNoVerdict  = errors.New("no replica has responded")
	errJustDenied = errors.New("the replica was not asked, since it has just denied the key")
)

// setLateAlarm sets a timer that queries the replicas if the owner of a group of checks is slow to respond. The timer
// reads the group from another goroutine. So until stopLateAlarm, the caller must not change g.takes, nor g.outs once
// the first attempt has ended.
func (n *Node) setLateAlarm(ctx context.Context, g *group) {
	if !n.mayQueryReplicas(g) {
		return
	}
	due := g.begin
	peekFailed := func(at int) bool { return g.batch.checks[at].peekFailed }
	if !n.isSlow(g.to) && !slices.ContainsFunc(g.positions, peekFailed) {
		due = due.Add(g.timeout / 2)
	}
	g.alarmSet = true
	n.lateOwnerAlarms.Set(&g.alarm, due, waitingGroup{ctx, g})
}

// mayQueryReplicas reports whether replicas can be queried for a group: it holds callers' checks, and has no query yet.
func (n *Node) mayQueryReplicas(g *group) bool {
	return n.replicas != nil && g.batch != nil && g.batch.purpose == fallback.Check && g.query == nil
}

func (n *Node) stopLateAlarm(g *group) {
	if g.alarmSet {
		n.lateOwnerAlarms.Stop(&g.alarm)
		g.alarmSet = false
	}
}

// startReplicaQuery asks the replicas, in the background, about a group of checks whose owner is slow. A timer calls it,
// so it must not block.
func (n *Node) startReplicaQuery(w waitingGroup) {
	query := newReplicaQuery(w.group)
	ctx, cancel := context.WithCancel(w.ctx)
	query.cancel, query.done = cancel, make(chan struct{})
	w.group.query = query
	go func() {
		defer close(query.done)
		n.queryReplicas(ctx, query)
	}()
}

// awaitReplicas waits for the replicas' verdicts on the checks that their owner has not decided. If the owner failed
// before the timer of setLateAlarm had started that query, it runs the query now.
func (n *Node) awaitReplicas(ctx context.Context, g *group) {
	if g.query != nil {
		<-g.query.done
	} else if n.mayQueryReplicas(g) {
		g.query = newReplicaQuery(g)
		n.queryReplicas(ctx, g.query)
	}
}

// endReplicaQuery cancels the replica query of a group and waits for its end. The query can still be running if the
// owner has responded after all.
func (g *group) endReplicaQuery() {
	if query := g.query; query != nil && query.cancel != nil {
		query.cancel()
		<-query.done
	}
	g.query = nil
}

// timeForReplicas returns the rest of the group's timeout, but at least half of it. Less is left only after a stall of
// this process, which should not shorten the time that the replicas get.
func (g *group) timeForReplicas() time.Duration {
	return max(g.timeout-time.Since(g.begin), g.timeout/2)
}

func newReplicaQuery(g *group) *replicaQuery {
	all := make([]replicaRequest, len(g.takes))
	for i, at := range g.positions {
		q, t := &all[i], &g.takes[i]
		q.verdict.Err = errNoVerdict
		err := ErrLate // assumed while the first attempt is still in flight
		if g.tried {
			err = g.outs[i].Err
		}
		// A multi-limit check begins with peeks, which have no cost. Ask the replica about the check's real cost, since
		// there may be no time left for a second request.
		cost := max(t.Wanted(), g.batch.checks[at].Cost)
		if cost <= 0 || !isOwnerFailure(err) || !needsReplica(g.batch.rules[at]) {
			continue
		}
		q.dryRun = advisoryOf(*t, cost)
		if g.batch.checks[at].inOneStep {
			// A failure policy cannot fit a multi-limit check into the owner's queue of reservations. So ask without a
			// wait: the replica then denies while that queue is not empty, and the caller tries again.
			q.dryRun.MaxWait = 0
		}
		q.sent = t.Op().Consumes() && (t.Repeat || errors.Is(err, ErrLate))
	}
	skipsOwner := g.tried && g.outs[0].Err == errBreakerOpen
	return &replicaQuery{requests: all, begin: g.begin, timeout: g.timeForReplicas(), skipsOwner: skipsOwner}
}

// isOwnerFailure reports whether a take has failed because its owner was slow or unavailable. A full store, an
// unsupported limit and members that are too old are not such failures.
func isOwnerFailure(err error) bool {
	return err != nil && err != bucket.ErrFull && err != errTooOld && !errors.Is(err, bucket.ErrLimit)
}

// needsReplica reports whether a denial by the replica could change the answer for a rule. Concurrency limits are left
// out: their releases wait for the same late owner, so the replica would deny keys whose slots are in fact free.
func needsReplica(r *limits.Rule) bool {
	enforced := !r.Shadow && !r.Unlimited
	return enforced && r.OnFailure != limits.Deny && !kindOf(r.Limit).row().Leases
}

// advisoryOf returns a dry run of t with this cost, which a replica may answer from its copy of the bucket.
func advisoryOf(t bucket.Take, cost int64) bucket.Take {
	t = peekOf(t)
	t.DryCost, t.Advisory = cost, true
	t.Held, t.Locks = false, false
	t.DropIfLate = false
	return t
}

// queryReplicas sends the dry runs of a query and collects their verdicts. If the query has no time, it reads only the
// replicas on this node.
func (n *Node) queryReplicas(ctx context.Context, query *replicaQuery) {
	query.queriedAt = time.Now()
	var byNode batch
	for i := range query.requests {
		switch q := &query.requests[i]; {
		case !q.dryRun.Advisory:
		case n.recentDenials.JustConfirmed(&q.dryRun):
			q.verdict.Err = errJustDenied
		default:
			for _, incarnation := range n.replicaCandidates(q.dryRun.Partition) {
				byNode.add(ownership.Route{To: incarnation}, i, &q.dryRun)
			}
		}
	}
	if query.skipsOwner && slices.ContainsFunc(byNode.groups, func(g group) bool { return g.to != n.config.Boot }) {
		n.queryReplicasThenOwner(ctx, query, &byNode)
		return
	}
	n.sendDryRuns(ctx, query.timeout, &byNode)
	query.collect(&byNode)
}

// queryReplicasThenOwner queries the replicas. If they are late or fail, it also sends the dry runs to the owner,
// although its circuit breaker is open. The owner may have recovered. Or it may have stopped deciding only because it
// cannot reach the replica's node, and can still answer dry runs.
func (n *Node) queryReplicasThenOwner(ctx context.Context, query *replicaQuery, replicas *batch) {
	headStart := query.timeout / 2
	if slices.ContainsFunc(replicas.groups, func(g group) bool { return n.isSlow(g.to) }) {
		headStart = 0
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.sendDryRuns(ctx, query.timeout, replicas)
	}()
	timer := time.NewTimer(headStart)
	defer timer.Stop()
	select {
	case <-done:
		query.collect(replicas)
	case <-timer.C:
	}
	var owners batch
	for i := range query.requests {
		if q := &query.requests[i]; q.dryRun.Advisory && q.verdict.Err == errNoVerdict {
			owners.add(n.owners.Route(q.dryRun.Partition), i, &q.dryRun)
		}
	}
	n.sendDryRuns(ctx, query.timeout-headStart, &owners)
	<-done
	query.collect(replicas)
	query.collect(&owners)
}

// sendDryRuns sends each group of dry runs to its node, concurrently, and waits for all of them.
func (n *Node) sendDryRuns(ctx context.Context, timeout time.Duration, byNode *batch) {
	var calls sync.WaitGroup
	for i := range byNode.groups {
		if g := &byNode.groups[i]; g.to == n.config.Boot {
			n.serveDryRuns(ctx, g.takes, g.outs)
		} else {
			calls.Go(func() { n.sendDryRunsToPeer(ctx, timeout, g) })
		}
	}
	calls.Wait()
}

// collect records the responses to a batch of dry runs as the verdicts of the query.
func (query *replicaQuery) collect(byNode *batch) {
	waited := time.Since(query.begin)
	for _, g := range byNode.groups {
		for j, i := range g.positions {
			query.requests[i].accept(&g.outs[j], waited)
		}
	}
}

// accept records one node's response as the verdict. If several nodes respond, a denial wins. waited is the time since
// the take was first sent. If the owner may have applied the take, and the bucket has changed within that time, a
// denial is ignored: the take itself may have used the last tokens.
func (q *replicaRequest) accept(o *bucket.Outcome, waited time.Duration) {
	mayBeOwnTokens := q.sent && o.Unchanged > 0 && o.Unchanged <= waited
	if o.Err == nil && !mayBeOwnTokens && !q.isDenied() {
		q.verdict = *o
	}
}

func (q *replicaRequest) isDenied() bool {
	return (q.verdict.Err == nil && !q.verdict.Allowed) || q.verdict.Err == errJustDenied
}

// replicaCandidates returns the incarnations of the nodes to query for a partition: normally only the one with the
// replica, if there is one. A small cluster queries all peers if the replica's node is unknown. It also does so if that
// node is slow while it takes over the partition, since the former owner may be back.
func (n *Node) replicaCandidates(partition int) []uint64 {
	replica, known := n.replicas.Replica(partition)
	takesOverSlowly := n.isSlow(replica) && n.owners.Route(partition).To == replica
	others := n.peers.Load().byIncarnation
	switch {
	case (!known || takesOverSlowly) && len(others) <= maxBroadcastPeers:
		return slices.Collect(maps.Keys(others))
	case replica != 0:
		return []uint64{replica}
	}
	return nil
}

// sendDryRunsToPeer sends a group of dry runs to another node, as soon as the limit on dry runs in flight to it allows.
func (n *Node) sendDryRunsToPeer(ctx context.Context, timeout time.Duration, g *group) {
	setErr(g.outs, errNoVerdict)
	p := n.peers.Load().byIncarnation[g.to]
	if p == nil || timeout <= 0 {
		return
	}
	// A node whose circuit breaker is open still gets dry runs, though fewer. It may have recovered before the breaker
	// has noticed, and no other node could give the verdict.
	failing, size := p.breaker.IsOpen(), int64(len(g.takes))
	if failing {
		size *= maxDryRunsInFlight / maxDryRunsIfFailing
	}
	size = min(size, maxDryRunsInFlight)
	if !p.dryRuns.TryAcquire(size) {
		if failing {
			return
		}
		deadline := time.Now().Add(timeout)
		queued, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		if p.dryRuns.Acquire(queued, size) != nil {
			return
		}
		timeout = time.Until(deadline)
	}
	defer p.dryRuns.Release(size)
	n.config.Peers.Take(ctx, timeout, p.Peer, g.takes, g.outs)
	// A failure counts against the breaker only if the node had more than half of the timeout. A node that misses a
	// shorter deadline may still be fast enough for the checks that it owns.
	if err := healthOf(ctx, g.outs); err == nil || timeout > n.config.Budget/2 {
		p.breaker.Record(err)
	}
}

// deniedByReplica returns the cost that the replica has denied for take i of a group, or 0. It also records a new
// verdict in the cache of recent denials and in the metrics.
func (n *Node) deniedByReplica(g *group, i int) (cost int64) {
	if g.query == nil {
		return 0
	}
	q := &g.query.requests[i]
	if q.verdict.Err == nil {
		n.recentDenials.AddFromReplica(&q.dryRun, &q.verdict, g.query.queriedAt)
		n.metrics.countVerdict(q.verdict.Allowed)
	}
	if !q.isDenied() {
		return 0
	}
	return q.dryRun.DryCost
}

// serveDryRuns answers, from this node's copies of the buckets, the dry runs that are sent when an owner is slow. Copies
// that are not a current replica, such as those loaded from disk, give no verdict, since they may have missed a refund.
func (n *Node) serveDryRuns(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		if partition := takes[i].Partition; n.hasReplica(partition) {
			n.config.Store.Take(ctx, takes[i:i+1], outs[i:i+1])
		} else {
			outs[i] = bucket.Outcome{Err: &MovedError{n.owners.Route(partition).Epoch}}
		}
	}
}

// markExhausted sets Outcome.Exhausted for the takes that this node cannot decide at the moment, but whose buckets here
// would deny them. This node may have stopped deciding because it cannot reach the member with the only replica, and no
// other node could deny them then.
func (n *Node) markExhausted(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		t := &takes[i]
		paused := outs[i].Err == bucket.ErrFrozen || outs[i].Err == ErrBelowMinNodes
		isOwed := t.Age > 0
		deniable := t.Wanted() > 0 && !isOwed && !kindOf(t.Limit).row().Leases
		if !paused || !deniable || n.replicas == nil {
			continue
		}
		var verdict [1]bucket.Outcome
		n.serveDryRuns(ctx, []bucket.Take{advisoryOf(*t, t.Wanted())}, verdict[:])
		outs[i].Exhausted = verdict[0].Err == nil && !verdict[0].Allowed
	}
}

func (n *Node) hasReplica(partition int) bool {
	if n.replicas == nil {
		return false
	}
	incarnation, _ := n.replicas.Replica(partition)
	return incarnation == n.config.Boot
}
