package node

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/protocol"
)

// A limit with colocate_with keeps each key's bucket in the partition that the key has under the other limit. The bucket
// keeps its name, so that overrides, leases, events and reports need no translation, and each take carries its partition.
//
// A multi-limit check whose limits are colocated, and which has one key, needs no peeks, stages or refunds. Its takes are
// linked (bucket.Take.Linked): they travel in one message, are retried together, and the owner applies all or none.
//
//	resolve each limit ─> link the takes ─> one owner: bucket.Store.TakeAll ─> answers
//
// Only if the owner is late does each limit's failure policy decide by itself, except in a wait (see
// decideJointWait). If one policy denies, the tokens that the others have granted are refunded, as for any multi-limit check.
//
// Buckets that share a partition by chance are not linked. One key in 4093 would otherwise behave differently.

// maxLinked is the most limits that are decided in one step, and the most that the front ends let a check name.
const maxLinked = 16

// ColocateWith returns the limit whose owner for a key also owns the key's bucket of the given limit, or "".
func (n *Node) ColocateWith(limit string) string { return n.limits.Load().named(limit).colocateWith }

// placementOf returns the name that, together with a key, gives the partition of a limit's bucket.
func (l *countedLimits) placementOf(name string) string {
	return cmp.Or(l.named(name).colocateWith, name)
}

// siteOf returns a check's site: the limit name (after colocate_with) and the key that are hashed to find its partition.
// The site is zero for inline and undefined limits.
func (l *countedLimits) siteOf(c *Check) bucketID {
	name := limitName(c)
	rule := l.Resolve(name, "")
	if c.Inline || rule == nil {
		return bucketID{}
	}
	return bucketID{l.placementOf(name), c.bucketKey(rule)}
}

// commonSite returns the name and key that place all parts of a multi-limit check in one partition. ok is false if the
// parts differ in these, are more than maxLinked, or name one bucket twice.
func (l *countedLimits) commonSite(parts []Check) (site bucketID, ok bool) {
	site = l.siteOf(&parts[0])
	if len(parts) > maxLinked {
		return site, false
	}
	for i := 1; i < len(parts); i++ {
		if l.siteOf(&parts[i]) != site {
			return site, false
		}
		for earlier := range i {
			if limitName(&parts[earlier]) == limitName(&parts[i]) {
				return site, false
			}
		}
	}
	return site, site != bucketID{}
}

// notColocated ends the error message for a multi-limit check that sets MaxWait on limits which are not colocated.
var notColocated = fmt.Sprintf("and these are not colocated: expected one key, and up to %d rates, "+
	"where the others name one of them in colocate_with", maxLinked)

// oneStepObstacle returns why this cluster cannot decide colocated limits in one request to their owner, or "" if it
// can. The text is the end of an error message.
func (n *Node) oneStepObstacle() string {
	switch {
	case n.config.Holders == nil:
		return "which Redis mode does not do: expected one limit"
	case n.protocol.Load() < protocol.Colocation:
		return "and some nodes are too old for that: upgrade all nodes first"
	}
	return ""
}

// multiChecksIn yields the start and the end of each run of checks that Check.Joint links, and of each ordinary check.
func multiChecksIn(checks []Check) iter.Seq2[int, int] {
	return func(yield func(begin, end int) bool) {
		begin := 0
		for i := range checks {
			if checks[i].Joint && i+1 < len(checks) {
				continue
			}
			if !yield(begin, i+1) {
				return
			}
			begin = i + 1
		}
	}
}

// decideWithMultiLimit decides a call that has at least one multi-limit check. Colocated limits need one request to
// their common owner. Other limits may need several rounds of requests.
func (n *Node) decideWithMultiLimit(ctx context.Context, of call, checks []Check, answers []Answer) {
	if !of.limits.anyColocated || n.oneStepObstacle() != "" {
		n.decideMultiCall(ctx, of, false, checks, answers)
		return
	}
	colocated, spread := 0, 0
	for begin, end := range multiChecksIn(checks) {
		if end-begin == 1 {
			continue
		}
		if _, ok := of.limits.commonSite(checks[begin:end]); ok {
			colocated++
		} else {
			spread++
		}
	}
	if colocated > 0 && spread > 0 {
		n.decideMixedCall(ctx, of, checks, answers)
		return
	}
	n.decideMultiCall(ctx, of, colocated > 0, checks, answers)
}

// decideMixedCall decides a call in which only some multi-limit checks are colocated. The two halves run at the same time,
// so that a late owner of one does not use up the timeout of the other.
func (n *Node) decideMixedCall(ctx context.Context, of call, checks []Check, answers []Answer) {
	decideHalf := func(positions []int, inOneStep bool) {
		half, halfAnswers := make([]Check, len(positions)), make([]Answer, len(positions))
		for j, i := range positions {
			half[j] = checks[i]
		}
		n.decideMultiCall(ctx, of, inOneStep, half, halfAnswers)
		for j, i := range positions {
			answers[i] = halfAnswers[j]
		}
	}
	inOneStep, inStages := of.limits.divideMixedCall(checks)
	var background sync.WaitGroup
	if len(inOneStep) > 0 {
		background.Go(func() { decideHalf(inOneStep, true) })
	}
	decideHalf(inStages, false)
	background.Wait()
}

// divideMixedCall returns the indexes of the checks that one owner decides in a single request (inOneStep), and of those that need
// several rounds (inStages). Checks of one bucket must stay in order, so a check that may share a bucket with one of the second sort
// joins inStages. The exception is a multi-limit check with MaxWait, which works only in a single request.
func (l *countedLimits) divideMixedCall(checks []Check) (inOneStep, inStages []int) {
	staged := map[bucketID]bool{}
	for begin, end := range multiChecksIn(checks) {
		if _, ok := l.commonSite(checks[begin:end]); !ok {
			for i := begin; i < end; i++ {
				staged[l.siteOf(&checks[i])] = true
			}
		}
	}
	for begin, end := range multiChecksIn(checks) {
		site, ok := l.commonSite(checks[begin:end])
		waitsJointly := end-begin > 1 && checks[begin].MaxWait > 0
		half := &inStages
		if ok && (waitsJointly || !staged[site]) {
			half = &inOneStep
		}
		for i := begin; i < end; i++ {
			*half = append(*half, i)
		}
	}
	return inOneStep, inStages
}

// decideInOneStep decides all checks of the call in one batch. The limits of each multi-limit check must be colocated.
func (c *multiCall) decideInOneStep(ctx context.Context) {
	b := c.node.newBatch(c.limits, 0, c.checks, c.answers)
	defer c.node.recycle(b)
	for _, j := range c.pending {
		if len(j.parts) == 1 {
			c.node.resolveAndRoute(b, j.parts[0])
		} else {
			c.routeLinked(b, j)
		}
	}
	c.take(ctx, b, c.positions, c.timeoutLeft)
	c.rollBackOrConfirm(ctx)
}

// routeLinked adds the takes of a colocated multi-limit check to a batch, linked so that their owner applies all or none. It skips
// the denial cache: even if one limit is known to deny, the answers of the others need their remaining tokens.
func (c *multiCall) routeLinked(b *batch, j *multiCheck) {
	c.takes = slices.Grow(c.takes[:0], len(j.parts))[:len(j.parts)]
	defer clear(c.takes)
	var space [maxLinked]int
	withBucket := space[:0] // indexes into j.parts and c.takes
	isDenied := false       // a limit has denied the check without asking the owner, as for a banned key
	for k, i := range j.parts {
		c.checks[i].inOneStep = true
		if c.node.resolve(b, i, &c.takes[k]) != nil {
			withBucket = append(withBucket, k)
		} else if a := &c.answers[i]; a.Err == nil {
			isDenied = isDenied || deniesWithoutBucket(&c.checks[i], a)
		}
	}
	if len(withBucket) == 0 {
		return
	}
	c.assignLeaseID(j)
	takesNothing := isDenied || c.hasError(j)

	route := c.node.owners.Route(c.takes[withBucket[0]].Partition)
	for n, k := range withBucket {
		i, t := j.parts[k], &c.takes[k]
		check, a := &c.checks[i], &c.answers[i]
		t.Lease = check.lease
		if takesNothing {
			*t = dryRunOf(*t)
			a.withheld = true
		}
		if t.Op().Restores() {
			c.node.floods.Forget(t)
		}
		t.Shadow = a.Shadow
		t.Linked = n+1 < len(withBucket)
		b.add(route, i, t)
	}
}

// deniesWithoutBucket reports whether the answer of a limit that needs no bucket stops the other limits of its check.
func deniesWithoutBucket(c *Check, a *Answer) bool {
	return c.Op() == bucket.OpTake && !a.Allowed && !a.Shadow
}

// releaseIfStranded queues the release of a concurrency slot that take i may hold although its check was denied. That
// happens if the owner granted the slot and failed before responding, and the new owner denied the retry.
func (n *Node) releaseIfStranded(b *batch, g *group, i int) {
	t, o := g.takes[i], &g.outs[i]
	wasResent := b.checks[g.positions[i]].inOneStep && g.resentAfterLoss[i]
	if wasResent && t.Op() == bucket.OpAcquire && (o.Withheld || !o.Allowed) {
		t.Cost = -1
		n.owed.Owe(t)
	}
}
