package node

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
)

// redialInterval is how long a check waits before it retries a node to which no connection is open.
const redialInterval = 5 * time.Millisecond

// minFairTimeout is the shortest timeout within which a healthy node can be expected to respond. A request that fails
// with less time does not count against the node's circuit breaker.
const minFairTimeout = 5 * time.Millisecond

var (
	errNoOwner = errors.New("no node holds the partition")
	errTooOld  = errors.New("some members are too old for this kind of limit")
)

// noEligibleNode is a sentinel for group.to. It marks the checks that no node may decide, because some members run a
// release that is too old for them: see SetProtocol.
const noEligibleNode = math.MaxUint64

// sendFirstAttempt sends a group of checks to their owner for the first time. The timeout starts here.
func (n *Node) sendFirstAttempt(ctx context.Context, b *batch, g *group) {
	g.begin = g.clock.Now()
	g.routesChanged = n.owners.Changed() // fetched before sending, so that no change during the request is missed
	if n.config.Holders == nil {
		g.mayOwe = slices.ContainsFunc(g.positions, func(at int) bool {
			return b.rules[at].OnFailure == limits.Local || keepsUsage(b.rules[at].Limit)
		})
	}
	g.batch = b
	g.timeout = n.ownerTimeout(b, g)
	isSlow := n.pathTo(g.to) == pathForwarded && n.isSlow(g.to)
	if isSlow || n.recentDenials.IsCounting(g.begin) {
		n.markExpectedDenials(g)
	}
	n.send(ctx, g.timeout, g)
	g.tried = true
}

// ownerTimeout returns the part of a batch's timeout that the owner of a group gets. That is half if a check has the
// failure policy "redis", which may need the other half, and otherwise all of it. It is 0 for the peeks that begin a
// multi-limit check if an owner is slow, since too little time would be left to take the tokens.
func (n *Node) ownerTimeout(b *batch, g *group) time.Duration {
	if b.peekPhase && (b.skipPeeks || n.isSlow(g.to)) {
		return 0
	}
	for _, at := range g.positions {
		if b.rules[at].OnFailure == limits.Redis {
			return b.timeout / 2
		}
	}
	return b.timeout
}

// markExpectedDenials sets DropIfLate on the takes that this node will deny if their owner is late, so that the owner
// does not spend tokens on checks that were already denied. The prediction depends on how many tokens failure policies
// have allowed for the key. OwnerWorked updates that count first, so that the later verdict matches the prediction.
func (n *Node) markExpectedDenials(g *group) {
	ownerWorkedUntil := n.workedUntil(g.to, g.begin)
	for i := range g.takes {
		t := &g.takes[i]
		n.recentDenials.OwnerWorked(t, ownerWorkedUntil)
		if !t.DropIfLate && t.Op() == bucket.OpTake {
			t.DropIfLate = n.recentDenials.WillDeny(t)
		}
	}
}

// send makes one attempt to decide the takes of a group at its node, and waits at most timeout for the outcomes. If no
// time is left, only takes for this node's own memory are decided.
func (n *Node) send(ctx context.Context, timeout time.Duration, g *group) {
	switch path := n.pathTo(g.to); {
	case g.to == noEligibleNode:
		setErr(g.outs, errTooOld)
	case path == pathLocal:
		n.takeFromOwnStore(ctx, g.takes, g.outs)
	case timeout <= 0:
		setErr(g.outs, errTimeout)
	case path == pathRedis:
		n.sendToSharedStore(ctx, g)
	case g.to == 0:
		setErr(g.outs, errNoOwner)
	default:
		n.sendToPeer(ctx, timeout, g)
	}
}

// takeFromOwnStore applies takes to this node's own store. If the store does not own a partition, it reports that to
// Holders, so that this node takes ownership at once if it is the intended owner.
func (n *Node) takeFromOwnStore(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	set := n.limits.Load()
	for i := range takes {
		if set.Protect(&takes[i]) {
			adaptToLimitKind(&takes[i])
		}
		if takes[i].Age > 0 {
			takes[i].Timeout = n.ageSlack(takes[i].Limit)
			n.witnessLate(set, &takes[i])
		}
	}
	n.config.Store.Take(ctx, takes, outs)
	for i := range outs {
		if outs[i].Err == bucket.ErrNotHeld {
			n.owners.Missed(takes[i].Partition, ownership.Epoch{})
		}
	}
}

// sendToSharedStore decides the takes of a group in the store that all nodes share, which is Redis.
func (n *Node) sendToSharedStore(ctx context.Context, g *group) {
	begin := time.Now()
	n.storeIDs.Number(g.takes, g.to, g.mayOwe) // deduplication ids cost memory in Redis, so only operations that may be resent get one
	n.takeFromOwnStore(ctx, g.takes, g.outs)
	markInDoubt(g.takes, g.outs, begin.UnixNano())
}

// sendToPeer forwards the takes of a group to another node, unless that node's circuit breaker is open.
func (n *Node) sendToPeer(ctx context.Context, timeout time.Duration, g *group) {
	p := n.peers.Load().byIncarnation[g.to]
	if p == nil {
		setErr(g.outs, ErrDown)
		return
	}
	if p.breaker.IsOpen() {
		setErr(g.outs, errBreakerOpen)
		p.counts.count(errBreakerOpen)
		return
	}
	p.ids.Number(g.takes, g.to, true)
	n.setLateAlarm(ctx, g)
	n.config.Peers.Take(ctx, timeout, p.Peer, g.takes, g.outs)
	n.stopLateAlarm(g)
	markInDoubt(g.takes, g.outs, 0)

	err := healthOf(ctx, g.outs)
	hadEnoughTime := timeout >= min(minFairTimeout, n.config.Budget/2)
	if err == nil || hadEnoughTime {
		p.breaker.Record(err)
	}
	p.counts.count(err)
}

func setErr(outs []bucket.Outcome, err error) {
	for i := range outs {
		outs[i] = bucket.Outcome{Err: err}
	}
}

// retryUntilDecided resends the takes that the first attempt has left undecided. Their partitions may have moved, so
// each retry goes to the current owner. It returns when no retry could decide a take, or when the timeout has passed.
func (n *Node) retryUntilDecided(callerCtx context.Context, g *group) {
	if !n.canRetryAny(g) {
		return
	}
	ctx, cancel := context.WithDeadlineCause(callerCtx, g.begin.Add(g.timeout), errTimeout)
	defer cancel()
	routesChanged := g.routesChanged
	redialDue := false
	for n.canRetryAny(g) && ctx.Err() == nil {
		latest := n.owners.Changed() // each change replaces the channel
		retries, awaitsConnection := n.groupRetries(g, redialDue || latest != routesChanged)
		routesChanged = latest
		redialDue = false

		// If the owner is slow, its replica is queried too. That query gets callerCtx instead of ctx, since it must be
		// able to run past the deadline if this process has stalled.
		n.setLateAlarm(callerCtx, g)
		for i := range retries.groups {
			n.send(ctx, g.timeout, &retries.groups[i])
		}
		if len(retries.groups) == 0 {
			redialDue = waitForChange(ctx, routesChanged, awaitsConnection)
		}
		n.stopLateAlarm(g)

		for i := range retries.groups {
			retry := &retries.groups[i]
			g.mergeRetry(retry, n.idOf(retry.to))
		}
	}
}

// canRetryAny reports whether a retry could decide any of the failed takes of a group.
func (n *Node) canRetryAny(g *group) bool {
	for range n.retriable(g) {
		return true
	}
	return false
}

// retriable yields the start and the end of the failed takes of a group that a retry could decide: of each single one, and
// of each series of linked ones, which are retried together or not at all.
func (n *Node) retriable(g *group) iter.Seq2[int, int] {
	return func(yield func(begin, end int) bool) {
		for begin, end := 0, 0; begin < len(g.outs); begin = end {
			end = begin + 1
			if g.outs[begin].Err == nil {
				continue
			}
			canRetry := n.canRetry(g, begin)
			for ; g.takes[end-1].Linked && end < len(g.outs) && g.outs[end].Err != nil; end++ {
				canRetry = canRetry && n.canRetry(g, end)
			}
			if canRetry && !yield(begin, end) {
				return
			}
		}
	}
}

// canRetry reports whether the failed take i could still be decided, by another node or at a later time.
func (n *Node) canRetry(g *group, i int) bool {
	err := g.outs[i].Err
	switch {
	case n.belowMinNodes():
		return false
	case errors.Is(err, ErrLost):
		return n.canResendAfterLoss(g, i)
	case errors.Is(err, errBreakerOpen):
		return n.owners.Route(g.takes[i].Partition) != g.routes[i]
	}
	isChangingOwner := isMoved(err) || err == bucket.ErrFrozen || err == bucket.ErrNotHeld || err == errNoOwner
	return isChangingOwner || errors.Is(err, ErrDown)
}

// canResendAfterLoss reports whether take i may be sent again after its connection was lost, although it may have been
// applied.
func (n *Node) canResendAfterLoss(g *group, i int) bool {
	t := &g.takes[i]
	if t.Repeat && n.receiversDeduplicate() {
		return true
	}
	// Without deduplication every resend may count again, so an operation that is not idempotent is resent only once.
	op := t.Op()
	hasUsedItsResend := g.resentAfterLoss[i] && op.NeedsID()
	return op.MayRetry() && !hasUsedItsResend
}

// groupRetries returns the undecided takes that should be resent now, grouped by their current owner. A take is resent
// if its route has changed, or if it has lost its connection for the first time. Takes for this node and for
// disconnected nodes are also resent if mayHaveChanged is set, which says that ownership has changed or redialInterval
// has passed. awaitsConnection reports whether any take failed for lack of a connection.
func (n *Node) groupRetries(g *group, mayHaveChanged bool) (retries batch, awaitsConnection bool) {
	for i, end := range n.retriable(g) {
		t, err := &g.takes[i], g.outs[i].Err
		if moved, ok := errors.AsType[*MovedError](err); ok && moved.To.After(g.routes[i].Epoch) {
			n.owners.Missed(t.Partition, moved.To)
		}
		route := n.owners.Route(t.Partition)

		// A second lost connection is treated like a missing one, so that repeated losses do not cause a busy loop.
		isLost := errors.Is(err, ErrLost)
		isFirstLoss := isLost && !g.resentAfterLoss[i]
		isDown := errors.Is(err, ErrDown) || (isLost && !isFirstLoss)
		if isDown {
			awaitsConnection = true
		}

		isRerouted := route != g.routes[i]
		mayHaveRecovered := mayHaveChanged && (isDown || route.To == n.config.Boot)
		if !isRerouted && !isFirstLoss && !mayHaveRecovered {
			continue
		}
		for j, retry := range retriesFor(g.takes[i:end], route.To) {
			if isFirstLoss {
				g.markResentAfterLoss(i + j)
			}
			g.routes[i+j] = route
			retries.add(route, i+j, &retry)
		}
	}
	return retries, awaitsConnection
}

// waitForChange waits until ownership changes or ctx ends. If awaitsConnection is set, it waits at most redialInterval,
// and reports whether that time has passed.
func waitForChange(ctx context.Context, changed <-chan struct{}, awaitsConnection bool) (redialDue bool) {
	var redial <-chan time.Time
	if awaitsConnection {
		t := time.NewTimer(redialInterval)
		defer t.Stop()
		redial = t.C
	}
	select {
	case <-ctx.Done():
	case <-changed:
	case <-redial:
		return true
	}
	return false
}

// path says where a check was decided: by this node, by another one, or by a store that all nodes share.
type path int

const (
	pathLocal path = iota
	pathForwarded
	pathRedis
	paths // the number of paths
)

// pathTo returns whether a check for the node with this incarnation is decided locally, in a shared store, or by
// another node.
func (n *Node) pathTo(to uint64) path {
	switch {
	case to != n.config.Boot:
		return pathForwarded
	case n.config.Holders == nil:
		return pathRedis
	}
	return pathLocal
}

// Peers sends takes to other nodes: outs[i] is the outcome of takes[i], and budget is the timeout for the response. A
// take whose outcome has the error ErrLost or ErrLate may have been applied. Other goroutines may read the takes during
// the call.
type Peers interface {
	Take(ctx context.Context, budget time.Duration, to Peer, takes []bucket.Take, outs []bucket.Outcome)
}

// ErrLost says that the connection to a node ended after a request was sent and before its response arrived.
var ErrLost = errors.New("connection lost before the answer")

// ErrLate says that a request was sent to a node, which has not responded in time.
var ErrLate = errors.New("no answer in time")

// ErrDown says that a request was not sent, since the node cannot be reached.
var ErrDown = errors.New("not connected")

// ErrNoIDs says that an operation which may already have been applied was not sent again, since its receiver is not
// known to deduplicate operations by id. It wraps ErrDown.
var ErrNoIDs = fmt.Errorf("%w to a node that knows the ids of operations", ErrDown)
