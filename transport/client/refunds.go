package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Settle corrects a check whose cost was an estimate: it charges or refunds the difference to the tokens that were used.
// Pass the check, the answer that allowed it, and one of its limits. Unlike a plain refund, this one also counts while other
// callers wait for reserved tokens. Like any charge, it ignores the end of ctx.
//
// Each limit of an answer can be settled once. Calls with the same answer must not run concurrently.
//
// If no node has received the check, all that was used is charged. Any other check with Answer.Degraded has counted if it has a Period.
// Without one that is not known, so only usage beyond its cost is charged, and the doubt is logged. Settle returns the answer to its
// charge or refund. If nothing is due, it returns the limit's part of the original answer.
func (c *Client) Settle(ctx context.Context, check Check, a *Answer, limit string, used int64) (Answer, error) {
	at := max(slices.Index(check.Limits, limit), 0)
	parts := check.partsOf(a)
	switch {
	case used < 0:
		return Answer{}, &Error{invalidArgument, fmt.Sprintf("used: %d is negative: expected the tokens that were used, 0 or more", used)}
	case !a.Allowed || check.settles() || check.isDryRun() || len(parts) != check.size():
		return Answer{}, &Error{invalidArgument, "nothing to settle: expected a check that takes tokens, and the answer that has allowed it"}
	case check.limitAt(at) != cmp.Or(limit, "default"):
		return Answer{}, &Error{invalidArgument, fmt.Sprintf("limit: the check has no limit %q: expected one of %q", limit, cmp.Or(limitsOf(&check), "default"))}
	case check.size() > 1 && slices.Contains(check.Limits[at+1:], limit):
		return Answer{}, &Error{invalidArgument, fmt.Sprintf("limit: the check has several keys for %q: expected a charge for each", limit)}
	case a.settled&(1<<at) != 0:
		return Answer{}, &Error{invalidArgument, fmt.Sprintf("limit: %q is already settled: expected one settlement for each limit of an answer", check.limitAt(at))}
	}
	a.settled |= 1 << at
	part, due := parts[at], used-check.costAt(at)
	if a.undelivered.isSet() {
		due = used
	} else if part.Degraded && part.Period == "" {
		c.log.Error(fmt.Sprintf("the usage of %s may be wrong: %d were used, and its estimate of %d is degraded, so it may or may not have been counted",
			check.limitAt(at), used, check.costAt(at)))
	}
	if due == 0 || due < 0 && !part.tookTokens() {
		return part, nil
	}
	settlement := Check{Limit: limit, Key: check.keyAt(at), Cost: due}
	// A node rejects AnchorDay unless some limit of the check has an anchor_day. So send all limits, the others with a cost of 0.
	if check.AnchorDay != 0 && check.size() > 1 {
		settlement = Check{Limits: check.Limits, Key: check.Key, Keys: check.Keys, Costs: make([]int64, check.size())}
		settlement.Costs[at] = due
	}
	settlement.Plan, settlement.AnchorDay = check.Plan, check.AnchorDay
	if due < 0 {
		settlement.Period = part.Period
	}
	// Charge makes a refund count even while other callers hold reservations. A refund to a quota (Period is set) does not
	// need that, since quotas have no reservations.
	settlement.Charge = settlement.Period == ""
	return c.checkOne(ctx, settlement)
}

// mostRefunded bounds the buckets that ownRefunds remembers.
const mostRefunded = 4096

// ownRefunds has the time at which the program has last refunded each bucket. An automatic refund of the same request would be a second one.
type ownRefunds struct {
	mu    sync.Mutex
	times map[bucketID]time.Time
}

func (o *ownRefunds) note(check *Check) {
	if check.sign() >= 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.times == nil {
		o.times = map[bucketID]time.Time{}
	}
	makeRoom(o.times, mostRefunded)
	for i := range check.size() {
		o.times[check.bucketAt(i)] = time.Now()
	}
}

func (o *ownRefunds) last(id bucketID) time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.times[id]
}

// refund gives back the tokens that an allowed check has certainly taken. It does not release slots of concurrency limits.
func (c *Client) refund(check *Check, a *Answer) {
	for _, r := range refundsOf(check, a) {
		c.settle(r)
	}
}

// refundsOf returns the refunds that undo a check. There are several only if its quotas have different periods.
func refundsOf(check *Check, a *Answer) (refunds []Check) {
	if !a.Allowed || check.sign() <= 0 {
		return nil
	}
	parts := check.partsOf(a)
	for i, part := range parts {
		if !part.tookTokens() || check.costAt(i) == 0 {
			continue
		}
		at := slices.IndexFunc(refunds, func(r Check) bool { return r.Period == part.Period || r.Period == "" || part.Period == "" })
		if at < 0 {
			at = len(refunds)
			refunds = append(refunds, Check{
				Limit: check.Limit, Key: check.Key, Limits: check.Limits, Keys: check.Keys, Plan: check.Plan, AnchorDay: check.AnchorDay,
				Costs: make([]int64, len(parts)),
			})
		}
		refunds[at].Costs[i] = -check.costAt(i)
		refunds[at].Period = cmp.Or(refunds[at].Period, part.Period)
	}
	for i := range refunds {
		if r := &refunds[i]; slices.Min(r.Costs) == slices.Max(r.Costs) { // prefer Cost: single limits and older nodes do not support Costs
			r.Cost, r.Costs = r.Costs[0], nil
		}
	}
	return refunds
}

// tookTokens reports whether one limit of an allowed check has certainly taken tokens, and not a slot. A refund of tokens that were
// never taken would exceed the limit.
func (a *Answer) tookTokens() bool {
	if a.Lease != "" || a.Degraded && a.Period == "" {
		return false
	}
	// A limit in shadow mode takes nothing from a check that it would have denied, unless it is a quota that counts excess usage.
	return !a.ShadowDenied || a.Used > a.Burst
}
