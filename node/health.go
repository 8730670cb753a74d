package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/breaker"
)

const (
	// breakerOpensAfter is how long all requests must have failed before a circuit breaker opens, so that a short stall
	// does not open it. The breaker of a peer waits for at least Config.Budget, since a new owner may have taken over
	// by then.
	breakerOpensAfter = 100 * time.Millisecond
	// probeInterval is how often a node or store is probed while its circuit breaker is open.
	probeInterval = 50 * time.Millisecond
)

var (
	// errTimeout is the cause with which this package cancels a context when its own timeout has passed. Any other
	// cause means that the caller has given up, which says nothing about the health of the node or store. It is also
	// the error of takes that were not sent because no time was left.
	errTimeout     = errors.New("no response within the timeout")
	errBreakerOpen = errors.New("not called, since the node or store has not responded lately")
)

// healthOf returns what the outcomes of a request say about the node or store that got it: nil if it works,
// breaker.ErrUnknownHealth if the outcomes do not show whether it works, or else the error. One response is enough to
// show that it works, since the request may just have had too many takes to finish in time. A limit that a store cannot
// represent says nothing about the store.
func healthOf(ctx context.Context, outs []bucket.Outcome) error {
	callerGaveUp := ctx.Err() != nil && !errors.Is(context.Cause(ctx), errTimeout)
	if callerGaveUp {
		return breaker.ErrUnknownHealth
	}
	health := breaker.ErrUnknownHealth
	for i := range outs {
		switch err := outs[i].Err; {
		case err == nil || isRefusal(err):
			return nil
		case !errors.Is(err, bucket.ErrLimit) && err != ErrNoIDs:
			health = err
		}
	}
	return health
}

// isRefusal reports whether an error comes from a node or store that responds, but has refused the operation.
func isRefusal(err error) bool {
	return isMoved(err) || err == ErrBelowMinNodes || err == bucket.ErrFull || isRefusedWrite(err)
}

// recordLatency updates whether the peer of a group counts as slow, from how long the group took and whether it failed.
func (n *Node) recordLatency(g *group, took time.Duration) {
	p := n.peers.Load().byIncarnation[g.to]
	if p == nil || g.timeout <= 0 {
		return
	}
	wasSlow, bound := p.slow.Load(), n.config.Budget/2
	if wasSlow {
		bound = n.config.Budget * 2 / 5 // hysteresis: a latency near the bound must not flip the flag with each check
	}
	err := g.outs[0].Err
	slow := took > bound || (isOwnerFailure(err) && err != ErrBelowMinNodes)
	if slow != wasSlow { // write only on a change, since a write for each check would make the cores contend
		p.slow.Store(slow)
	}
}

func (n *Node) isSlow(incarnation uint64) bool {
	p := n.peers.Load().byIncarnation[incarnation]
	return p != nil && p.slow.Load()
}

// workedUntil returns when requests to the owner with this incarnation began to fail, or now if it is healthy. It
// returns the zero time for an unknown owner.
func (n *Node) workedUntil(incarnation uint64, now time.Time) time.Time {
	if p := n.peers.Load().byIncarnation[incarnation]; p != nil {
		return p.breaker.WorkedUntil(now)
	}
	if incarnation != n.config.Boot {
		return time.Time{}
	}
	if redis, ok := n.config.Store.(*guardedStore); ok {
		return redis.breaker.WorkedUntil(now)
	}
	return now
}

// probe returns a health check request that changes nothing. It peeks at a bucket that cannot exist, since no limit can
// have this name.
func probe() []bucket.Take {
	limit, _ := bucket.NewLimit(0, 0, 1) // a limit that every store can represent
	return []bucket.Take{{Name: "probe ", Key: "", Limit: limit}}
}

// A probeTarget is a node or store that has a circuit breaker.
type probeTarget struct {
	breaker *breaker.Breaker
	take    func(context.Context, []bucket.Take, []bucket.Outcome) // sends the probe, and waits at most Config.Budget
}

// probeLoop probes the nodes and stores whose circuit breaker is open, until this node closes.
func (n *Node) probeLoop() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var probes sync.WaitGroup
	defer probes.Wait()
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for {
		select {
		case <-n.stop:
			cancel()
			return
		case <-tick.C:
		}
		for _, p := range n.probeTargets() {
			if !p.breaker.BeginProbe() {
				continue
			}
			probes.Go(func() {
				outs := make([]bucket.Outcome, 1)
				p.take(ctx, probe(), outs)
				p.breaker.EndProbe(healthOf(ctx, outs))
			})
		}
	}
}

// probeTargets returns the stores that are wrapped by Guard, and all other nodes.
func (n *Node) probeTargets() []probeTarget {
	var all []probeTarget
	for _, s := range []Store{n.config.Store, n.config.Redis} {
		if g, ok := s.(*guardedStore); ok {
			all = append(all, probeTarget{g.breaker, func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				ctx, cancel := context.WithTimeoutCause(ctx, n.config.Budget, errTimeout)
				defer cancel()
				g.store.Take(ctx, takes, outs)
			}})
		}
	}
	for _, p := range n.peers.Load().byIncarnation {
		all = append(all, probeTarget{p.breaker, func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			n.config.Peers.Take(ctx, n.config.Budget, p.Peer, takes, outs)
		}})
	}
	return all
}

// isLate reports whether a take has failed only by a timeout, so that its owner is probably alive.
func isLate(err error) bool {
	return errors.Is(err, ErrLate) || errors.Is(err, errTimeout) || errors.Is(err, context.DeadlineExceeded)
}

// mayHaveArrived reports whether a take that has failed with this error may have reached its receiver.
func mayHaveArrived(err error) bool { return isLate(err) || errors.Is(err, ErrLost) }

// Guard wraps a store that is reached over the network. It uses budget as the timeout of each call, and adds a circuit
// breaker. The node that uses the store probes it while the breaker is open.
func Guard(s Store, budget time.Duration) Store {
	return &guardedStore{store: s, timeout: budget, breaker: breaker.New(breakerOpensAfter)}
}

type guardedStore struct {
	store   Store
	timeout time.Duration
	breaker *breaker.Breaker
}

func (g *guardedStore) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	if g.breaker.IsOpen() {
		setErr(outs, errBreakerOpen)
		return
	}
	ctx, cancel := context.WithTimeoutCause(ctx, g.timeout, errTimeout)
	defer cancel()
	g.store.Take(ctx, takes, outs)
	g.breaker.Record(healthOf(ctx, outs))
	for i := range outs {
		if err := outs[i].Err; err != nil && !errors.Is(err, bucket.ErrLimit) && !isRefusedWrite(err) {
			// The store's error does not say whether the take was applied. ErrLate tells the caller that it may have
			// been.
			outs[i].Err = fmt.Errorf("%w: %w", ErrLate, err)
		}
	}
}
