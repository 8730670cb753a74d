package simulation

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/long"
)

// A trialFault is what a trial injects into a settled cluster.
type trialFault struct {
	name   string
	inject fault
}

var trialFaults = []trialFault{
	{"delay", (*cluster).delayLink},
	{"loss", (*cluster).dropOnLink},
	{"MTU", (*cluster).dropLargeOnLink},
	{"all links of a node", (*cluster).impairAllLinks},
	{"pauses", (*cluster).pauseRepeatedly},
	{"throttling", (*cluster).throttle},
	{"crash", func(c *cluster) {
		p, powerLoss := c.ownersFirst()[0].process, c.rand.IntN(3) > 0
		c.logf("%s: kill, power loss %t", p.id, powerLoss)
		c.crash([]*process{p}, powerLoss)
	}},
	{"cut", func(c *cluster) {
		m, rejects := c.ownersFirst()[0], c.rand.IntN(3) == 0
		c.logf("%s is cut off, rejecting %t", m.id, rejects)
		c.cut(rejects, func() { c.net.sides[m.addr()] = 1 })
	}},
	{"two at once", func(c *cluster) {
		c.twoFaults = true
		pick(c.rand, partialFaults)(c)
		pick(c.rand, partialFaults)(c)
	}},
}

// TestPartialFaults audits I16, its converse and the timeout while a fault lasts.
func TestPartialFaults(t *testing.T) {
	for _, f := range trialFaults {
		t.Run(f.name, func(t *testing.T) {
			sum := new(tally)
			t.Cleanup(func() { sum.report(t) }) // after the seeds, which may run in parallel
			eachSeed(t, long.Form[uint64](1, 3), new(totals), func(c *cluster) { c.runTrial(f.inject, sum) })
		})
	}
}

// A tally counts the checks of all trials of a fault.
type tally struct {
	exhausted, excused, remembered, passed atomic.Int64 // checks of exhausted or locked keys; the last two are not excused
	withTokens, denied                     atomic.Int64
	late                                   atomic.Int64
}

func (s *tally) report(t *testing.T) {
	audited := s.exhausted.Load() - s.excused.Load()
	t.Logf("exhausted keys: %d of %d checks passed, and %d more were excused; keys with tokens: %d of %d were denied; %d calls were late",
		s.passed.Load(), audited, s.excused.Load(), s.denied.Load(), s.withTokens.Load(), s.late.Load())
	if s.excused.Load() > audited {
		t.Error("most checks are excused, so the audit shows little")
	}
	if s.remembered.Load() > audited/2 {
		t.Error("the nodes may have remembered most denials, so the audit shows little")
	}
}

// A question is a check of a trial, with what the test knew when it began.
type question struct {
	parts    []part
	deadline bool // its caller waits for one timeout in all
}

type part struct {
	*stock
	want       verdict
	remembered bool
	pairs      []pair
}

// mostRounds bounds the round trips of a multi-limit check without a race: peeks, two turns of takes, and refunds or
// confirmations. Without a deadline, only those that time out count against its timeout.
const mostRounds = 4

func (t *trial) audit(q *question, r response) {
	if r.origin.machine.process != r.origin { // no client gets the response of a node that has crashed
		return
	}
	if len(q.parts) <= 1 || q.deadline {
		t.auditDuration(q, r, forwardTimeout)
	} else {
		t.auditDuration(q, r, mostRounds*forwardTimeout)
	}
	exhausted := slices.IndexFunc(q.parts, func(p part) bool { return p.want == mustDeny })
	switch a := r.answers[0]; {
	case a.Err != nil:
		t.fail(q, r, "has an error")
	case exhausted >= 0:
		t.auditExhausted(q, r, q.parts[exhausted])
	default:
		t.auditWithTokens(q, r)
	}
}

// auditExhausted checks I16. Only the nodes that had the key before the fault are sure to know it, and only the
// present owner and replica can be asked. So the node needs timely responses from one of each.
func (t *trial) auditExhausted(q *question, r response, p part) {
	t.tally.exhausted.Add(1)
	within := t.timelinessFor(q, r.at)
	timely := t.timelyWithAny(r.origin, t.first[p.partition], r.at, within) && t.timelyWithAny(r.origin, p.pairs, r.at, within)
	if !timely {
		t.tally.excused.Add(1)
		return
	}
	t.tally.remembered.Add(count(p.remembered))
	if r.answers[0].Allowed {
		t.tally.passed.Add(1)
		t.fail(q, r, "is allowed")
	}
}

// auditWithTokens checks that no key with tokens is denied.
func (t *trial) auditWithTokens(q *question, r response) {
	t.tally.withTokens.Add(1)
	if !r.answers[0].Allowed {
		t.tally.denied.Add(1)
		t.fail(q, r, "is denied")
	}
}

// auditDuration checks I8. A node's own stall is no fault of it.
func (t *trial) auditDuration(q *question, r response, limit time.Duration) {
	if r.took > limit && r.origin.ranSince(r.at) {
		t.tally.late.Add(1)
		t.fail(q, r, fmt.Sprint("is later than ", limit))
	}
}

// fail counts a failure, and puts the first ones of each kind into the trace. The trial goes on, so that the tally has all checks.
func (t *trial) fail(q *question, r response, what string) {
	t.failures[what]++
	if t.failures[what] > 5 {
		return
	}
	a := r.answers[0]
	t.logf("FAILED: a call of %s at %v with %d checks %s after %v: degraded %t, by %s, error %v, deadline %t",
		r.origin.id, r.at.Sub(t.begin), len(r.answers), what, r.took, a.Degraded, a.Node, a.Err, q.deadline)
	for _, p := range q.parts {
		t.logf("  %v %s; owner and replica were %v, and are %v", p.stock, p.want, t.first[p.partition], p.pairs)
	}
}
