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

// If an owner is late, the replica can deny (invariant I16). Failing open should spare honest clients, and not free those that
// are already stopped.
//
//	          0                      half of the timeout                    timeout
//	owner     ├── take ─────────────────────────────────────────────────────┤
//	replica                          ├── advisory dry run ──┤               └─> denied, or the failure policy
//
// The owner keeps its whole timeout, and its response always wins. The replica is asked at once if the owner was late the
// last time too. It counts nothing, so it can only deny: a key that it would allow is left to the failure policy.
//
// Three rules keep the questions from deepening an overload. An overloaded node reads only the replicas that it keeps itself.
// A key that its replica has just denied is not asked for again. And a replica gets at most maxQuestions at a time from a node,
// so the slower it responds, the fewer it gets.

const (
	// So many advisory dry runs may be in flight to one node, and to one whose breaker is open.
	maxDryRunsInFlight  = 2048
	maxDryRunsIfFailing = 256
	// maxGuesses is how many nodes are asked at most, if it is not known which of them has a replica.
	maxBroadcastPeers = 5
)

// A replicaFinder is a [Holders] that knows where replicas are: see [ownership.Machine.Replica].
type replicaFinder interface {
	Replica(partition int) (boot uint64, known bool)
}

// A wait is a group that waits for its owner.
type waitingGroup struct {
	ctx   context.Context
	group *group
}

// An inquiry asks the replicas about the undecided takes of one group.
type replicaQuery struct {
	requests   []replicaRequest // by take
	begin      time.Time        // of the group's first try
	timeout    time.Duration    // timeout of the replicas
	skipsOwner bool             // its breaker is open, so it was not sent the takes
	queriedAt  time.Time        // of the verdicts, or before

	// An inquiry in the background has these. Its verdicts may be read once done is closed.
	cancel context.CancelFunc
	done   chan struct{}
}

// A question is what a replica is asked about a take.
type replicaRequest struct {
	dryRun  bucket.Take    // zero if no replica is asked
	sent    bool           // the take may have counted at the owner
	verdict bucket.Outcome // with an error if no replica has given one
}

// These stand in place of a verdict.
var (
	errNoVerdict  = errors.New("no replica has responded")
	errJustDenied = errors.New("the replica was not asked, since it has just denied the key")
)

// watch lets an inquiry begin if the owner of a group is late. Until unwatch, the caller must not change the group's takes, nor
// its outcomes after the first try.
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

// mayInquire reports whether a group has checks of callers, and no inquiry yet.
func (n *Node) mayQueryReplicas(g *group) bool {
	return n.replicas != nil && g.batch != nil && g.batch.purpose == fallback.Check && g.query == nil
}

func (n *Node) stopLateAlarm(g *group) {
	if g.alarmSet {
		n.lateOwnerAlarms.Stop(&g.alarm)
		g.alarmSet = false
	}
}

// beginInquiry starts the inquiry of a group whose owner is late. It does not block.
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

// awaitReplicas completes the inquiry of a group with undecided takes. If the owner has failed early, it makes one.
func (n *Node) awaitReplicas(ctx context.Context, g *group) {
	if g.query != nil {
		<-g.query.done
	} else if n.mayQueryReplicas(g) {
		g.query = newReplicaQuery(g)
		n.queryReplicas(ctx, g.query)
	}
}

// endInquiry ends the inquiry of a group, which is still running if the owner has responded after all.
func (g *group) endReplicaQuery() {
	if query := g.query; query != nil && query.cancel != nil {
		query.cancel()
		<-query.done
	}
	g.query = nil
}

// timeForReplicas returns the rest of the timeout. Less than half is left only after a pause of this process, which does not
// count against the replicas.
func (g *group) timeForReplicas() time.Duration {
	return max(g.timeout-time.Since(g.begin), g.timeout/2)
}

func newReplicaQuery(g *group) *replicaQuery {
	all := make([]replicaRequest, len(g.takes))
	for i, at := range g.positions {
		q, t := &all[i], &g.takes[i]
		q.verdict.Err = errNoVerdict
		err := ErrLate // while the first try is in flight
		if g.tried {
			err = g.outs[i].Err
		}
		// A multi-limit check begins with peeks. They stand for its takes here, since it may have no time left for those.
		cost := max(t.Wanted(), g.batch.checks[at].Cost)
		if cost <= 0 || !isOwnerFailure(err) || !needsReplica(g.batch.rules[at]) {
			continue
		}
		q.dryRun = advisoryOf(*t, cost)
		q.sent = t.Op().Consumes() && (t.Repeat || errors.Is(err, ErrLate))
	}
	skipsOwner := g.tried && g.outs[0].Err == errBreakerOpen
	return &replicaQuery{requests: all, begin: g.begin, timeout: g.timeForReplicas(), skipsOwner: skipsOwner}
}

// hasLateOwner reports whether a take has failed in a way that says nothing about its bucket.
func isOwnerFailure(err error) bool {
	return err != nil && err != bucket.ErrFull && err != errTooOld && !errors.Is(err, bucket.ErrLimit)
}

// needsReplica reports whether a denial by the replica could change a response. Slots are left out: their releases wait for the
// same owner, so the replica would deny keys whose slots are free.
func needsReplica(r *limits.Rule) bool {
	enforced := !r.Shadow && !r.Unlimited
	return enforced && r.OnFailure != limits.Deny && !kindOf(r.Limit).row().Leases
}

// advisoryOf returns the advisory dry run that gets the verdict of a take with this cost.
func advisoryOf(t bucket.Take, cost int64) bucket.Take {
	t = peekOf(t)
	t.DryCost, t.Advisory = cost, true
	t.Held, t.Locks = false, false
	t.DropIfLate = false
	return t
}

// inquire gets the verdicts of an inquiry. Without time, it reads only the replicas on this node.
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

// askWithOwnerInReserve asks the replicas, and if they are late also an owner whose breaker is open. That may have resumed, or be
// paused only because the replica has failed.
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

// askNodes sends each group of questions to its node, all at once.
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

// collect takes the responses to a batch of questions.
func (query *replicaQuery) collect(byNode *batch) {
	waited := time.Since(query.begin)
	for _, g := range byNode.groups {
		for j, i := range g.positions {
			query.requests[i].accept(&g.outs[j], waited)
		}
	}
}

// accept takes the response of one node, some time after the take was first sent. Of several, a denial wins.
func (q *replicaRequest) accept(o *bucket.Outcome, waited time.Duration) {
	mayBeOwnTokens := q.sent && o.Unchanged > 0 && o.Unchanged <= waited
	if o.Err == nil && !mayBeOwnTokens && !q.isDenied() {
		q.verdict = *o
	}
}

func (q *replicaRequest) isDenied() bool {
	return (q.verdict.Err == nil && !q.verdict.Allowed) || q.verdict.Err == errJustDenied
}

// nodesToAsk returns the boot of the replica of a partition, if it has one. A small cluster asks all nodes if that is not known, or if
// the replica is slow while it takes over: the former owner may be back.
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

// askReplica sends a group of questions to another node, once that has room for them.
func (n *Node) sendDryRunsToPeer(ctx context.Context, timeout time.Duration, g *group) {
	setErr(g.outs, errNoVerdict)
	p := n.peers.Load().byIncarnation[g.to]
	if p == nil || timeout <= 0 {
		return
	}
	// An open breaker lags behind a node that has resumed, and no other node could give the verdict. So that gets some questions too.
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
	// A node that needs more than half of the timeout can still decide its own checks.
	if err := healthOf(ctx, g.outs); err == nil || timeout > n.config.Budget/2 {
		p.breaker.Record(err)
	}
}

// deniedByReplica returns the cost that the replica has denied for take i of a group, or 0. It passes a new verdict on to the
// recent denials.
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

// advise responds to advisory dry runs. Buckets that are no current replica, such as those from a
// disk, give no verdict, since they may have missed a refund.
func (n *Node) serveDryRuns(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		if partition := takes[i].Partition; n.hasReplica(partition) {
			n.config.Store.Take(ctx, takes[i:i+1], outs[i:i+1])
		} else {
			outs[i] = bucket.Outcome{Err: &MovedError{n.owners.Route(partition).Epoch}}
		}
	}
}

// markExhausted marks the outcomes of the takes that this node would deny if it were not paused. It may wait for a member that
// has the only replica, and nobody else could deny them then.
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
