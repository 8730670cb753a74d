package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/clocks"
	"github.com/tokenring/tokenring/node/internal/debts"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/protocol"
)

// A node may deny a check after it has sent the check's take to the owner of a quota and got no response. The owner may have
// counted that take. Unless the take is queued for delivery anyway, the node cancels it. The cancellation has
// the same id and the same receiver, and is resent for as long as the take would be (see dedup.go):
//
//	The receiver                                    Result
//	has applied the id                              it says so, and the sender owes a refund to the current owner
//	has not applied it                              it refuses the id for good
//	has forgotten the id, or does not respond       nothing, since it is not known that anything has counted
//
// Other kinds of limits recover by themselves, and the late refund of a rate could exceed its burst (invariant I2).

// A span is the index range in group.takes of one check: a single take, or several that the owner applies together.
type span struct{ begin, end int }

// revocableTakes returns the checks of a group that got no response, but that the owner may have counted against a quota. They must
// be cancelled if this node denies them. Checks that the owner is known to deny are left out, so that a flood on an exhausted key
// causes no cancellations. Checks that only this node will deny are included, since the owner may allow them.
func (n *Node) revocableTakes(b *batch, g *group) (all []span) {
	if b.purpose != fallback.Check || !n.ownersCancel() {
		return nil
	}
	for begin, end := 0, 0; begin < len(g.takes); begin = end {
		end += bucket.LinkedPrefix(g.takes[begin:])
		revocable, futile := false, false
		for i := begin; i < end; i++ {
			t := &g.takes[i]
			revocable = revocable || isRevocable(t)
			isExhausted := t.Cost > t.Limit.Burst() || n.recentDenials.Has(t)
			futile = futile || (isExhausted && canDeny(t, &b.answers[g.positions[i]]))
		}
		if revocable && !futile {
			all = append(all, span{begin, end})
		}
	}
	return all
}

// ownersCancel reports whether the receivers of takes understand cancellations. Redis and older nodes do not.
func (n *Node) ownersCancel() bool {
	return n.config.Holders != nil && n.receiversDeduplicate() && n.protocol.Load() >= protocol.Cancellations
}

func isRevocable(t *bucket.Take) bool {
	return t.Repeat && t.Op() == bucket.OpTake && t.Limit.IsQuota()
}

// canDeny reports whether the denial of a take denies its check, and stops the takes that it is linked with.
func canDeny(t *bucket.Take, a *Answer) bool { return t.Op().Consumes() && !t.Charge && !a.Shadow }

// cancelDenied queues cancellations for those of the checks that this node has denied, since the owner may have counted them. A take
// that is queued for later delivery needs none: it counts exactly once, and the rollback of its check refunds it.
func (n *Node) cancelDenied(b *batch, g *group, checks []span) {
	for _, check := range checks {
		denied := false
		for i := check.begin; i < check.end; i++ {
			a := &b.answers[g.positions[i]]
			denied = denied || (canDeny(&g.takes[i], a) && !a.Allowed)
		}
		for i := check.begin; denied && i < check.end; i++ {
			if isRevocable(&g.takes[i]) && b.answers[g.positions[i]].undoPurpose == fallback.UndoPolicy {
				n.owed.Cancel(g.takes[i], g.begin)
			}
		}
	}
}

// cancellationsPerRound is how many cancellations an owner gets in one settleInterval. It is low, since an owner that
// has responded late is probably overloaded.
const cancellationsPerRound = 256

// sendCancellations makes one attempt to cancel the takes of denied checks that their owners may have counted. It
// reports whether any had counted, so that a refund is now queued. Neither Settle nor Close waits for it.
func (n *Node) sendCancellations() (owesRefunds bool) {
	due := n.owed.WithdrawCancellations()
	if len(due) == 0 {
		return false
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-n.stop:
			cancel()
		case <-ctx.Done():
		}
	}()
	var calls sync.WaitGroup
	var anyCounted atomic.Bool
	for to, round := range n.groupCancellations(due) {
		calls.Go(func() {
			for i, o := range n.cancelAt(ctx, to, round) {
				if o.Err != nil {
					n.owed.AddCancellation(round[i])
				} else if o.Allowed {
					n.owed.Refund(round[i], o.Period)
					anyCounted.Store(true)
				}
			}
		})
	}
	calls.Wait()
	return anyCounted.Load()
}

// groupCancellations returns the cancellations of one round by the incarnations of their receivers. It drops those that
// have expired, and puts the rest back into the queue.
func (n *Node) groupCancellations(due []debts.Cancellation) map[uint64][]debts.Cancellation {
	rounds := map[uint64][]debts.Cancellation{}
	resendFor := map[uint64]time.Duration{}
	for _, c := range due {
		switch to := c.Of.ID.To; {
		case !n.shouldResend(&c.Of, resendFor):
		case len(rounds[to]) == cancellationsPerRound:
			n.owed.AddCancellation(c)
		default:
			rounds[to] = append(rounds[to], c)
		}
	}
	return rounds
}

// cancelAt sends cancellations to their receiver. Peers carries only takes, so each travels as a peek with Take.Cancel.
func (n *Node) cancelAt(ctx context.Context, to uint64, all []debts.Cancellation) []bucket.Outcome {
	g := group{to: to, outs: make([]bucket.Outcome, len(all))}
	for _, c := range all {
		t := peekOf(c.Of.Take)
		t.ID, t.Repeat, t.Cancel = c.Of.ID, true, true
		t.Age = time.Since(c.Of.OwedAt)
		g.takes = append(g.takes, t)
	}
	n.send(ctx, n.config.Budget, &g)
	return g.outs
}

// serveCancellations answers from this node's receipts whether cancelled takes have counted, even if their partitions
// have moved since. It changes no bucket, so the sender may ask again.
//
// The refund must name the quota period of the take, which this node has not recorded. Take.Age gives the time of the take to
// within the timeout, since slower messages are discarded: see isTooLate in package peer. If a period has ended within
// that margin, the period is uncertain, and the take gets no refund.
func (n *Node) serveCancellations(takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		t := &takes[i]
		outs[i] = bucket.Outcome{}
		if !n.receipts.Cancel(t.ID) || !t.Limit.IsQuota() {
			continue
		}
		sent := n.now().Add(-t.Age)
		if period := periodOf(t, sent.Add(-n.config.Budget)); period == periodOf(t, n.latestQuotaTime(sent.Add(n.config.Budget))) {
			outs[i].Allowed, outs[i].Period = true, period
		}
	}
}

// latestQuotaTime returns the latest time that quotas may have used to choose their period when this node's clock showed at. That
// can be after at, since a period begins here once it has begun on a node whose clock is ahead: see [bucket.Clock.Latest].
func (n *Node) latestQuotaTime(at time.Time) time.Time {
	if n.config.Clock == nil {
		return at
	}
	ahead := time.Unix(0, n.config.Clock.Latest()).Sub(at)
	return at.Add(min(max(ahead, 0), clocks.Tolerance))
}

// now returns the time by which buckets count their periods.
func (n *Node) now() time.Time {
	if n.config.Clock == nil {
		return time.Now()
	}
	return n.config.Clock.Now()
}

// periodOf returns the period id for refunding a take that was counted at the given time. If the bucket may have its own billing
// day, which is unknown here, it returns the greatest id over all billing days. That id is valid for each of them.
func periodOf(t *bucket.Take, at time.Time) bucket.PeriodID {
	period := t.Limit.PeriodAt(at)
	for day := 1; t.Tier.KeepsDay && day <= bucket.MaxAnchorDay; day++ {
		if l, err := t.Limit.WithBilling(bucket.Billing{AnchorDay: day}); err == nil {
			period = max(period, l.PeriodAt(at))
		}
	}
	return period
}
