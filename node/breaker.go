package node

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

const (
	// breakAfter is how long all calls must have failed before a breaker opens. So it stays closed if a
	// process stands still for a moment. The breaker of another node waits for at least one time budget,
	// since a new holder may have taken over by then.
	breakAfter = 100 * time.Millisecond
	// probeEvery is how often an open breaker is probed.
	probeEvery = 50 * time.Millisecond
)

var (
	// errBudget is the cause with which this package ends a context when the time budget is spent. If a
	// context ends with another cause, the caller has given up, which says nothing about the node or store
	// that was asked. It is also the error of takes that were not sent, since no budget was left.
	errBudget        = errors.New("no answer within the time budget")
	errUnknownHealth = errors.New("the outcome does not show whether the node or store works")
	errBreakerOpen   = errors.New("not asked, since the node or store has not answered lately")
)

// A breaker belongs to one node or store that is asked over the network. If all calls have failed for a
// while, the breaker opens, and checks do not wait for answers that will not come.
//
// While it is open, probeLoop asks in the background, and the first answer closes the breaker. Many breakers
// send a caller's request as the probe instead. Then all other callers fail until that one has its answer,
// even if the other side has recovered long ago.
type breaker struct {
	open    atomic.Bool
	since   atomic.Int64 // first failure after the last answer, in ns after start; 0 is none
	start   time.Time
	after   time.Duration
	probing atomic.Bool // a probe is on its way
}

// newBreaker returns a breaker that opens when all calls have failed for that time.
func newBreaker(after time.Duration) *breaker { return &breaker{start: time.Now(), after: after} }

func (b *breaker) isOpen() bool { return b.open.Load() }

// learn notes the result of a call, as healthOf returns it.
func (b *breaker) learn(err error) {
	switch {
	case errors.Is(err, errUnknownHealth):
	case err == nil:
		if b.since.Load() != 0 {
			b.since.Store(0)
			b.open.Store(false)
		}
	default:
		now := int64(time.Since(b.start)) + 1
		if !b.since.CompareAndSwap(0, now) && now-b.since.Load() >= int64(b.after) {
			b.open.Store(true)
		}
	}
}

// healthOf returns what the outcomes of a call say about the node or store that was asked: nil if it works,
// errUnknownHealth if they do not show it, or the error. One answer is enough to show that it works, since
// the takes without an answer may just have been too many. A limit that a store cannot represent shows
// nothing about the store.
func healthOf(ctx context.Context, outs []bucket.Outcome) error {
	if ctx.Err() != nil && !errors.Is(context.Cause(ctx), errBudget) {
		return errUnknownHealth
	}
	err := errUnknownHealth
	for i := range outs {
		switch {
		case outs[i].Err == nil, isMoved(outs[i].Err), outs[i].Err == ErrBelowMinNodes, isRefusedWrite(outs[i].Err):
			return nil
		case !errors.Is(outs[i].Err, bucket.ErrLimit) && outs[i].Err != ErrNoIDs:
			err = outs[i].Err
		}
	}
	return err
}

// probe returns a take that changes nothing: it looks at a bucket that does not exist, since no limit can
// have this name.
func probe() []bucket.Take {
	limit, _ := bucket.NewLimit(0, 0, 1) // every store can represent it
	return []bucket.Take{{Name: "probe ", Key: "", Limit: limit}}
}

// A probeTarget is a node or store that has a breaker.
type probeTarget struct {
	breaker *breaker
	take    func(context.Context, []bucket.Take, []bucket.Outcome)
}

// probeLoop probes the nodes and stores whose breaker is open, until this node closes.
func (n *Node) probeLoop() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var probes sync.WaitGroup
	defer probes.Wait()
	tick := time.NewTicker(probeEvery)
	defer tick.Stop()
	for {
		select {
		case <-n.stop:
			cancel()
			return
		case <-tick.C:
		}
		for _, p := range n.probeTargets() {
			if !p.breaker.isOpen() || !p.breaker.probing.CompareAndSwap(false, true) {
				continue
			}
			probes.Go(func() {
				defer p.breaker.probing.Store(false)
				ctx, cancel := context.WithTimeoutCause(ctx, n.config.Budget, errBudget)
				defer cancel()
				outs := make([]bucket.Outcome, 1)
				p.take(ctx, probe(), outs)
				p.breaker.learn(healthOf(ctx, outs))
			})
		}
	}
}

// probeTargets returns the stores that Guard has made, and all other nodes.
func (n *Node) probeTargets() []probeTarget {
	var all []probeTarget
	for _, s := range []Store{n.config.Store, n.config.Redis} {
		if g, ok := s.(*guarded); ok {
			all = append(all, probeTarget{g.breaker, g.store.Take})
		}
	}
	for _, p := range n.peers.Load().byBoot {
		all = append(all, probeTarget{p.breaker, func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			n.config.Peers.Take(ctx, n.config.Budget, p.Peer, takes, outs)
		}})
	}
	return all
}
