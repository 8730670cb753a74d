package simulation

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A span bounds an amount in units of perToken, or a time.
type span struct{ least, most time.Duration }

func (s span) has(d time.Duration) bool { return s.least <= d && d <= s.most }

func (s span) atLeast(o span) span { return span{max(s.least, o.least), max(s.most, o.most)} }

const unbounded = time.Duration(math.MaxInt64 / 2)

// drift returns by how much a fact may have been prolonged at a ruling. A copy counts from its arrival, so each transfer
// adds its time under way. This allows for ten transfers, and one more for each second.
func (f *fact) drift(r *ruling) time.Duration {
	return r.delayed - f.delayed + lag*(10+r.at.Sub(f.at)/time.Second)
}

// usage bounds what a ruling finds used: at least by the facts that are due, and at most by all facts, each once.
func (c *cluster) usage(k *timedKey, r *ruling) (used span) {
	if isRate(r.limit) {
		used = c.debt(k, r)
	} else {
		used, _ = c.hits(k, r)
	}
	used.most += time.Duration(c.deposited(k)) * perToken(r.limit)
	return used
}

// unavailable bounds how much of a rate a ruling cannot have, however little is used: what a pause withholds, and what would
// overflow the bucket before a joint start. The second keeps the start times within the rate (I2).
func (c *cluster) unavailable(k *timedKey, r *ruling) (byPause, inAll span) {
	if !isRate(r.limit) {
		return span{}, span{}
	}
	byPause = c.withheld(k, r)
	if r.waitsJointly {
		return byPause, byPause.atLeast(span{r.Wait, r.Wait})
	}
	return byPause, byPause
}

// hits bounds the hits in a window or the tokens of a quota, and the time until the last hit expires.
func (c *cluster) hits(k *timedKey, r *ruling) (hits, left span) {
	for _, f := range k.facts {
		if f.what != hit || f.undoneFor[r.writer] {
			continue
		}
		rest := r.limit.FillTime() - r.at.Sub(f.at)
		if rest > f.take.Age && c.due(k, f, r) {
			hits.least, left.least = hits.least+1, max(left.least, rest-f.take.Age)
		}
		if rest += f.drift(r); rest > 0 {
			hits.most, left.most = hits.most+1, max(left.most, rest)
		}
	}
	return hits, left
}

// debt bounds the time until the bucket of a rate is full.
func (c *cluster) debt(k *timedKey, r *ruling) (debt span) {
	var later time.Duration // the tokens of a reservation and of all after it
	newest := c.newest(k).Version
	for _, f := range slices.Backward(k.facts) {
		if f.what != reservation || f.undoneFor[r.writer] {
			continue
		}
		later += time.Duration(f.take.Cost) * perToken(f.limit)
		debt.most = max(debt.most, later+f.skipped-r.at.Sub(f.at)+f.drift(r))
		if f.unmerged { // a merge adds all that its writer has used up
			later += f.skipped
		}
		switch wait := f.at.Add(f.Wait).Sub(r.at); {
		case !c.due(k, f, r) || k.resetElsewhere(f):
		case f.take.Version == newest:
			debt.least = max(debt.least, f.full.Sub(r.at))
		case wait > 0: // after an edit, the next token still comes after it
			debt.least = max(debt.least, r.limit.FillTime()+wait)
		}
	}
	if newest != c.edits[0].set.Resolve(k.name, k.key).Version {
		debt.most = unbounded // an edit keeps both the tokens and the time of a debt, whichever is more
	}
	return debt
}

// resetElsewhere reports whether another writer has reset the key of a reservation. The merge of a rate may then cancel
// later usage too.
func (k *timedKey) resetElsewhere(f *fact) bool {
	return slices.ContainsFunc(k.facts, func(o *fact) bool { return o.what == unlock && o.writer != f.writer })
}

// auditUsage checks the verdict and the figures of a take, a dry run or a peek in both directions.
func (c *cluster) auditUsage(k *timedKey, r *ruling, used span, wasLocked bool) {
	if op := r.take.Op(); op != bucket.OpTake && op != bucket.OpPeek || wasLocked {
		return
	}
	token, maxWait := perToken(r.limit), min(r.maxWait, r.limit.Options().MaxWait)
	cost, burst := time.Duration(r.asks())*token, time.Duration(r.Burst)*token
	byPause, inAll := c.unavailable(k, r)
	used = used.atLeast(byPause)
	wait := span{max(used.least+cost-burst, 0), max(used.most+cost-burst, 0)}
	r.ownWait = wait
	if r.waitsJointly && r.Allowed { // see auditJointWait
		wait.most = maxWait
	}
	used = used.atLeast(inAll)
	c.sum.waits.Add(count(r.takes() && r.Wait > 0))
	switch {
	case cost == 0:
	case r.Allowed && (cost > burst || r.Wait > r.maxWait || !wait.has(r.Wait)):
		c.failOn(k, "request %s is allowed after %v, with %d to %d of %d used", r.take.Plan, r.Wait, used.least, used.most, burst)
	case !r.Allowed && cost <= burst && wait.most <= maxWait:
		c.failOn(k, "request %s is denied with at most %d of %d used", r.take.Plan, used.most, burst)
	}
	if r.takes() {
		used = span{used.least + cost, used.most + cost}
	}
	remaining := span{max(burst-used.most, 0) / token, max(burst-used.least, 0) / token}
	if full := c.fullAfter(k, r, used); r.LockedFor == 0 && (!remaining.has(time.Duration(r.Remaining)) || !full.has(r.ResetAfter)) {
		c.failOn(k, "request %s leaves %d tokens and a full bucket after %v, want %d to %d and %v to %v",
			r.take.Plan, r.Remaining, r.ResetAfter, remaining.least, remaining.most, full.least, full.most)
	}
}

// fullAfter bounds the ResetAfter of a ruling that leaves so much used.
func (c *cluster) fullAfter(k *timedKey, r *ruling, used span) span {
	switch {
	case isRate(r.limit):
		return used
	case r.limit.IsQuota() || c.deposited(k) > 0:
		return span{0, unbounded}
	}
	_, left := c.hits(k, r)
	if length := r.limit.FillTime(); r.takes() {
		return span{length, max(left.most, length)}
	}
	return left
}

// enterUsage adds the hits or the reservation of a ruling that has found so much used.
func (c *cluster) enterUsage(k *timedKey, r *ruling, used span) {
	switch op := r.take.Op(); {
	case op == bucket.OpRefund && k.site != nil:
		k.enterRollback()
	case op == bucket.OpRefund && r.limit.IsQuota():
		c.enterCancellation(k, r)
	case op == bucket.OpRefund:
		c.enterRefund(k, r, used)
	case !r.takes() && op != bucket.OpCharge || r.take.Cost == 0 || r.withheld:
	case isRate(r.limit):
		var unavailable span
		if r.takes() {
			_, unavailable = c.unavailable(k, r)
		} else if r.LockedFor == 0 { // after a pause, a charge uses the tokens that have refilled since
			unavailable = c.withheld(k, r)
		}
		debt := max(used.least, unavailable.least) + time.Duration(r.take.Cost)*perToken(r.limit)
		if op == bucket.OpCharge { // it ends at the deepest debt
			debt = min(debt, max(used.least, 2*r.limit.FillTime()+r.limit.Options().MaxWait))
		}
		if r.Wait > 0 && !r.waitsJointly { // the bucket is empty at its start time
			debt = r.limit.FillTime() + r.Wait
		}
		f := k.add(r, reservation)
		f.full, f.skipped, f.unmerged = r.at.Add(debt), unavailable.most, c.timed.state != calm
	default:
		ids := slices.DeleteFunc(hitIDs(r.after), func(id string) bool {
			return strings.Contains(string(r.before.Leases), id) || slices.ContainsFunc(k.facts, func(f *fact) bool { return f.id == id })
		})
		for i := range int(r.take.Cost) {
			if f := k.add(r, hit); i < len(ids) {
				f.id = ids[i]
			} else if op == bucket.OpCharge && int64(used.most)+int64(i) >= 2*r.Burst { // beyond the deepest debt
				f.undone = true
			}
		}
	}
}

func hitIDs(st bucket.State) (ids []string) {
	for i := range st.Leases.Len() {
		ids = append(ids, string(st.Leases[i*len(st.Leases)/st.Leases.Len():][:len(bucket.LeaseID{})]))
	}
	return ids
}

// enterRollback enters the refund of a check of colocated limits that a failure policy has denied. It may end any usage of
// the key, since a node sends the sum of what it owes.
func (k *timedKey) enterRollback() {
	for _, f := range k.facts {
		f.undone = f.undone || !f.isLock()
	}
}

// enterCancellation enters the refund of a quota's takes whose responses were late, and whose checks were denied without them.
// A node sends the sum of such refunds, so it may end the tokens of any of these takes, but never more than they have taken.
func (c *cluster) enterCancellation(k *timedKey, r *ruling) {
	var taken int64
	for _, q := range c.timed.requests {
		if q.key != k || !q.response.Degraded || q.response.Allowed {
			continue
		}
		for _, f := range k.facts {
			if f.what == hit && slices.Contains(q.rulings, f.ruling) {
				f.undone = true
				taken++
			}
		}
	}
	if -r.take.Cost > taken {
		c.failOn(k, "request %s refunds %d tokens, but denied checks have taken only %d", r.take.Plan, -r.take.Cost, taken)
	}
}

// enterRefund ends the hits that the withdrawal of a check of several limits has removed, up to its cost.
func (c *cluster) enterRefund(k *timedKey, r *ruling, used span) {
	c.sum.refunds.Add(1)
	left := -r.take.Cost
	for _, f := range slices.Backward(k.facts) {
		if f.what == hit && left > 0 && f.in(r.before, r.at) && !f.in(r.after, r.at) {
			f.undo(r)
			left--
		}
	}
	if left == -r.take.Cost && used.least > 0 && r.take.Age == 0 {
		c.failOn(k, "the refund of request %s removes no hit", r.take.Plan)
	}
}
