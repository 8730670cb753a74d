package node

import (
	"context"
	"errors"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/internal/kinds"
)

// An operation that is sent to another node or to Redis gets an id, and its receiver applies each id only once. If no
// response arrives, the operation is in doubt (Take.Repeat): it may or may not have been applied. It is then resent
// only to the same incarnation of the same node, even if the partition has moved, because only that receiver knows the
// outcome:
//
//	The receiver                                    Result
//	has applied the id                              it says so, and changes nothing
//	has not applied it, and owns the partition      it applies the operation
//	has not applied it, and is no longer the owner  it refuses the id for good, and the operation goes to the new owner
//	does not respond for a minute                   the operation is dropped and counted in a metric
//
// So ids need to be neither replicated nor saved. An operation on a quota that is used for billing (keep_usage) is
// resent for up to a day, until its receiver is known to have exited: see package gaps.

// markInDoubt sets Take.Repeat on the takes that may have been applied without a response, and clears it on those whose
// outcome is known. sent is the time for OpID.Sent, which only Redis needs.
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

// retriesFor returns what to send to the current owner as the retry of one undecided take, or of several linked ones.
// Normally that is the take itself. If a different node may already have applied it, the owner gets a peek instead: see
// fitsNewOwner.
//
// A plain take from a rate limit is the exception, and is sent again as a new take. The old owner has nearly always
// died without replicating it, and otherwise the refill soon makes up for counting it twice. That does not hold for a
// limit with a lockout, which the second take could trigger.
//
// If one of several linked takes cannot be sent again, none takes tokens, since the failure policy may yet deny their
// check. They become dry runs, so that a linked slot is acquired only if they would be allowed.
func retriesFor(takes []bucket.Take, owner uint64) []bucket.Take {
	inDoubt := func(t bucket.Take) bool { return t.Repeat && t.ID.To != owner }
	cannotRepeat := func(t bucket.Take) bool {
		mayRepeat := t.Op() == bucket.OpTake && kinds.RowOf(t.Limit).MayRepeat(t.Limit.Options().Lockout > 0)
		return inDoubt(t) && !mayRepeat
	}
	onlyPeeks := slices.ContainsFunc(takes, cannotRepeat)
	retries := slices.Clone(takes) // the originals keep their ids until the new owner may have applied these: see group.mergeRetry
	for i := range retries {
		switch t := &retries[i]; {
		case !inDoubt(*t):
		case !onlyPeeks:
			t.ID, t.Repeat = bucket.OpID{}, false
		case len(takes) > 1:
			*t = dryRunOf(*t)
		default:
			*t = peekOf(*t)
		}
		retries[i].Linked = i+1 < len(retries)
	}
	return retries
}

// peekOf returns a peek at the bucket of a take, which is not linked with others. If the take may wait for its tokens,
// the peek is a dry run, which also returns that wait.
func peekOf(t bucket.Take) bucket.Take {
	if t.Op() == bucket.OpTake && t.MaxWait > 0 {
		t.DryCost = t.Cost
	}
	t.Cost = 0
	t.Charge = false
	t.Pause = 0
	t.Lease = bucket.LeaseID{}
	t.Linked = false
	t.ID = bucket.OpID{}
	t.Repeat = false
	return t
}

// dryRunOf returns a peek at the bucket of t. If t can be denied, the peek also asks whether t would be allowed.
func dryRunOf(t bucket.Take) bucket.Take {
	dryRun := peekOf(t)
	if t.Op().Consumes() && !t.Charge {
		dryRun.DryCost = t.Cost
	}
	return dryRun
}

// fitsNewOwner reports whether, after a failover, the new owner has enough tokens for take i. The old owner may have
// applied the take, so the new one got only a peek, whose result is in g.outs[i]. All calls that were in flight during
// the failover see the same tokens there, so the failure policy must limit them as well.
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

// isBareReceipt reports whether the outcome of a resent quota operation only confirms that it was applied, and has no
// numbers. A former owner responds that way: see takeDeduplicated. A real decision that leaves no tokens always has a
// reset time.
func isBareReceipt(o *bucket.Outcome) bool {
	return o.Allowed && o.Period == 0 && o.Remaining == 0 && o.ResetAfter == 0
}

// answerFromReceipt answers a resent quota operation whose receiver has only confirmed that it was applied earlier. The
// key's usage is unknown, so Answer.Degraded is set.
func (n *Node) answerFromReceipt(b *batch, g *group, i int) {
	a := &b.answers[g.positions[i]]
	a.Decision = g.outs[i].Decision
	a.Degraded = true
	a.undoPurpose = fallback.UndoDebt
	a.Period = g.takes[i].Limit.PeriodAt(g.begin) // so that a refund cannot be credited to the next period
	if b.purpose == fallback.Check {
		n.metrics.countDegraded(b.rules[g.positions[i]])
	}
}

// A Deduplicator is a [Peers] or a shared [Store] that applies each [bucket.OpID] only once. If the implementation is
// not a Deduplicator, charges and refunds that got no response are not sent again.
type Deduplicator interface{ Deduplicates() }

// receiversDeduplicate reports whether the peers or the shared store recognize a resent operation by its id.
func (n *Node) receiversDeduplicate() (ok bool) {
	if g, guarded := n.config.Store.(*guardedStore); guarded {
		_, ok = g.store.(Deduplicator)
	} else if n.config.Holders != nil {
		_, ok = n.config.Peers.(Deduplicator)
	}
	return ok
}
