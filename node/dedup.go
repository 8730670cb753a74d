package node

import (
	"context"
	"errors"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/internal/kinds"
)

// An operation that is sent to another node or to Redis gets an id, and its receiver applies each id once. If no
// response comes, the operation is in doubt (Take.Repeat). It is then sent again only to the same run of the same node,
// even if the partition has moved, because only that one knows the outcome:
//
//	it has applied the id             it says so, and changes nothing
//	it has not, and is the owner      it applies the operation
//	it has not, and is not the owner  it refuses the id for good, and the operation goes to the new owner
//	it does not respond for a minute  the operation is dropped and counted in a metric
//
// So ids are neither replicated nor saved. An operation on a billed quota is repeated until its receiver is known to have ended, for
// up to a day: see package gaps.

// noteDoubts marks the takes that may have been applied, and clears the mark of those whose outcome is known now.
// Sent is for OpID.Sent, which only Redis needs.
func markInDoubt(takes []bucket.Take, outs []bucket.Outcome, sent int64) {
	for i := range takes {
		switch t, err := &takes[i], outs[i].Err; {
		case err == nil || isMoved(err):
			t.ID, t.Repeat = bucket.OpID{}, false
		case t.Repeat || t.ID.Seq == 0:
		case mayHaveArrived(err) || errors.Is(err, context.Canceled):
			t.Repeat, t.ID.Sent = true, sent
		default:
			t.ID = bucket.OpID{}
		}
	}
}

// forOwner returns what to send to the present owner in place of a take that is undecided. If the take is in doubt at
// another node, that is a peek: see fitsNewOwner. A plain take of a rate is repeated instead: the old owner
// has nearly always died without passing it on, and refill makes up for the other cases. It would not make up for a
// lock, which the repeat could begin.
func retryFor(t *bucket.Take, owner uint64) bucket.Take {
	switch {
	case !t.Repeat || t.ID.To == owner:
	case t.Op() == bucket.OpTake && kinds.RowOf(t.Limit).MayRepeat(t.Limit.Options().Lockout > 0):
		fresh := *t // t stays in doubt until that node may have applied it: see group.adopt
		fresh.ID, fresh.Repeat = bucket.OpID{}, false
		return fresh
	default:
		return peekOf(*t)
	}
	return *t
}

// peekOf returns the peek that stands in for a take. For one that waits it is a dry run, which also finds the wait.
func peekOf(t bucket.Take) bucket.Take {
	if t.Op() == bucket.OpTake && t.MaxWait > 0 {
		t.DryCost = t.Cost
	}
	t.Cost = 0
	t.Charge = false
	t.ID = bucket.OpID{}
	t.Repeat = false
	return t
}

// fitsNewOwner reports whether take i of a group, which is still in doubt, fits into the tokens that a peek has found at the new
// owner. All calls that were in flight at a failover find the same tokens there, so the failure policy bounds them too.
func fitsNewOwner(b *batch, g *group, i int) bool {
	t, peek := &g.takes[i], &g.outs[i]
	left := peek.Remaining
	for j := range i {
		before := &g.takes[j]
		sameBucket := before.Key == t.Key && before.Name == t.Name
		if sameBucket && before.Repeat && b.answers[g.positions[j]].Allowed {
			left -= before.Cost
		}
	}
	reserves := t.Op() == bucket.OpTake && t.MaxWait > 0 && peek.Allowed
	return t.Cost <= max(left, 0) || reserves
}

// isBareReceipt reports whether the outcome of a repeated operation on a quota has no figures. A former owner sends that if it
// has applied the operation: see takeOnce. A real decision that leaves no tokens always has a reset time.
func isBareReceipt(o *bucket.Outcome) bool {
	return o.Allowed && o.Period == 0 && o.Remaining == 0 && o.ResetAfter == 0
}

// answerFromReceipt answers take i of a group from a bare receipt. The take has counted, but the usage of its key is unknown.
func (n *Node) answerFromReceipt(b *batch, g *group, i int) {
	a := &b.answers[g.positions[i]]
	a.Decision = g.outs[i].Decision
	a.Degraded = true
	a.undoPurpose = fallback.UndoDebt
	a.Period = g.takes[i].Limit.PeriodAt(g.begin) // so that a refund does not reach the next period
	if b.purpose == fallback.Check {
		n.metrics.countDegraded(b.rules[g.positions[i]])
	}
}

// A Deduplicator is a [Peers] or a shared [Store] that applies each [bucket.OpID] once. Others are not sent charges and
// refunds again.
type Deduplicator interface{ Deduplicates() }

func (n *Node) receiversDeduplicate() (ok bool) {
	if g, guarded := n.config.Store.(*guardedStore); guarded {
		_, ok = g.store.(Deduplicator)
	} else if n.config.Holders != nil {
		_, ok = n.config.Peers.(Deduplicator)
	}
	return ok
}
