package node

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/limits"
)

// degradedRetryAfter is the RetryAfter in the answer to a check that a failure policy has denied.
const degradedRetryAfter = time.Second

// An undecidedTake is an operation on a bucket whose owner has given no decision, so that a failure policy must answer
// it.
type undecidedTake struct {
	fallback.Case
	take   *bucket.Take
	answer *Answer
	err    error // why the owner, or later Redis, gave no decision; nil after a failover and for a rollback
}

// applyPolicies answers the takes at these indexes of a group by their failure policies, as package fallback decides.
// No policy knows the state of the owner's bucket, so the answers have no remaining tokens or reset time. The deadline
// applies to the policy "redis".
func (n *Node) applyPolicies(ctx context.Context, b *batch, g *group, positions []int, deadline time.Time) {
	// This reads the owner's recent denials, so it must run before markDegraded adds those of the replica.
	revocable := n.revocableTakes(b, g)
	var forRedis, waiting []undecidedTake
	for k, i := range positions {
		if err := callerError(ctx, b, &g.outs[i]); err != nil {
			b.answers[g.positions[i]].Err = err
			continue
		}
		u := n.markDegraded(b, g, i)
		switch d := fallback.Decide(u.Case); {
		case u.Waits && b.checks[g.positions[i]].inOneStep:
			waiting = append(waiting, u)
			continues := u.take.Linked && k+1 < len(positions) && positions[k+1] == i+1
			if !continues {
				n.decideJointWait(waiting)
				waiting = nil
			}
		case d.By == fallback.Redis:
			forRedis = append(forRedis, u)
		default:
			n.decideLocally(&u, d)
		}
	}
	if len(forRedis) > 0 {
		n.decideInRedis(ctx, forRedis, deadline)
	}
	n.cancelDenied(b, g, revocable)
	for _, i := range positions {
		t, a := &g.takes[i], &b.answers[g.positions[i]]
		isOwed := keepsUsage(t.Limit) || t.Op() != bucket.OpTake
		if a.Allowed && t.Limit.IsQuota() && !isOwed {
			n.witness(b.limits, t.Name, false)
		}
	}
}

// applyAllPolicies answers all takes of a batch by their failure policies, without calling any owner.
func (n *Node) applyAllPolicies(ctx context.Context, b *batch) {
	deadline := time.Now().Add(b.timeout)
	for i := range b.groups {
		all := make([]int, len(b.groups[i].takes))
		for j := range all {
			all[j] = j
		}
		n.applyPolicies(ctx, b, &b.groups[i], all, deadline)
	}
}

// callerError returns an error if a check is undecided although no node has failed: its caller has given up, or the
// store cannot represent its limit. No failure policy applies then.
func callerError(ctx context.Context, b *batch, o *bucket.Outcome) error {
	switch {
	case b.purpose != fallback.Check || o.Err == nil:
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(o.Err, bucket.ErrLimit):
		return o.Err
	}
	return nil
}

// markDegraded sets Answer.Degraded for take i of a group, which its owner has not decided, and collects the facts from
// which package fallback chooses how to answer it.
func (n *Node) markDegraded(b *batch, g *group, i int) undecidedTake {
	at := g.positions[i]
	rule, a := b.rules[at], &b.answers[at]
	t, o := &g.takes[i], &g.outs[i]
	a.Degraded = true
	a.Decision = bucket.Decision{Burst: rule.Limit.Burst()}
	isFromClient := b.purpose == fallback.Check && !b.peekPhase && !isOperatorLookup(b.checks[at:at+1])
	if isFromClient {
		n.metrics.countDegraded(rule)
	}
	u := undecidedTake{take: t, answer: a, err: o.Err, Case: fallback.Case{
		Purpose:    b.purpose,
		Op:         t.Op(),
		DryRun:     t.DryCost > 0,
		Waits:      t.MaxWait > 0,
		Policy:     rule.OnFailure,
		Billed:     keepsUsage(t.Limit),
		RedisReady: n.config.Redis != nil,
		Sent:       mayHaveArrived(o.Err) || g.resentAfterLoss[i], // o.Err is only that of the last attempt
		FailedOver: o.Err == nil && t.Repeat,
		Overloaded: o.Err == errTimeout,
		Lasting:    n.isLastingFailure(o.Err),
	}}
	mayStartInPause := b.purpose == fallback.Check && t.Asks() && u.Policy != limits.Deny
	if mayStartInPause && n.localShare.Paused(t, n.shareDivision()) { // neither the owner nor its replica knows the pause yet
		u.Policy = limits.Local
	}
	if u.FailedOver { // the old owner may have applied the take, so the new owner was only asked for a peek
		a.Burst, a.Wait = o.Burst, o.Wait
		u.Exhausted = !fitsNewOwner(b, g, i)
		return u
	}
	deniedCost := n.deniedByReplica(g, i)
	tooLarge := t.Wanted() > t.Limit.Burst()
	u.Exhausted = deniedCost > 0 || o.Exhausted || tooLarge || b.checks[at].peekFoundTooFew
	if !u.Exhausted && n.recentDenials.WillDeny(t) {
		u.Exhausted = true
		n.recentDenials.Repeat(t)
	}
	if u.Op == bucket.OpPeek {
		a.minDeniedCost = cmp.Or(deniedCost, n.recentDenials.MinCost(t))
	}
	return u
}

// keepsUsage reports whether a limit keeps its usage for reports (keep_usage), so that customers may be billed by it.
func keepsUsage(l bucket.Limit) bool { return l.Billing().Keep > 0 }

// decideLocally answers a take by a failure policy that needs no Redis: it allows, denies, or uses this node's share of
// the limit.
func (n *Node) decideLocally(u *undecidedTake, d fallback.Decision) {
	v := fallback.Verdict{Allowed: d.By != fallback.Deny}
	var wait time.Duration
	switch d.By {
	case fallback.Share:
		share := n.takeFromShare(u)
		v = fallback.Verdict{Allowed: share.Allowed, Shared: share.Allowed}
		wait = share.Wait
	case fallback.Pace:
		share := n.localShare.Reserve([]*bucket.Take{u.take}, n.shareDivision(), true)[0]
		v.Shared, wait = share.Allowed, share.Wait
		if !share.Allowed {
			wait = u.take.MaxWait
		}
	}
	n.writeVerdict(u, d, v, wait)
}

// decideJointWait answers a multi-limit check with MaxWait from this node's share of each limit. It reserves the same start time in
// all shares: with separate reservations, callers would start in bursts under all limits but the slowest. Redis cannot reserve
// jointly, so it is not asked. If a share's queue is full, the check is denied, as the owner would deny it.
func (n *Node) decideJointWait(parts []undecidedTake) {
	decisions := make([]fallback.Decision, len(parts))
	var takes []*bucket.Take
	denied, failsOpen := false, true
	for i := range parts {
		u := &parts[i]
		u.RedisReady = false
		decisions[i] = fallback.Decide(u.Case)
		denied = denied || (decisions[i].By == fallback.Deny && !u.take.Shadow)
		failsOpen = failsOpen && decisions[i].By != fallback.Share
		takes = append(takes, u.take)
	}
	var outs []bucket.Outcome
	if !denied {
		outs = n.localShare.Reserve(takes, n.shareDivision(), failsOpen)
	}
	for i, d := range decisions {
		v := fallback.Verdict{Allowed: d.By != fallback.Deny}
		var wait time.Duration
		if !denied && v.Allowed {
			v = fallback.Verdict{Allowed: outs[i].Allowed, Shared: outs[i].Allowed && !outs[i].Withheld}
			wait = outs[i].Wait
		}
		n.writeVerdict(&parts[i], d, v, wait)
	}
}

// takeFromShare decides a check by this node's share of its limit: the limit divided by the number of nodes. If Redis
// responds but has refused the write, the cost must also fit into this node's share of the tokens left in Redis.
func (n *Node) takeFromShare(u *undecidedTake) bucket.Decision {
	refusal, refused := errors.AsType[refusedWrite](u.err)
	if refused && !n.localShare.Fits(u.take, n.shareDivision(), refusal.TokensLeft()) {
		return bucket.Decision{}
	}
	return n.localShare.Take(u.take, n.shareDivision())
}

// decideInRedis decides takes by the failure policy "redis". If Redis fails too, package fallback chooses a local way
// to decide them.
func (n *Node) decideInRedis(ctx context.Context, all []undecidedTake, deadline time.Time) {
	takes, outs := make([]bucket.Take, len(all)), make([]bucket.Outcome, len(all))
	for i := range all {
		t := &takes[i]
		*t = *all[i].take // a copy: the original keeps its id, since the owner may have applied it
		t.ID, t.Repeat = bucket.OpID{}, false
		t.Linked = false
		t.Limit = t.Limit.WithoutLockout()
	}
	ctx, cancel := context.WithDeadlineCause(ctx, deadline, errTimeout)
	defer cancel()
	n.config.Redis.Take(ctx, takes, outs)
	for i, o := range outs {
		u := &all[i]
		if o.Err == nil {
			n.writeVerdict(u, fallback.Decide(u.Case), fallback.Verdict{Allowed: o.Allowed}, o.Wait)
			continue
		}
		u.err = o.Err
		u.RedisReady = false
		u.Lasting = u.Lasting || isRefusedWrite(o.Err)
		n.decideLocally(u, fallback.Decide(u.Case))
	}
}

// writeVerdict writes the verdict of a failure policy into the answer, and records what has to be sent to the owner
// later.
func (n *Node) writeVerdict(u *undecidedTake, d fallback.Decision, v fallback.Verdict, wait time.Duration) {
	a := u.answer
	v.Allowed = v.Allowed || u.Op == bucket.OpRefund // a refund succeeds even if the bucket stays overdrawn
	a.Allowed = v.Allowed
	a.undoPurpose = d.Undo(v)
	if v.Allowed {
		n.recentDenials.CountAllowed(u.take)
		a.Wait = max(a.Wait, wait) // after a failover, the peek at the new owner may already have set a wait
	} else {
		a.Wait, a.RetryAfter = 0, degradedRetryAfter
	}
	if d.Owes(v) {
		refused := isRefusedWrite(u.err) || u.err == bucket.ErrFull
		n.owed.OweAs(*u.take, refused && d.By == fallback.Share)
		if u.Billed && u.Op == bucket.OpTake { // the period tells the caller that the take will count, so that it may refund it
			a.Period = periodOf(u.take, n.now())
			a.owed = true
		}
	}
	if d.Release {
		release := *u.take
		release.Cost = -1
		n.owed.Owe(release)
	}
}

// isLastingFailure reports whether a failure would outlast a failover: this node or the owner reaches fewer members than
// the configured minimum, the owner's store is full, or Redis refuses writes.
func (n *Node) isLastingFailure(err error) bool {
	return n.peers.Load().healthy > 0 || err == ErrBelowMinNodes || err == bucket.ErrFull || isRefusedWrite(err)
}

// A refusedWrite is the error of a shared store that responds, but has not applied an operation because it cannot
// write. Any client can fill a store with invented keys, so this error never fails open. It does not open the circuit
// breaker either, since the store can still deny exhausted keys.
type refusedWrite interface {
	error
	TokensLeft() int64 // the tokens that the key's bucket in the store has left
}

func isRefusedWrite(err error) bool {
	_, ok := errors.AsType[refusedWrite](err)
	return ok
}
