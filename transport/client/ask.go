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

// An outcome has the positions of the checks of a call that no node has decided.
type outcome struct {
	open []int // they have no answer
	lost []int // a node may have applied them
}

// ask asks the nodes until all checks have an answer or the time is over. It repeats the negative charges that an older node
// has refused as plain refunds. Its time counts from begin.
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

// askOnce is ask without that repeat.
func (c *Client) askOnce(ctx context.Context, begin time.Time, checks []Check, answers []Answer) (o outcome) {
	open := make([]int, 0, len(checks))
	var behind []int // refunds that have to follow a charge in the backlog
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

// askGroups asks for the checks of all groups at the same time. Its goroutines get copies, so that a single check and its answer
// need no allocation.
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

// askInTurn asks one node after another for the checks of a group. The time for that counts from begin.
func (c *Client) askInTurn(ctx context.Context, begin time.Time, checks []Check, answers []Answer, g *group) {
	patience := c.timeout / 4
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/4)
	}
	refunds := slices.ContainsFunc(g.open, func(at int) bool { return checks[at].sign() < 0 })
	links := c.allLinks()
	var tried []*link
	var doubtful []int // positions of checks that a node may have applied
	// One node may only have restarted, and a peek may come before a repeat.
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
		// Tokens may have been put back already, and doing so twice would allow too much.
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

// conclude answers the checks of a group that are in doubt, and leaves those open that have no answer.
func (c *Client) conclude(checks []Check, answers []Answer, g *group, doubtful []int) {
	if len(doubtful) > 0 {
		c.answerFromPeeks(checks, answers, doubtful)
		g.lost = append(g.lost, doubtful...)
		slices.Sort(g.lost)
		g.lost = slices.Compact(g.lost)
	}
	g.open = slices.DeleteFunc(g.open, func(at int) bool { return answers[at].Err != nil }) // only older nodes have answered
	for _, a := range g.abandoned {
		served := answers[a.at].Allowed && slices.Contains(doubtful, a.at) && !slices.Contains(g.open, a.at)
		c.expectLate(a, &checks[a.at], served)
	}
}

// hasAlternative reports whether a node that was not tried yet may answer in place of this one.
func hasAlternative(links, tried []*link, l *link) bool {
	return slices.ContainsFunc(links, func(other *link) bool { return other != l && !slices.Contains(tried, other) && other.mayAnswer() })
}

// askLocal asks the node in this process for the checks at some places. It always answers.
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

// pick returns the next node in turn that will probably answer. If there is none, it returns the next node at
// all. It leaves out the nodes that were tried, and returns nil if there is no other.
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
