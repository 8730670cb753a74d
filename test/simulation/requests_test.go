package simulation

import (
	"slices"
	"strconv"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// mostRequests keeps the reservations of a key within the longest max_wait, and its hits below the deepest debt of 40/1h.
const mostRequests = 80

// A request is one check of a timedKey. Unlike the entries of an account, requests may overlap.
type request struct {
	node.Check
	key      *timedKey
	origin   *process
	joint    bool
	maxWait  time.Duration // MaxWait, capped by the limit that its origin has
	at       time.Time
	answered time.Time
	response node.Answer
	rulings  []*ruling

	// These are set for the keys of a site.
	siblings  []*request  // all parts of its check on timed keys, including itself
	verdict   node.Answer // of the whole check
	deposited bool        // see enterDeposits
}

// callTimed starts a check of a timedKey, or a dry run on an account, which its digits would show if it counted.
func (c *cluster) callTimed() {
	l := c.timed
	p, k := pick(l.rand, c.machines).process, pick(l.rand, l.keys[:partitions])
	if !p.serves() {
		return
	}
	switch what := pick(l.rand, k.mix); {
	case l.editing && len(k.variants) > 1 && l.rand.IntN(20) == 0:
		c.editTimed(p, k.timedLimit)
		c.send(c.newRequest(p, k, "dry")) // it sees the bucket before that has adopted the edit
	case l.rand.IntN(12) == 0:
		c.dryRunOn(pick(l.rand, c.ledger.accounts), p)
	case len(k.requests) >= mostRequests:
	case (what == "reset" || what == "unlock") && c.maxKeys > 0: // a full store may drop its tombstone
	case what == "joint":
		others := slices.DeleteFunc(slices.Clone(l.keys), func(o *timedKey) bool { return o == k || !slices.Contains(o.mix, what) })
		other := pick(l.rand, others)
		c.send(c.newRequest(p, k, what), c.newRequest(p, other, what))
		if rival := pick(l.rand, c.machines).process; rival.serves() { // it may take the last hits, and force a withdrawal
			c.send(c.newRequest(rival, pick(l.rand, []*timedKey{k, other}), "large"))
		}
	default:
		c.send(c.newRequest(p, k, what))
	}
}

func (c *cluster) dryRunOn(a *account, p *process) {
	check := a.check(0)
	check.DryCost = 1
	p.calls.Add(1)
	c.background.Go(func() {
		defer p.calls.Done()
		if got := p.check(check)[0]; got.Err != nil || got.Lease != "" {
			c.t.Errorf("a dry run on %s got %+v", a.key, got)
		}
	})
}

// newRequest enters a request. It names its number as its plan, which these limits ignore, and which reaches the owner's store.
func (c *cluster) newRequest(origin *process, k *timedKey, what string) *request {
	l, q := c.timed, &request{key: k, origin: origin, at: time.Now(), joint: what == "joint"}
	q.Check = node.Check{Limit: k.name, Key: k.key, Cost: 1, Plan: strconv.Itoa(len(l.requests)), Itemized: q.joint}
	switch what {
	case "large":
		q.Cost = 2 + l.rand.Int64N(2)
	case "charge":
		q.Charge = true
	case "reset":
		q.Cost = bucket.Reset
	case "unlock":
		q.Cost = bucket.Unlock
	case "pause":
		q.Cost, q.Pause = 0, pick(l.rand, pauseLengths)
	case "dry":
		q.Cost, q.DryCost = 0, 1+l.rand.Int64N(2)*count(!k.slots())
	}
	waits := slices.Contains(k.mix, "wait") || k.site != nil && slices.Contains(k.site.mix, "wait")
	if what == "wait" || what == "dry" && waits {
		q.MaxWait = pick(l.rand, []time.Duration{1500 * time.Millisecond, bucket.LongestWait, bucket.LongestWait})
		q.maxWait = min(q.MaxWait, c.edits[origin.limits].set.Resolve(k.name, k.key).Limit.Options().MaxWait)
	}
	l.requests, k.requests = append(l.requests, q), append(k.requests, q)
	return q
}

// send starts one check with these parts.
func (c *cluster) send(parts ...*request) {
	var checks []node.Check
	for i, q := range parts {
		checks = append(checks, q.Check)
		checks[i].Joint = i < len(parts)-1
	}
	p := parts[0].origin
	p.calls.Add(1)
	c.background.Go(func() {
		defer p.calls.Done()
		answers, answered := p.check(checks...), time.Now()
		c.respond(parts, answers, answered)
		p.useSlot(node.Verdict(answers))
	})
}

// respond queues the response to a check that begins with these parts.
func (c *cluster) respond(parts []*request, answers []node.Answer, answered time.Time) {
	c.timed.mu.Lock()
	defer c.timed.mu.Unlock()
	c.timed.queue = append(c.timed.queue, func() {
		for i, q := range parts {
			q.response, q.answered = answers[i], answered
			if q.key.site != nil {
				c.auditSiteResponse(q, node.Verdict(answers))
			} else {
				c.auditResponse(q, node.Verdict(answers).Allowed)
			}
		}
	})
}

func (q *request) start() time.Time { return q.answered.Add(q.response.Wait) }

// applied returns the cost of the operations of a kind that stores have applied for the request.
func (q *request) applied(op bucket.Op) (cost int64) {
	for _, r := range q.rulings {
		if r.take.Op() == op && !r.withheld && (r.Allowed || op == bucket.OpCharge) {
			cost += r.take.Cost
		}
	}
	return cost
}

// fromShare reports whether the request has taken from the share of its origin. The policy allow also lets those pass
// that the share denies, after their longest wait.
func (q *request) fromShare() bool {
	a := &q.response
	return a.Degraded && a.Allowed && !q.joint && q.Op() == bucket.OpTake && (q.maxWait == 0 || a.Wait < q.maxWait)
}

// auditResponse checks that a client is told what a store has decided, given the verdict of its whole check.
func (c *cluster) auditResponse(q *request, allowed bool) {
	k, a := q.key, &q.response
	net := q.applied(bucket.OpTake) + q.applied(bucket.OpRefund)
	switch {
	case a.Err != nil || a.Lease != "" || a.Wait > q.maxWait:
		c.failOn(k, "request %s got %+v", q.Plan, a)
	case a.Degraded && k.policy == "deny" && a.Allowed && !q.joint && !q.Op().Restores():
		c.failOn(k, "the policy deny has allowed request %s", q.Plan)
	case q.fromShare() && q.MaxWait > 0:
		c.auditPacing(q)
	case a.Degraded:
	case q.joint:
		if want := count(allowed); net != want && c.timed.steadySince(q.at) {
			c.failOn(k, "request %s of several limits counts %d times, want %d", q.Plan, net, want)
		}
	case q.Op() == bucket.OpTake && a.Allowed:
		// The response to a repeated take may have a later start.
		if !slices.ContainsFunc(q.rulings, func(r *ruling) bool { return r.takes() && !q.start().Before(r.at.Add(r.Wait)) }) {
			c.failOn(k, "request %s is allowed after %v, which no store has decided", q.Plan, a.Wait)
		}
	case q.Op() == bucket.OpTake || q.Op() == bucket.OpPeek:
		if !slices.ContainsFunc(q.rulings, func(r *ruling) bool { return r.Decision == a.Decision }) {
			c.failOn(k, "request %s got %+v, which no store has decided", q.Plan, a.Decision)
		}
	}
}

// auditPacing checks that the start times that one node gives out by itself keep to the rate.
func (c *cluster) auditPacing(q *request) {
	c.sum.paced.Add(1)
	for _, other := range q.key.requests {
		gap := q.start().Sub(other.start()).Abs()
		if other != q && other.origin == q.origin && other.fromShare() && gap < perToken(c.newest(q.key).Limit) {
			c.failOn(q.key, "the degraded requests %s and %s start %v apart", other.Plan, q.Plan, gap)
		}
	}
}

// auditOnce checks a decision against the earlier ones for its request. Only the take of a rate is resent to a new owner,
// and with a lockout only if it waits.
func (c *cluster) auditOnce(q *request, r *ruling) {
	if q.Op() == bucket.OpPeek && r.take.Op() != bucket.OpPeek {
		c.failOn(q.key, "the dry run %s has reached %s as a %v", q.Plan, r.by.id, r.take.Op())
	}
	resent := isRate(r.limit) && (r.limit.Options().Lockout == 0 || q.MaxWait > 0)
	again := func(first *ruling) bool { return first.takes() && (first.by == r.by || !resent) }
	if r.takes() && !q.joint && slices.ContainsFunc(q.rulings, again) {
		c.failOn(q.key, "request %s counts twice", q.Plan)
	}
}

// unpaid returns how many tokens a process has owed to a key, less those that stores have charged for it. A node sends
// the sum of what it owes. A take in doubt is paid if it has arrived after all, but that of a rate may have been resent.
func (k *timedKey) unpaid(p *process) (least, most int64) {
	for _, q := range k.requests {
		if q.origin != p {
			continue
		}
		if k.site != nil {
			atLeast, atMost := q.owedAtSite()
			least, most = least+atLeast-q.applied(bucket.OpCharge), most+atMost-q.applied(bucket.OpCharge)
			continue
		}
		owed, charged := q.Cost*count(q.Charge || q.fromShare()), q.applied(bucket.OpCharge)
		open := owed * count(q.applied(bucket.OpTake) == 0)
		if least += open - charged; q.response.Kind == node.Rate {
			open = owed
		}
		most += open - charged
	}
	return least, most
}

// deposited returns how many tokens of a key may have reached its bucket without a decision: a node that stops below its
// minimum passes what it owes on with its buckets.
func (c *cluster) deposited(k *timedKey) (tokens int64) {
	for _, p := range c.processes {
		if (k.policy != "deny" || k.site != nil) && p.leaving() && p.flags.minNodes > 0 {
			_, most := k.unpaid(p)
			tokens += max(most, 0)
		}
	}
	return tokens
}

// auditTimed sends a dry run for each key of a healed cluster, which is audited like any decision. It returns how many
// owed operations do not count.
func (c *cluster) auditTimed(reader *process) (dropped int) {
	for _, k := range c.timed.keys {
		c.send(c.newRequest(reader, k, "dry"))
	}
	reader.calls.Wait()
	c.enterTimed()
	for _, k := range c.timed.keys {
		if k.requests[len(k.requests)-1].response.Degraded {
			c.failOn(k, "it is degraded in a healed cluster")
		}
		for _, p := range c.processes {
			least, most := k.unpaid(p)
			if most < 0 {
				c.failOn(k, "%s has charged %d tokens more than it owed", p.id, -most)
			}
			if p.machine.process == p && least > 0 {
				c.logf("%s: %d tokens that %s owed do not count", k.label(), least, p.id)
				dropped += int(least) // each costs one token
			}
		}
	}
	return dropped
}
