package node

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/internal/thresholds"
	"github.com/tokenring/tokenring/node/limits"
)

// A quota can report an event when the usage of a key reaches a threshold, such as 80 %. Two terms come from package
// thresholds: the level of a key is its usage relative to its quota, and the mark is a number in its bucket that says
// which threshold was reported last.
//
// Each response for a quota with thresholds carries the mark, as bucket.Notice.Value. If the level needs a different
// mark, the node waits until the check is final, and then sends a peek with a compare-and-swap of the mark. Only the
// node whose swap succeeds reports the thresholds. A notice holds the state of this work.
//
//	take ──> usage and mark ──> swap the mark ──> report
//	  │            ^              └─ no response ──> again in the background
//	  └─ no response ──> peek in the background
//
// The take cannot change the mark itself, because its response may be lost, and a multi-limit check may roll it back.
// If a notice is dropped, the key's next check finds the same mismatch again.

// A ThresholdObserver is an [Observer] that also receives the quota thresholds that keys reach.
type ThresholdObserver interface {
	// Reached is called once for each threshold that a key reaches, and again only after its usage has fallen below it.
	Reached(limit, key, plan string, percent int, quota int64, usage bucket.Usage)
}

// A notice is a pending quota alert. Each bucket stores a mark, which is the last usage threshold that was reported. If
// the mark does not match the usage, the node updates it at the owner by compare-and-swap, and then reports the
// thresholds that are due.
type notice struct {
	peek       bucket.Take // reads the bucket, and updates its record of the last reported threshold by compare-and-swap
	plan       string
	thresholds []int // the limit's thresholds, in percent
	period     bucket.PeriodID
	mark       thresholds.Mark    // the last threshold that was reported, as last seen in the bucket
	levels     []thresholds.Level // the key's usage after each operation since then, in order; empty if a response was lost
	begin      time.Time          // when the first of those operations started
	unmarked   bool               // the owner keeps no record of reported thresholds for this period, so there is none to update
	inDoubt    bool               // a compare-and-swap was sent without a response, so it may have succeeded
}

// A reachedThreshold is a threshold that has to be reported, with the key's usage when it reached it.
type reachedThreshold struct {
	percent int
	thresholds.Level
}

// noticeOf returns a pending quota alert if an operation leaves usage thresholds to report, or if the bucket's record of
// the last reported threshold has to change, as after a refund. Nearly always it returns nil.
func noticeOf(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome, begin time.Time) *notice {
	if rule == nil || !changesLevel(t) || o.Period == 0 {
		return nil
	}
	level, mark := levelAfter(t, o), thresholds.MarkOf(o.Notice.Value)
	due, next := mark.Next(rule.NotifyAt(), level)
	if !o.Notice.Known {
		due, next = thresholds.Crossed(rule.NotifyAt(), level), mark
	}
	if len(due) == 0 && next == mark {
		return nil
	}
	if len(due) > 0 && t.Cost <= 0 { // report nothing for a refund: it may omit the client's plan, and so see too small a quota
		return nil
	}
	c := newNotice(rule, plan, t, begin)
	c.period = o.Period
	c.mark = mark
	c.unmarked = !o.Notice.Known
	c.levels = []thresholds.Level{level}
	return c
}

func newNotice(rule *limits.Rule, plan string, t *bucket.Take, begin time.Time) *notice {
	peek := bucket.Take{
		Partition: t.Partition, Name: t.Name, Limit: t.Limit, Version: t.Version, Since: t.Since, Own: t.Own, Planned: t.Planned,
		AnchorDay: t.AnchorDay, Tier: t.Tier, Notices: true, Colocated: t.Colocated,
	}
	// The result may be queued for a minute. Clone the strings, since they may point into a large request and keep it in
	// memory.
	peek.Key, peek.Plan = strings.Clone(t.Key), strings.Clone(t.Plan)
	return &notice{peek: peek, plan: plan, thresholds: rule.NotifyAt(), begin: begin}
}

// changesLevel reports whether a take can raise the usage of its key to a threshold, or lower it below one.
func changesLevel(t *bucket.Take) bool {
	changesUsage := t.Op() != bucket.OpPeek && t.Op() != bucket.OpPause
	return t.Notices && changesUsage && !t.Tier.Unlimited
}

// queueThresholdPeeks queues a background peek for each undecided take that its owner may have applied, to find out
// whether it has crossed a usage threshold of its quota. Such a take is resent only if its quota is used for billing, so
// otherwise no response would show that.
func (n *Node) queueThresholdPeeks(b *batch, g *group, open []int) {
	var all []*notice
	for _, i := range open {
		if t, at := &g.takes[i], g.positions[i]; changesLevel(t) && t.Cost > 0 && mayHaveArrived(g.outs[i].Err) {
			all = append(all, newNotice(b.rules[at], b.answers[at].Plan, t, g.begin))
		}
	}
	n.queuedNotices.add(all)
}

func levelAfter(t *bucket.Take, o *bucket.Outcome) thresholds.Level {
	l := thresholds.Level{Before: o.Used, Used: o.Used, Quota: o.Burst}
	switch {
	case t.Cost <= 0:
	case o.Allowed || t.Charge:
		l.Before -= t.Cost
	default: // a denial for a lockout, or for a cost above the whole quota, does not mean that the quota is used up
		l.Denied = o.Remaining < t.Cost && t.Cost <= o.Burst
	}
	return l
}

// due returns the usage thresholds to report, and the value to store in the bucket to record them as reported.
func (c *notice) due() (all []reachedThreshold, mark thresholds.Mark) {
	mark = c.mark
	for _, level := range c.levels {
		var percents []int
		percents, mark = mark.Next(c.thresholds, level)
		if c.unmarked {
			percents = thresholds.Crossed(c.thresholds, level)
		}
		for _, percent := range percents {
			all = append(all, reachedThreshold{percent, level})
		}
	}
	return all, mark
}

// sendNotices handles the pending quota alerts of final answers: it records each reached threshold at the bucket's
// owner, and then reports it. It waits for owners only within what the checks have left of timeout. Alerts without a
// response are retried in the background.
func (n *Node) sendNotices(ctx context.Context, all []*notice, timeout time.Duration) {
	if len(all) == 0 {
		return
	}
	deadline := all[0].begin.Add(timeout)
	nextTimeout := func() time.Duration {
		left := time.Until(deadline)
		if left < n.config.Budget/2 { // too little time: the request would often be applied without its response arriving
			return 0
		}
		return left
	}
	unanswered := n.swapMarks(context.WithoutCancel(ctx), mergeNotices(all), nextTimeout)
	n.queuedNotices.add(unanswered)
}

// mergeNotices combines consecutive quota alerts of the same bucket that have seen the same last reported threshold, so
// that one request to the owner serves them all.
func mergeNotices(all []*notice) (merged []*notice) {
	last := map[bucketID]*notice{}
	for _, c := range all {
		id := bucketID{c.peek.Name, c.peek.Key}
		if before := last[id]; before != nil && before.continuesWith(c) {
			before.peek, before.plan = c.peek, c.plan
			before.levels = append(before.levels, c.levels...)
			continue
		}
		last[id] = c
		merged = append(merged, c)
	}
	return merged
}

func (c *notice) continuesWith(next *notice) bool {
	return c.mark == next.mark && c.period == next.period && c.plan == next.plan && c.unmarked == next.unmarked
}

// maxSwapRounds bounds the round trips to record a quota threshold as reported, if the compare-and-swap keeps losing to
// other nodes.
const maxSwapRounds = 4

// swapMarks records the thresholds of pending quota alerts as reported, by a compare-and-swap at each bucket's owner,
// and reports those whose swap succeeds. It returns the alerts whose owners have not responded. nextTimeout returns the
// timeout for the next request.
func (n *Node) swapMarks(ctx context.Context, open []*notice, nextTimeout func() time.Duration) (left []*notice) {
	for range maxSwapRounds {
		var b batch
		for i, c := range open {
			due, next := c.due()
			switch {
			case len(c.levels) == 0: // the key's usage is unknown, so this request only reads it, and changes nothing
			case c.unmarked || next == c.mark:
				n.reportThresholds(c, due)
				continue
			default:
				c.peek.Swap = &bucket.NoticeSwap{From: c.mark.Value(), To: next.Value(), Period: c.period}
			}
			b.add(n.owners.Route(c.peek.Partition), i, &c.peek)
		}
		var again []*notice
		for _, g := range b.groups {
			timeout := nextTimeout()
			timed, cancel := context.WithTimeoutCause(ctx, timeout, errTimeout)
			n.send(timed, timeout, &g)
			cancel()
			for j, i := range g.positions {
				c, o := open[i], &g.outs[j]
				if o.Err != nil {
					unanswered := timeout > 0 && c.peek.Swap != nil && mayHaveArrived(o.Err)
					c.inDoubt = c.inDoubt || unanswered
					left = append(left, c)
					continue
				}
				needsAnotherRound := n.handleSwapOutcome(c, o)
				if needsAnotherRound {
					again = append(again, c)
				}
			}
		}
		open = again
	}
	return left
}

// handleSwapOutcome processes the owner's response to the compare-and-swap of a bucket's last reported threshold, and
// reports the new thresholds if this node has won. It returns true if another round is needed, since another node may
// have recorded a lower threshold, or a refund may have changed the usage in between.
func (n *Node) handleSwapOutcome(c *notice, o *bucket.Outcome) (again bool) {
	if len(c.levels) == 0 { // the request has only read the usage and the last reported threshold
		c.restart(o, false)
		return o.Notice.Known
	}
	hasMark := o.Notice.Known && o.Period == c.period
	if hasMark && o.Notice.Value == c.mark.Value() && !o.Notice.Swapped {
		return false // the compare-and-swap found the expected value and still failed, so Redis refuses writes
	}
	// If the owner keeps no record of reported thresholds for this period, nodes cannot agree on who reports. Then only
	// the check that has itself crossed a threshold reports it.
	c.unmarked = !hasMark && !c.inDoubt
	// If an earlier compare-and-swap got no response, this node may have won it. A duplicate event is better than none.
	won := o.Notice.Swapped || !hasMark || c.inDoubt
	if won {
		due, _ := c.due()
		n.reportThresholds(c, due)
	}
	quotaChanged := o.Burst != c.levels[len(c.levels)-1].Quota
	if !hasMark || quotaChanged {
		return false
	}
	c.restart(o, !won && slices.ContainsFunc(c.levels, isDeniedLevel))
	return true
}

// restart replaces the period, the last reported threshold and the usage in c with those that the owner has just
// returned.
func (c *notice) restart(o *bucket.Outcome, denied bool) {
	c.period = o.Period
	c.mark = thresholds.MarkOf(o.Notice.Value)
	c.inDoubt = false
	c.levels = []thresholds.Level{{Before: o.Used, Used: o.Used, Quota: o.Burst, Denied: denied}}
}

func isDeniedLevel(l thresholds.Level) bool { return l.Denied }

func (n *Node) reportThresholds(c *notice, due []reachedThreshold) {
	for _, r := range due {
		n.thresholds.Reached(c.peek.Name, c.peek.Key, c.plan, r.percent, r.Quota, bucket.Usage{Used: r.Used, Period: c.period})
	}
}

const (
	maxQueuedNotices   = 10_000 // the most quota alerts that are queued because their owners have not responded
	maxNoticesPerRetry = 512    // the most that are retried in one round, so that retries do not make a slow owner slower
)

// retryNotices retries the quota alerts whose owners have not responded. Those that still get no response are queued
// again, unless they are too old or last is set, as at shutdown. An alert that is given up is still reported if its
// owner may have recorded it as reported, since no other node would report it then.
func (n *Node) retryNotices(ctx context.Context, last bool) {
	most := maxNoticesPerRetry
	if last {
		most = maxQueuedNotices
	}
	all := n.queuedNotices.withdraw(most)
	if len(all) == 0 {
		return
	}
	left := n.swapMarks(ctx, all, func() time.Duration { return n.config.Budget })
	n.queuedNotices.add(slices.DeleteFunc(left, func(c *notice) bool {
		givesUp := last || time.Since(c.begin) > dedup.DoubtFor
		if givesUp && c.inDoubt {
			due, _ := c.due()
			n.reportThresholds(c, due)
		}
		return givesUp
	}))
}

// A noticeQueue holds the pending quota alerts whose owners have not responded. One for each bucket is enough, since its
// retry also reads the current usage.
type noticeQueue struct {
	mu  sync.Mutex // guards all
	all map[bucketID]*notice
}

func (w *noticeQueue) add(more []*notice) {
	if len(more) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.all == nil {
		w.all = map[bucketID]*notice{}
	}
	for _, c := range more {
		id := bucketID{c.peek.Name, c.peek.Key}
		switch before := w.all[id]; {
		case before == nil && len(w.all) < maxQueuedNotices, before != nil && len(before.levels) == 0:
			w.all[id] = c
		case before != nil && before.continuesWith(c):
			before.inDoubt = before.inDoubt || c.inDoubt
			if at := slices.IndexFunc(c.levels, isDeniedLevel); at >= 0 && !slices.ContainsFunc(before.levels, isDeniedLevel) {
				before.levels = append(before.levels, c.levels[at]) // remember that the quota has denied a check, since reading the usage later cannot show that
			}
		}
	}
}

func (w *noticeQueue) withdraw(most int) (some []*notice) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, c := range w.all {
		if len(some) == most {
			return some
		}
		some = append(some, c)
		delete(w.all, id)
	}
	w.all = nil // frees the memory, since an emptied map does not shrink
	return some
}
