package gateway

import (
	"context"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/tracing"
	"github.com/tokenring/tokenring/transport/internal/waitlist"
	"github.com/tokenring/tokenring/transport/request"
)

// This file delays a request until its reservation starts. A request may also borrow an earlier start
// time that another request has abandoned. The key may have been paused since, through any node. So the request peeks
// at its buckets before it uses a borrowed start time, and returns to its own if the key is paused.

// A waiter is a request that waits for reserved tokens. It implements node.Standby: if a check of a single rate
// limit is denied, the request can instead take over a reservation that another request has abandoned.
type waiter struct {
	list   *waitlist.List
	line   waitlist.Line
	ticket *waitlist.Ticket // nil unless the request waits

	// earliest and latest bracket the start time of the request's own reservation. They are zero if it has none, because
	// it has taken over that of another request.
	earliest, latest time.Time
}

// lineOf returns the waitlist queue for a request, given the answer of each of its limits. Requests share a queue only
// if they name the same limits, since a start time is valid only for the buckets that were charged for it.
func lineOf(c *node.Check, answers []node.Answer) waitlist.Line {
	a := &answers[0]
	line := waitlist.Line{Limit: a.Limit, Key: a.Key, Cost: c.Cost, Burst: a.Burst, FillTime: a.FillTime}
	for i := 1; i < len(answers); i++ {
		line.Limit += fmt.Sprintf(",%s %d %d", answers[i].Limit, answers[i].Burst, answers[i].FillTime)
	}
	return line
}

func (w *waiter) Claim(c *node.Check, denial *node.Answer) (wait time.Duration, ok bool) {
	if denial.Degraded || denial.LockedFor > 0 {
		return 0, false
	}
	w.line = lineOf(c, []node.Answer{*denial})
	w.ticket = w.list.Standby(w.line, c.MaxWait)
	if w.ticket == nil {
		return 0, false
	}
	return max(time.Until(w.ticket.Start()), 0), true
}

// join adds a decided request to the waitlist if it must wait, and reports whether it has a ticket.
func (w *waiter) join(c *node.Check, wait time.Duration, answers []node.Answer) bool {
	if w.ticket == nil && wait > 0 {
		w.line = lineOf(c, answers)
		w.earliest = time.Now().Add(wait)
		w.ticket = w.list.Join(w.line, wait)
		w.latest = time.Now().Add(wait)
	}
	return w.ticket != nil
}

// hasBorrowed reports whether the request waits for a reservation that another request has abandoned, instead of for its own.
func (w *waiter) hasBorrowed() bool {
	return w.earliest.IsZero() || w.ticket.Start().Before(w.earliest)
}

// takeBack tries to return to the request's own reservation, which it gave up for an earlier one that another request had
// abandoned. It reports false if the request had no reservation of its own, or if that is no longer free.
func (w *waiter) takeBack() bool {
	if w.latest.IsZero() {
		return false
	}
	ticket := w.list.Standby(w.line, time.Until(w.latest))
	if ticket != nil {
		w.ticket = ticket
	}
	return ticket != nil
}

// delay waits for a reservation, and updates the verdict and the answers of c to the time of the response. A sleep that
// cannot be completed becomes a denial, so that no request starts early.
func (d *Decider) delay(ctx context.Context, c *Call, w *waiter, verdict *node.Answer) {
	begin := time.Now()
	completed, retryAfter := d.sleepUntilStart(ctx, c, w)
	slept := time.Since(begin)
	for i := range c.Answers {
		age(&c.Answers[i], slept)
	}
	if verdict != &c.Answers[0] {
		age(verdict, slept)
	}
	if !completed {
		verdict.Allowed = false
		verdict.RetryAfter = max(request.MoreAfter(verdict, request.NewFigures(verdict)), retryAfter)
	}
	c.Span.Verdict(completed, false)
}

// sleepUntilStart reports whether the request may start now. If not, a retry is futile before retryAfter has passed.
func (d *Decider) sleepUntilStart(ctx context.Context, c *Call, w *waiter) (ok bool, retryAfter time.Duration) {
	gone, stop := c.Visitor.Watch()
	defer stop()
	canPause := false
	for i := range c.Answers {
		canPause = canPause || c.Answers[i].CanPause
	}
	for d.Sleepers.sleep(w.ticket, gone) {
		if !canPause || !w.hasBorrowed() {
			return true, 0
		}
		pause := d.pauseLeft(ctx, c.Checks)
		if pause == 0 {
			return true, 0
		}
		if !w.takeBack() {
			return false, pause
		}
	}
	return false, time.Until(w.ticket.Start())
}

// pauseLeft returns for how long an enforced limit of the checks is still paused, or 0. If the node that owns the key does
// not respond in time, a limit that allows pauses is assumed to be paused for a second.
func (d *Decider) pauseLeft(ctx context.Context, checks []node.Check) (left time.Duration) {
	peeks := make([]node.Check, len(checks))
	for i := range checks {
		c := &checks[i]
		// Setting Recall keeps the peek out of the metrics, since no client has sent it.
		peeks[i] = node.Check{Limit: c.Limit, Key: c.Key, Literal: c.Literal, Plan: c.Plan, Recall: true}
	}
	answers := make([]node.Answer, len(peeks))
	d.Gate.Decide(tracing.Detach(ctx), identity.Client{}, 0, peeks, answers)
	for i := range answers {
		switch a := &answers[i]; {
		case a.Shadow:
		case a.Paused:
			left = max(left, a.LockedFor)
		case a.Degraded && a.CanPause:
			left = max(left, time.Second)
		}
	}
	return left
}

// age subtracts the elapsed time from the durations in an answer.
func age(a *node.Answer, by time.Duration) {
	if a.ResetAfter > 0 {
		a.ResetAfter = max(a.ResetAfter-by, 0)
	}
	a.LockedFor = max(a.LockedFor-by, 0)
}
