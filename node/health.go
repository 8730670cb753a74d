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
	// breakAfter is how long all calls must have failed before a breaker opens. So it stays closed if a
	// process stands still for a moment. The breaker of another node waits for at least one time budget,
	// since a new holder may have taken over by then.
	breakerOpensAfter = 100 * time.Millisecond
	// probeEvery is how often an open breaker is probed.
	probeInterval = 50 * time.Millisecond
)

var (
	// errBudget is the cause with which this package ends a context when the time budget is spent. If a
	// context ends with another cause, the caller has given up, which says nothing about the node or store
	// that was asked. It is also the error of takes that were not sent, since no budget was left.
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

// notePace records whether the node of a group has been slow with it.
func (n *Node) recordLatency(g *group, took time.Duration) {
	p := n.peers.Load().byIncarnation[g.to]
	if p == nil || g.timeout <= 0 {
		return
	}
	wasSlow, bound := p.slow.Load(), n.config.Budget/2
	if wasSlow {
		bound = n.config.Budget * 2 / 5 // so that a round trip near the bound does not change it with each check
	}
	err := g.outs[0].Err
	slow := took > bound || (isOwnerFailure(err) && err != ErrBelowMinNodes)
	if slow != wasSlow { // a write for each check would make the cores contend
		p.slow.Store(slow)
	}
}

func (n *Node) isSlow(incarnation uint64) bool {
	p := n.peers.Load().byIncarnation[incarnation]
	return p != nil && p.slow.Load()
}

// probe returns a take that changes nothing: it looks at a bucket that does not exist, since no limit can
// have this name.
func probe() []bucket.Take {
	limit, _ := bucket.NewLimit(0, 0, 1) // every store can represent it
	return []bucket.Take{{Name: "probe ", Key: "", Limit: limit}}
}

// A probeTarget is a node or store that has a breaker.
type probeTarget struct {
	breaker *breaker.Breaker
	take    func(context.Context, []bucket.Take, []bucket.Outcome) // it waits for the timeout at most
}

// probeLoop probes the nodes and stores whose breaker is open, until this node closes.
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

// probeTargets returns the stores that Guard has made, and all other nodes.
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

// isLate reports whether a take failed only by a timeout. Its owner is probably alive.
func isLate(err error) bool {
	return errors.Is(err, ErrLate) || errors.Is(err, errTimeout) || errors.Is(err, context.DeadlineExceeded)
}

func mayHaveArrived(err error) bool { return isLate(err) || errors.Is(err, ErrLost) }

// Guard is for a store across the network. It bounds the time of each call by the budget, and gives the store
// a breaker. The node that uses the store probes it while the breaker is open.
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
			// The error does not say whether the store has charged the take. ErrLate says that it may have.
			outs[i].Err = fmt.Errorf("%w: %w", ErrLate, err)
		}
	}
}
