package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/breaker"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/internal/localshare"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
)

// redial is how long a check waits before it tries a node again to which no connection is open.
const redialInterval = 5 * time.Millisecond

// fairBudget is how long a node must have had for its answer before its silence counts against it.
const minFairTimeout = 5 * time.Millisecond

var (
	errNoOwner = errors.New("no node holds the partition")
	errTooOld  = errors.New("some members are too old for this kind of limit")
)

// tooOld stands in place of a node in the group of checks that no node may decide: see SetProtocol.
const noEligibleNode = math.MaxUint64

// askFirst asks the node of a group for its takes. The time budget counts from here.
func (n *Node) sendFirstAttempt(ctx context.Context, b *batch, g *group) {
	// The channel is read before the node is asked, so a change in the meantime is not missed.
	g.begin, g.routesChanged = time.Now(), n.owners.Changed()
	if n.config.Holders == nil {
		g.mayOwe = slices.ContainsFunc(g.positions, func(at int) bool {
			return b.rules[at].OnFailure == limits.Local || keepsUsage(b.rules[at].Limit)
		})
	}
	g.batch, g.timeout = b, n.ownerTimeout(b, g)
	if n.pathTo(g.to) == pathForwarded && n.isSlow(g.to) {
		n.markExpectedDenials(g)
	}
	n.send(ctx, g.timeout, g)
	g.tried = true
}

// askBudget returns the part of the time budget for asking the holder. It is half of it if a take has the
// failure policy redis, which may need the other half, and otherwise all of it. A slow owner gets no time for the peeks of a
// multi-limit check, since the takes would then have too little.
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

// expectDenials marks the takes for a slow owner that this node will deny if it is late again. They would otherwise use the tokens
// that come back meanwhile.
func (n *Node) markExpectedDenials(g *group) {
	for i := range g.takes {
		t := &g.takes[i]
		t.DropIfLate = t.DropIfLate || t.Op() == bucket.OpTake && n.recentDenials.Has(t)
	}
}

// ask sends the takes of a group to their node once, and waits for the outcomes for at most the budget. If no
// budget is left, it takes only from buckets in the memory of this node.
func (n *Node) send(ctx context.Context, timeout time.Duration, g *group) {
	if g.to == noEligibleNode {
		setErr(g.outs, errTooOld)
		return
	}
	if timeout <= 0 && n.pathTo(g.to) != pathLocal {
		setErr(g.outs, errTimeout)
		return
	}
	if n.pathTo(g.to) == pathRedis {
		begin := time.Now()
		n.storeIDs.Number(g.takes, g.to, g.mayOwe) // ids take memory in Redis
		n.takeFromOwnStore(ctx, g.takes, g.outs)
		markInDoubt(g.takes, g.outs, begin.UnixNano())
		return
	}
	if g.to == n.config.Boot {
		n.takeFromOwnStore(ctx, g.takes, g.outs)
		return
	}
	if g.to == 0 {
		setErr(g.outs, errNoOwner)
		return
	}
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
	if err == nil || timeout >= min(minFairTimeout, n.config.Budget/2) {
		p.breaker.Record(err)
	}
	p.counts.count(err)
}

// takeHere asks this node's own store. If the store does not hold a partition, it tells Holders, so that this
// node claims the partition at once if placement names it.
func (n *Node) takeFromOwnStore(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		if takes[i].Age > 0 {
			takes[i].Timeout = n.config.Budget // the nodes of a cluster share this setting
		}
	}
	n.config.Store.Take(ctx, takes, outs)
	for i := range outs {
		if outs[i].Err == bucket.ErrNotHeld {
			n.owners.Missed(takes[i].Partition, ownership.Epoch{})
		}
	}
}

func setErr(outs []bucket.Outcome, err error) {
	for i := range outs {
		outs[i] = bucket.Outcome{Err: err}
	}
}

// askUntilDecided follows askFirst. Partitions may move meanwhile, so it asks the next holder for takes that are
// still undecided. It ends when no other try could decide a take, or when the time budget is spent.
func (n *Node) retryUntilDecided(ctx context.Context, g *group) {
	if !n.canRetryAny(g) {
		return
	}
	changed, timeout := g.routesChanged, g.timeout
	caller := ctx // an inquiry may outlast the deadline, after a pause of this process
	ctx, cancel := context.WithDeadlineCause(ctx, g.begin.Add(timeout), errTimeout)
	defer cancel()
	for woken := false; n.canRetryAny(g) && ctx.Err() == nil; {
		now := n.owners.Changed()
		again, down := n.groupRetries(g, woken || now != changed)
		changed, woken = now, false
		n.setLateAlarm(caller, g)
		for i := range again.groups {
			n.send(ctx, timeout, &again.groups[i])
		}
		if len(again.groups) == 0 {
			woken = waitForChange(ctx, changed, down)
		}
		n.stopLateAlarm(g)
		for i := range again.groups {
			g.mergeRetry(&again.groups[i], n.idOf(again.groups[i].to))
		}
	}
}

// canRetryAny reports whether another try could decide any of the undecided takes of a group.
func (n *Node) canRetryAny(g *group) bool {
	for i := range g.outs {
		if g.outs[i].Err != nil && n.canRetry(g, i) {
			return true
		}
	}
	return false
}

// canRetry reports whether take i could be decided by another node, or later.
func (n *Node) canRetry(g *group, i int) bool {
	err := g.outs[i].Err
	switch {
	case n.belowMinNodes():
		return false
	case errors.Is(err, ErrLost):
		op := g.takes[i].Op() // without an id, each repeat of a take may count
		return g.takes[i].Repeat && n.receiversDeduplicate() || op.MayRetry() && !(g.resentAfterLoss[i] && op.NeedsID())
	case errors.Is(err, errBreakerOpen):
		return n.owners.Route(g.takes[i].Partition) != g.routes[i]
	}
	return isMoved(err) || err == bucket.ErrFrozen || err == bucket.ErrNotHeld || err == errNoOwner ||
		errors.Is(err, ErrDown)
}

// askAgain returns the undecided takes that should be asked again, in groups by the node that holds them now.
// A take is asked again if it has another route, or if the connection was lost. If a route or a role has
// changed, or the time redial has passed, so are takes for this node itself and for nodes that were not
// connected. Down reports that some take waits for a connection.
func (n *Node) groupRetries(g *group, changed bool) (again batch, down bool) {
	for i := range g.outs {
		err := g.outs[i].Err
		if err == nil || !n.canRetry(g, i) {
			continue
		}
		if moved, ok := errors.AsType[*MovedError](err); ok && moved.To.After(g.routes[i].Epoch) {
			n.owners.Missed(g.takes[i].Partition, moved.To)
		}
		r := n.owners.Route(g.takes[i].Partition)
		isDown := errors.Is(err, ErrDown) || errors.Is(err, ErrLost) && g.resentAfterLoss[i] // so that repeated losses do not spin
		lost := errors.Is(err, ErrLost) && !g.resentAfterLoss[i]
		if r != g.routes[i] || lost || changed && (isDown || r.To == n.config.Boot) {
			if lost {
				g.markResentAfterLoss(i)
			}
			g.routes[i] = r
			again.add(r, i, new(retryFor(&g.takes[i], r.To)))
		}
		down = down || isDown
	}
	return again, down
}

// waitForChange waits until a route or a role changes, or ctx ends. If a connection is down, it waits for the
// time redial at most, and reports whether that time has passed.
func waitForChange(ctx context.Context, changed <-chan struct{}, down bool) bool {
	var dialed <-chan time.Time
	if down {
		t := time.NewTimer(redialInterval)
		defer t.Stop()
		dialed = t.C
	}
	select {
	case <-ctx.Done():
	case <-changed:
	case <-dialed:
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

// pathTo returns the path that leads to the node with this boot. Durations are counted by path.
func (n *Node) pathTo(to uint64) path {
	switch {
	case to != n.config.Boot:
		return pathForwarded
	case n.config.Holders == nil:
		return pathRedis
	}
	return pathLocal
}

// Peers asks other nodes: outs[i] is the outcome of takes[i]. The budget is how long the node may take to
// answer. A take whose outcome has the error ErrLost or ErrLate may have been charged. The takes may be read meanwhile.
type Peers interface {
	Take(ctx context.Context, budget time.Duration, to Peer, takes []bucket.Take, outs []bucket.Outcome)
}

// ErrLost says that the connection to a node ended after it was asked and before it answered.
var ErrLost = errors.New("connection lost before the answer")

// ErrLate says that a node was asked and has not answered in time.
var ErrLate = errors.New("no answer in time")

// ErrDown says that a node was not asked, since it cannot be reached.
var ErrDown = errors.New("not connected")

// ErrNoIDs says that an operation in doubt was not sent again, since the node is not known to recognize its id. It
// wraps ErrDown.
var ErrNoIDs = fmt.Errorf("%w to a node that knows the ids of operations", ErrDown)

// A Peer is one run of another node.
type Peer struct {
	ID   string
	Boot uint64
	Addr string // host:port of its peer port
}

// peers has all other nodes at one moment. It never changes, so it can be read without a lock.
type peerTable struct {
	byIncarnation map[uint64]*peer
	nodes         int // how many nodes share each limit under the failure policy local, this one included
	minNodesState     // see SetBelowMinNodes
	// version is higher in each newer peers. It is the version of this node's share of every limit, so
	// buckets adopt the new share when the number of nodes changes.
	version uint64
}

// A peer is another node, with what this node has learned about it.
type peer struct {
	Peer
	ids     *dedup.Stream
	breaker *breaker.Breaker
	counts  forwardCounts
	slow    atomic.Bool         // the last checks that it was sent have taken more than half of the timeout, or have failed
	dryRuns *semaphore.Weighted // advisory dry runs in flight
}

// SetPeers names the other nodes, and how many nodes share the checks, this one included. Calls must not
// overlap.
func (n *Node) SetPeers(named []Peer, nodes int) {
	old := n.peers.Load()
	next := &peerTable{byIncarnation: make(map[uint64]*peer, len(named)), nodes: max(nodes, 1), minNodesState: old.minNodesState, version: old.version + 1}
	for _, p := range named {
		if known := old.byIncarnation[p.Boot]; known != nil && known.Peer == p {
			next.byIncarnation[p.Boot] = known
		} else {
			next.byIncarnation[p.Boot] = &peer{
				Peer: p, ids: dedup.NewStream(), breaker: breaker.New(max(n.config.Budget, breakerOpensAfter)), counts: n.metrics.forwardsTo(p.ID),
				dryRuns: semaphore.NewWeighted(maxDryRunsInFlight),
			}
		}
	}
	n.peers.Store(next)
}

type minNodesState struct {
	below   bool
	healthy int
}

// SetBelowMinNodes says whether this node has stopped deciding because it reaches too few members. That state can last, so
// checks then wait for no failover. While healthyNodes is above 0, no failure policy fails open, and the policy local divides
// each limit by healthyNodes. A joining node that has yet to reach the minimum sets healthyNodes without below. Calls must
// not overlap with each other or with SetPeers.
func (n *Node) SetBelowMinNodes(below bool, healthyNodes int) {
	next := *n.peers.Load()
	next.minNodesState, next.version = minNodesState{below, healthyNodes}, next.version+1
	n.peers.Store(&next)
}

func (n *Node) belowMinNodes() bool { return n.peers.Load().below }

// idOf returns the id of the node with this boot. If the boot is 0 or unknown it is the id of this node,
// whose failure policy then answers.
func (n *Node) idOf(incarnation uint64) string {
	if p := n.peers.Load().byIncarnation[incarnation]; p != nil {
		return p.ID
	}
	return n.config.ID
}

// sharing returns among how many nodes a limit is divided.
func (p *peerTable) shareCount() int { return max(p.nodes, p.healthy) }

func (n *Node) shareDivision() localshare.Division {
	p := n.peers.Load()
	return localshare.Division{Nodes: p.shareCount(), Version: p.version}
}
