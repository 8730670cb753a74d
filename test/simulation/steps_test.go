package simulation

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// A step is what a store decides at once: one take, or the linked takes of a check of colocated limits.
type step struct {
	takes   []bucket.Take
	outs    []bucket.Outcome
	rulings []*ruling // those on timed keys
}

// enforced reports whether a denial of the take must stop its whole step. It does not trust Take.Shadow.
func (l *timeline) enforced(t *bucket.Take) bool {
	k := l.keyOf(t)
	isShadow := t.Name == "trial" || k != nil && k.shadow()
	return t.Asks() && t.Op() != bucket.OpCharge && !isShadow
}

// enterStep audits the rulings of a step one by one, and then together.
func (c *cluster) enterStep(s *step) {
	denied, maxWait := false, bucket.LongestWait
	for i := range s.takes {
		if t := &s.takes[i]; c.timed.enforced(t) {
			denied = denied || !s.outs[i].Allowed
			maxWait = min(maxWait, t.MaxWait)
		}
	}
	for _, r := range s.rulings {
		r.step, r.maxWait = s, r.take.MaxWait
		r.waitsJointly = len(s.takes) > 1 && c.timed.enforced(&r.take)
		if r.waitsJointly {
			r.maxWait = maxWait
		}
		c.enter(c.timed.keyOf(&r.take), r)
	}
	if len(s.takes) == 1 {
		return
	}
	k := c.timed.keyOf(&s.rulings[0].take)
	c.sum.steps.Add(1)
	for i, o := range s.outs {
		t := &s.takes[i]
		vetoes := c.timed.enforced(t) && !o.Allowed
		if c.sum.withheld.Add(count(o.Withheld)); o.Withheld != (denied && !vetoes) {
			c.failOn(k, "the step of request %s is denied: %t, and %s gets %+v", s.rulings[0].take.Plan, denied, t.Name, o)
		}
	}
	if !denied {
		c.auditJointWait(k, s)
	}
}

// auditJointWait checks that the enforced rates of an allowed step have one start, which one of them needs. That each
// of them may start then is audited with its usage.
func (c *cluster) auditJointWait(k *timedKey, s *step) {
	var waits []time.Duration
	var needed time.Duration
	for _, r := range s.rulings {
		if r.waitsJointly && isRate(r.limit) {
			waits, needed = append(waits, r.Wait), max(needed, r.ownWait.most)
		}
	}
	if len(waits) == 0 {
		return
	}
	c.sum.jointWaits.Add(count(waits[0] > 0))
	if slices.Min(waits) != slices.Max(waits) || waits[0] > needed {
		c.failOn(k, "the step of request %s has the waits %v, want one of at most %v", s.rulings[0].take.Plan, waits, needed)
	}
}

// auditWhole checks that a store gets all limits of a check in one step. A check may come in pieces only if this store has
// counted a part of it: by an earlier attempt, or by a charge that its origin has owed and that has overtaken it.
func (c *cluster) auditWhole(q *request, r *ruling) {
	if r.take.Applied > 0 && r.take.Age == 0 && q.applied(bucket.OpTake)+q.applied(bucket.OpCharge) == 0 {
		c.failOn(q.key, "request %s is taken for the repeat of one that has counted", q.Plan)
	}
	if !r.takes() && !r.acquires() || !c.timed.enforced(&r.take) {
		return
	}
	countedHere := func(first *ruling) bool {
		return first.by == r.by && first.step != r.step && (first.takes() || first.acquires() || first.take.Op() == bucket.OpCharge)
	}
	isRepeat := slices.ContainsFunc(q.siblings, func(part *request) bool { return slices.ContainsFunc(part.rulings, countedHere) })
	if !isRepeat && len(r.step.rulings) != len(q.siblings) {
		c.failOn(q.key, "request %s takes with %d of the %d limits of its check", q.Plan, len(r.step.rulings), len(q.siblings))
	}
}

// auditSiteResponse checks that a client of colocated limits is told what a store has decided, given the verdict of its
// whole check.
func (c *cluster) auditSiteResponse(q *request, verdict node.Answer) {
	k, a := q.key, &q.response
	tookOrAcquired := func(r *ruling) bool { return r.takes() || r.acquires() }
	startsAfter := func(r *ruling) bool {
		return tookOrAcquired(r) && !q.answered.Add(verdict.Wait).Before(r.at.Add(r.Wait))
	}
	switch {
	case a.Err != nil || a.Wait > q.maxWait || a.Lease != "" && !verdict.Allowed:
		c.failOn(k, "request %s got %+v", q.Plan, a)
	case k.shadow():
		if !a.Allowed || a.Wait > 0 {
			c.failOn(k, "request %s is held back in shadow mode: %+v", q.Plan, a)
		}
	case q.Op() == bucket.OpPause:
		c.auditPauseResponse(q)
	case q.Op() != bucket.OpTake:
	case a.Degraded && k.policy == "deny" && a.Allowed && !k.slots():
		c.failOn(k, "the policy deny has allowed request %s", q.Plan)
	case verdict.Allowed && !a.Degraded && !slices.ContainsFunc(q.rulings, startsAfter):
		c.failOn(k, "request %s is allowed after %v, which no store has decided", q.Plan, verdict.Wait)
	}
	q.verdict = verdict
}

// auditDenied checks that a check which an owner has denied has taken nothing, at any time. The one exception is that of
// I9: a rate that was in flight during a failover is sent again, and the new owner cannot know what the old one has done with it.
func (c *cluster) auditDenied(q *request) {
	if q.Op() != bucket.OpTake || q.verdict.Allowed || q.verdict.Degraded || q.response.Degraded {
		return
	}
	c.sum.deniedSteps.Add(1)
	for _, r := range q.rulings {
		resent := func(again *ruling) bool {
			return again.by != r.by && again.at.After(r.at) && again.take.Op() == bucket.OpTake
		}
		switch {
		case !r.takes():
		case isRate(r.limit) && slices.ContainsFunc(q.rulings, resent):
			c.sum.resent.Add(1)
		default:
			c.failOn(q.key, "request %s is denied by %s, and has taken tokens at %s", q.Plan, q.verdict.Node, r.by.id)
		}
	}
}

// unreleased returns how many slots stores have granted to nodes that still run, without getting their release. All
// clients release their slots, and the node releases those that a denied check may hold.
func (c *cluster) unreleased(k *timedKey) (slots int) {
	for _, q := range k.requests {
		isHeld := func(r *ruling) bool { return r.acquires() && !c.timed.released[r.take.Lease] }
		if q.origin.machine.process == q.origin && slices.ContainsFunc(q.rulings, isHeld) {
			c.logf("%s: the slot of request %s through %s at %v is not released", k.label(), q.Plan, q.origin.id, q.at.Sub(c.begin))
			slots++
		}
	}
	return slots
}

// auditSites runs in a healed cluster. It returns how many owed pauses and releases have not arrived.
func (c *cluster) auditSites() (dropped int) {
	for _, s := range c.timed.sites {
		for _, k := range s.keys {
			for _, q := range k.requests {
				c.auditDenied(q)
			}
			dropped += c.unreleased(k) + c.undelivered(k)
		}
	}
	return dropped
}

// owedAtSite bounds the tokens that stores charge for a request to colocated limits. Only those of a quota have to arrive:
// the debt of a rate or a window ends with its usage, within seconds.
func (q *request) owedAtSite() (least, most int64) {
	a := &q.response
	most = max(q.Cost, 0) * count(q.Charge || a.Degraded && a.Allowed)
	if q.Charge && a.Degraded && a.Kind == node.Quota {
		return most, most
	}
	return min(most, q.applied(bucket.OpCharge)), most
}
