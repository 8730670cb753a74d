package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/mux"
)

// An outcome lists the checks of a call that have no decision from a node, by their indexes in the call.
type outcome struct {
	open []int // checks without an answer
	lost []int // checks whose response was lost, so a node may have applied them
}

// ask calls the nodes until all checks have an answer or the timeout, counted from begin, has passed. If a node of an
// older release rejects a charge with a negative cost, ask retries it as a plain refund.
func (c *Client) ask(ctx context.Context, begin time.Time, checks []Check, answers []Answer) outcome {
	o := c.askOnce(ctx, begin, checks, answers)
	var places []int
	var refunds []Check
	for at := range checks {
		if !checks[at].Charge || !checks[at].onlyRefunds() {
			continue
		}
		if refusal, ok := errors.AsType[*Error](answers[at].Err); ok && refusal.Code == invalidArgument {
			refund := checks[at]
			refund.Charge = false
			places, refunds = append(places, at), append(refunds, refund)
		}
	}
	if len(refunds) == 0 {
		return o
	}
	refunded := make([]Answer, len(refunds))
	again := c.askOnce(ctx, begin, refunds, refunded)
	for i, at := range places {
		answers[at] = refunded[i]
	}
	for _, i := range again.open {
		o.open = append(o.open, places[i])
	}
	for _, i := range again.lost {
		o.lost = append(o.lost, places[i])
	}
	return o
}

// askOnce does the work of ask, but does not retry a charge with a negative cost that an older node rejects.
func (c *Client) askOnce(ctx context.Context, begin time.Time, checks []Check, answers []Answer) (o outcome) {
	open := make([]int, 0, len(checks))
	var behind []int // refunds that are not sent now, since a charge for the same key still waits in the backlog
	for i := range checks {
		answers[i].Err = checks[i].validate()
		isHeld := false
		if answers[i].Err == nil && c.pauses.holding(&checks[i]) != nil {
			answers[i], isHeld = c.pauses.denial(&checks[i])
		}
		switch {
		case answers[i].Err != nil, isHeld:
		case !checks[i].kept && c.overtakes(&checks[i]):
			behind = append(behind, i)
		default:
			open = append(open, i)
		}
	}
	if c.local != nil && len(open) > 0 {
		c.askLocal(ctx, checks, answers, open)
		c.pauses.learn(checks, answers, begin)
		return outcome{}
	}
	if len(open) == 0 || !c.breaker.admit(begin) {
		return outcome{open: append(open, behind...)}
	}
	c.awaitNode(ctx)
	if routes := c.router.latest.Load(); c.isDivided(routes, checks, open) {
		o = c.askGroups(ctx, begin, checks, answers, c.groups(routes, checks, open))
	} else {
		g := group{first: c.linkOf(routes.routeOf(&checks[open[0]])), open: open}
		c.askInTurn(ctx, begin, checks, answers, &g)
		o = outcome{open: g.open, lost: g.lost}
	}
	if len(o.open) > 0 {
		c.callFailed()
	}
	c.pauses.learn(checks, answers, begin)
	c.logDoubts(checks, o.lost)
	o.open = append(o.open, behind...)
	return o
}

// askGroups sends all groups concurrently. Its goroutines work on copies of checks and answers, so that the caller's
// slices do not escape to the heap.
func (c *Client) askGroups(ctx context.Context, begin time.Time, checks []Check, answers []Answer, groups []group) (o outcome) {
	sharedChecks, sharedAnswers := make([]Check, len(checks)), make([]Answer, len(answers))
	copy(sharedChecks, checks)
	copy(sharedAnswers, answers)
	var asking sync.WaitGroup
	for i := range groups[1:] {
		asking.Go(func() { c.askInTurn(ctx, begin, sharedChecks, sharedAnswers, &groups[1+i]) })
	}
	c.askInTurn(ctx, begin, sharedChecks, sharedAnswers, &groups[0])
	asking.Wait()
	copy(answers, sharedAnswers)
	for _, g := range groups {
		o.open, o.lost = append(o.open, g.open...), append(o.lost, g.lost...)
	}
	return o
}

// askInTurn tries one node after another until the checks of a group are answered. The timeout counts from begin.
func (c *Client) askInTurn(ctx context.Context, begin time.Time, checks []Check, answers []Answer, g *group) {
	patience := c.timeout / 4
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/4)
	}
	refunds := slices.ContainsFunc(g.open, func(at int) bool { return checks[at].sign() < 0 })
	links := c.allLinks()
	var tried []*link
	var doubtful []int // positions of checks that a node may have applied
	// One attempt per node, plus two. One extra is for calling a restarted node again. The other is for the peek (a
	// read-only check) that finds out whether a check whose response was lost is safe to retry.
	for range len(links) + 2 {
		l, pace := g.first, &c.router.turns
		if l != nil {
			pace, g.first = &l.direct, nil
		} else {
			l = c.pick(links, tried)
		}
		left := c.timeout - time.Since(begin)
		if l == nil || left <= 0 {
			break
		}
		if hasAlternative(links, tried, l) {
			left = min(left, patience) // leaves time to ask other nodes
		}
		asked := time.Now()
		err := l.ask(ctx, left, withPeeks(checks, doubtful), answers, g)
		took := time.Since(asked)
		pace.learn(took)
		l.learnSpeed(took)
		if err == nil && len(doubtful) > 0 {
			g.open, doubtful = c.splitRepeatable(checks, answers, doubtful)
			if len(g.open) > 0 {
				g.first = l
				continue
			}
		}
		sent := unanswered(err)
		// A refund that got no response is not retried: the node may have applied it, and a second one would add too many tokens.
		if sent && (refunds || ctx.Err() != nil) {
			g.lost = slices.Clone(g.open)
		}
		if err == nil || ctx.Err() != nil || (sent && refunds) {
			break
		}
		if sent {
			doubtful = addDoubtful(doubtful, checks, answers, g.open)
		}
		mayRecover := errors.Is(err, mux.ErrLost) || errors.Is(err, mux.ErrUnread) || errors.Is(err, errExpired)
		if !mayRecover {
			tried = append(tried, l)
		}
	}
	c.conclude(checks, answers, g, doubtful)
}

// conclude ends the attempts for a group. doubtful has the checks whose response was lost and that were not retried. They
// are answered from the peeks (read-only checks) that were sent in their place. Checks without any answer stay in g.open.
func (c *Client) conclude(checks []Check, answers []Answer, g *group, doubtful []int) {
	if len(doubtful) > 0 {
		c.answerFromPeeks(checks, answers, doubtful)
		g.lost = append(g.lost, doubtful...)
		slices.Sort(g.lost)
		g.lost = slices.Compact(g.lost)
	}
	// An open check with an error has reached only nodes that are too old for it. That error is its final answer.
	g.open = slices.DeleteFunc(g.open, func(at int) bool { return answers[at].Err != nil })
	for _, a := range g.abandoned {
		served := answers[a.at].Allowed && slices.Contains(doubtful, a.at) && !slices.Contains(g.open, a.at)
		c.expectLate(a, &checks[a.at], served)
	}
}

// hasAlternative reports whether a node that was not tried yet may answer in place of this one.
func hasAlternative(links, tried []*link, l *link) bool {
	return slices.ContainsFunc(links, func(other *link) bool { return other != l && !slices.Contains(tried, other) && other.mayAnswer() })
}

// askLocal passes the checks at the indexes in open to the node in this process, which always responds.
func (c *Client) askLocal(ctx context.Context, checks []Check, answers []Answer, open []int) {
	requests := make([]*tokenringv1.CheckRequest, len(open))
	for i, at := range open {
		requests[i] = checks[at].request()
	}
	for i, r := range c.local.Decide(ctx, requests) {
		answers[open[i]], _ = checks[open[i]].answer(r) // there is no other node to try
	}
}

// awaitNode waits, after the start, until one node is connected or all attempts have failed. Without it, the
// first checks could wait in the queue of a node that does not answer.
func (c *Client) awaitNode(ctx context.Context) {
	select {
	case <-c.connected:
		return
	default:
	}
	late := time.NewTimer(c.timeout)
	defer late.Stop()
	select {
	case <-c.connected:
	case <-ctx.Done():
	case <-late.C:
	}
}

// pick returns the next healthy node in round-robin order, or else a slow one, or else an unhealthy one. It skips the
// nodes in tried, and returns nil if none is left.
func (c *Client) pick(links, tried []*link) *link {
	turn, count := c.next.Add(1), uint64(len(links))
	var slow, unwell *link
	for i := range count {
		l := links[(turn+i)%count]
		switch {
		case slices.Contains(tried, l):
		case !l.well():
			unwell = cmp.Or(unwell, l)
		case l.slow.Load():
			slow = cmp.Or(slow, l)
		default:
			return l
		}
	}
	return cmp.Or(slow, unwell)
}

// troubles returns an error that says of each node why it has not answered.
func (c *Client) troubles() error {
	var all []string
	for _, l := range c.allLinks() {
		why := errSlow
		if t := l.trouble(); t != nil {
			why = t.err
		}
		all = append(all, fmt.Sprintf("%s: %v", l.addr, why))
	}
	return errors.New(strings.Join(all, "; "))
}
