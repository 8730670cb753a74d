package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

// Take decides checks that other nodes send. For a partition that another node holds, the outcome has a
// MovedError, which names the epoch. If this node cannot decide at the moment, as during a handover, the
// outcome has bucket.ErrFrozen, and the caller passes the check to Later.
func (n *Node) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	set := n.limits.Load()
	for i := range takes {
		t := &takes[i]
		t.Partition = ring.Partition(t.Name, t.Key)
		applyOwnRule(set.Set, t)
	}
	for len(takes) > 0 {
		done := sameAdvisoryPrefix(takes)
		if takes[0].Advisory {
			n.serveDryRuns(ctx, takes[:done], outs[:done])
		} else {
			done = n.takeDeduplicated(ctx, takes[:done], outs[:done])
		}
		takes, outs = takes[done:], outs[done:]
	}
}

// leadingAlike returns how many leading takes are all advisory, or all not.
func sameAdvisoryPrefix(takes []bucket.Take) int {
	for i := range takes {
		if takes[i].Advisory != takes[0].Advisory {
			return i
		}
	}
	return len(takes)
}

var errForgotten = errors.New("the id of the operation is too old to tell whether it was applied")

// takeOnce decides one or more leading takes of another node, and returns how many.
func (n *Node) takeDeduplicated(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) int {
	fresh, verdict := n.receipts.Once(takes, outs, func(takes []bucket.Take, outs []bucket.Outcome) { n.takeOwned(ctx, takes, outs) })
	if fresh > 0 {
		return fresh
	}
	switch t := takes[0]; verdict {
	case dedup.Forgotten:
		outs[0] = bucket.Outcome{Err: errForgotten}
	case dedup.Declined:
		outs[0] = bucket.Outcome{Err: &MovedError{n.owners.Route(t.Partition).Epoch}}
	case dedup.Applied:
		if outs[0].Err != nil {
			outs[0] = bucket.Outcome{Decision: bucket.Decision{Allowed: true, Burst: t.Limit.Burst(), Wait: t.MaxWait}}
		}
	}
	return 1
}

// takeOwned decides the takes whose partitions this node owns, and says why it cannot decide the others.
func (n *Node) takeOwned(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	n.takeFromOwnStore(ctx, takes, outs)
	for i := range outs {
		if outs[i].Err != bucket.ErrNotHeld {
			continue
		}
		if r := n.owners.Route(takes[i].Partition); r.To == n.config.Boot {
			outs[i].Err = bucket.ErrFrozen
		} else {
			outs[i].Err = &MovedError{r.Epoch}
		}
	}
}

// applyOwnRule replaces the limit in a forwarded take with this node's rule for it, unless the sender's is newer.
//
// The sender may not know the latest edit of the limit yet. Limits that were read from files all have the same version,
// and may differ while a new file is rolled out node by node. The owner's limit applies then. If the owner's rule needs
// no bucket, the take keeps the limit that was sent, so that the bucket still knows the key's usage when the rule needs
// a bucket again.
func applyOwnRule(set *limits.Set, t *bucket.Take) {
	r := set.Resolve(t.Name, t.Key)
	if r == nil {
		return
	}
	var chosen limits.Rule
	var choice limits.Choice
	if r.Planned {
		chosen, choice = r.Choose(t.Plan, int(t.AnchorDay))
		r = &chosen
	}
	switch {
	case r.Limit.Burst() == 0 || r.Version < t.Version:
		// The take keeps the sender's limit.
	case r.Unlimited && couldBeDeniedBy(r, t):
		// The quota of an unlimited rule only counts usage. It must not deny the take.
	case r.Version == t.Version && disagreesOnSecret(r, t.Key):
		t.Own = true // the two nodes hash keys differently, so only the sender could find the key's override
	default:
		r.Apply(t, choice)
		adaptToLimitKind(t)
	}
}

// couldBeDeniedBy reports whether applying a rule to a forwarded take could cause a denial that the sender does not expect.
func couldBeDeniedBy(r *limits.Rule, t *bucket.Take) bool {
	return t.Asks() && (t.Op() == bucket.OpTake || t.Limit != r.Limit)
}

// disagreesOnSecret reports whether the sender of a key treats its limit differently than the rule does: one of them
// hashes keys as secrets, and the other does not.
func disagreesOnSecret(r *limits.Rule, key string) bool {
	return r.Key(key) != key || (!r.Secret && bucket.IsDigest(key))
}

// Later decides checks for which Take has returned bucket.ErrFrozen. It waits until they can be decided, or
// ctx ends. A node below its minimum does not wait. Of the checks that stay undecided, it says which are exhausted.
func (n *Node) Later(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	defer n.markExhausted(ctx, takes, outs)
	for i := range outs {
		outs[i].Err = bucket.ErrFrozen
	}
	var again group
	for {
		changed := n.owners.Changed()
		again.reset(n.config.Boot)
		for i := range takes {
			if outs[i].Err == bucket.ErrFrozen {
				again.add(ownership.Route{}, i, &takes[i])
			}
		}
		n.Take(ctx, again.takes, again.outs)
		waiting := false
		for j, i := range again.positions {
			outs[i] = again.outs[j]
			if outs[i].Err == bucket.ErrFrozen && n.belowMinNodes() {
				outs[i].Err = ErrBelowMinNodes
			}
			waiting = waiting || outs[i].Err == bucket.ErrFrozen
		}
		if !waiting {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
		if ctx.Err() != nil { // also if both are ready: the caller has stopped waiting
			return
		}
	}
}

// ErrBelowMinNodes says that the node that was asked reaches too few members to decide, and has charged nothing.
var ErrBelowMinNodes = errors.New("the node is below its minimum of members")

// A MovedError says that the node that was asked does not hold the partition, and has charged nothing. To is
// the epoch in which the partition is held, as far as that node knows.
type MovedError struct{ To ownership.Epoch }

func (e *MovedError) Error() string {
	return fmt.Sprintf("the partition is not held here, but in epoch %v", e.To)
}

func isMoved(err error) bool {
	_, ok := errors.AsType[*MovedError](err)
	return ok
}
