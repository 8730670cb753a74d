package simulation

import (
	"context"
	"encoding/base64"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

const (
	quota      = 100_000_000_000
	digits     = 15 // operations on a key; 4^15 is above bucket.MaxCost
	prepaid    = bucket.MaxCost
	hold       = time.Hour
	limitsFile = `limits:
  - {name: allow, quota: 100000000000/month, on_failure: allow}
  - {name: deny, quota: 100000000000/month, on_failure: deny}
  - {name: local, quota: 100000000000/month, on_failure: local}
  - {name: refunds, quota: 100000000000/month}
  - {name: resets, quota: 100000000000/month, on_failure: deny}
  - {name: jobs, concurrent: 1000, hold: 1h, on_failure: deny}`
)

// policies are the quotas that are named after their failure policy.
var policies = []string{"allow", "deny", "local"}

// plain are the limits without plans, billing days and keep_usage.
var plain = append([]string{"refunds", "resets", "jobs"}, policies...)

// call starts the next operations of clients.
func (c *cluster) call() {
	if c.skew == 0 {
		c.callPlain()
	}
	if c.rand.IntN(2) == 0 {
		c.callBilled()
	}
	if c.skew > 0 {
		return
	}
	switch share := c.timed.rand.IntN(20); {
	case share < 8:
		c.callTimed()
	case share < 11:
		c.callColocated()
	}
}

// callPlain starts one operation on a limit in plain.
func (c *cluster) callPlain() {
	p, a, choice := pick(c.rand, c.machines).process, pick(c.rand, c.ledger.of(pick(c.rand, plain))), c.rand.IntN(12)
	if !p.serves() || !a.ready() {
		return
	}
	e := a.open(p)
	operation := (*entry).spend
	switch {
	case a.limit == "jobs":
		operation = e.planLease(choice)
	case a.limit == "refunds":
		e.op = bucket.OpRefund
	case a.limit == "resets" && a.reset == nil && choice < 3:
		e.op, a.reset, operation = bucket.OpReset, e, (*entry).resetKey
	case a.limit != "resets" && choice < 6:
		e.op = bucket.OpCharge
	}
	p.calls.Add(1)
	own := *e
	c.background.Go(func() {
		defer p.calls.Done()
		operation(&own)
		c.ledger.responses <- func() {
			e.known, e.cleared, e.lease, e.decision, a.busy = own.known, own.cleared, own.lease, own.decision, false
			c.auditDecision(e)
		}
	})
}

func (a *account) ready() bool { return len(a.entries) < digits && !a.busy }

// open enters the next operation, which a client sends to a process.
func (a *account) open(origin *process) *entry {
	e := &entry{account: a, position: len(a.entries), origin: origin, at: time.Now(), known: unknown}
	a.entries, a.busy = append(a.entries, e), true
	return e
}

func (a *account) check(cost int64) node.Check {
	return node.Check{Limit: a.limit, Key: a.key, Cost: cost}
}

func (p *process) check(checks ...node.Check) []node.Answer {
	answers := make([]node.Answer, len(checks))
	p.node.Check(context.Background(), 0, checks, answers)
	return answers
}

func used(a node.Answer) int64 { return a.Burst - a.Remaining }

// prepay takes the tokens that are refunded later.
func (c *cluster) prepay() {
	for _, a := range c.ledger.accounts {
		if a.limit == "refunds" && used(c.running()[0].check(a.check(prepaid))[0]) != prepaid {
			c.t.Fatalf("%s was not charged in a healthy cluster", a.key)
		}
	}
	c.ledger.prepaid = c.copies()
}

// spend takes, charges or refunds the tokens of an entry.
func (e *entry) spend() {
	check := e.check(e.cost())
	if check.Charge = e.op == bucket.OpCharge; e.op == bucket.OpRefund {
		check.Cost = -check.Cost
	}
	below := e.origin.below.Load()
	switch a := e.origin.check(check)[0]; {
	case a.Degraded && (e.op != bucket.OpTake || e.limit == "local" && a.Allowed):
		e.known = owed
	case a.Degraded && e.limit == "allow" && a.Allowed && below != nil && below == e.origin.below.Load():
		e.known, e.ownShare = owed, true
	case a.Degraded:
	case e.op == bucket.OpTake && !a.Allowed:
		e.known = refused
	default:
		e.known, e.owner, e.answered = confirmed, a.Node, time.Now()
	}
}

// resetKey resets a key and takes the tokens of the entry in one call, so these show who holds the reset.
func (e *entry) resetKey() {
	answers := e.origin.check(e.check(0), e.check(bucket.Reset), e.check(e.cost()))
	if !slices.ContainsFunc(answers, func(a node.Answer) bool { return a.Degraded || a.Node != answers[0].Node }) {
		e.known, e.cleared = confirmed, used(answers[0])
	}
}

// planLease chooses between a new lease, a renewal and a release.
func (e *entry) planLease(choice int) func(*entry) {
	earlier := e.entries[choice%len(e.entries)].lease
	switch {
	case earlier == nil || earlier.released || choice < 3:
		e.op = bucket.OpAcquire
		return (*entry).acquire
	case choice < 8:
		e.op, e.lease = bucket.OpRenew, earlier
		// A renewal also succeeds if it is only owed, so the ledger confirms it when a store shows it.
		return func(e *entry) { _ = e.origin.node.Renew(context.Background(), earlier.text) }
	}
	e.op, e.lease, e.known, earlier.released = bucket.OpRelease, earlier, confirmed, true
	// A release has to hold even on a side that does not know the lease.
	return func(e *entry) { _ = e.origin.node.Release(context.Background(), earlier.text) }
}

func (e *entry) acquire() {
	text := e.origin.check(e.check(1))[0].Lease
	if raw, _ := base64.RawURLEncoding.DecodeString(text); len(raw) > 0 {
		e.known, e.lease = confirmed, &lease{text: text, id: string(raw[:len(bucket.LeaseID{})])}
	}
}
