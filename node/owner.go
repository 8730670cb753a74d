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

// Take decides the takes that other nodes forward to this node. If another node owns a take's partition, its outcome
// has a MovedError with that owner's epoch. If this node cannot decide at the moment, as during a handover, the outcome
// has bucket.ErrFrozen, and the caller should pass the take to Later.
func (n *Node) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	set := n.limits.Load()
	for i := range takes {
		t := &takes[i]
		if !t.Colocated {
			t.Partition = ring.Partition(t.Name, t.Key)
		}
		if applyOwnRule(set.Set, t) && t.Op() != bucket.OpPeek {
			n.witness(set, t.Name, true)
		}
	}
	for len(takes) > 0 {
		done := sameKindPrefix(takes)
		switch requestKindOf(&takes[0]) {
		case cancellationRequest:
			n.serveCancellations(takes[:done], outs[:done])
		case replicaDryRunRequest:
			n.serveDryRuns(ctx, takes[:done], outs[:done])
		case operationRequest:
			done = n.takeDeduplicated(ctx, takes[:done], outs[:done])
		}
		takes, outs = takes[done:], outs[done:]
	}
}

// A requestKind says what another node asks for. Peers carries each kind as a take with flags.
type requestKind uint8

const (
	operationRequest     requestKind = iota // an operation on a bucket that this node owns
	replicaDryRunRequest                    // the verdict of this node's replica of a bucket
	cancellationRequest                     // whether an earlier operation has counted; it reaches no bucket
)

func requestKindOf(t *bucket.Take) requestKind {
	switch {
	case t.Cancel:
		return cancellationRequest
	case t.Advisory:
		return replicaDryRunRequest
	}
	return operationRequest
}

// sameKindPrefix returns how many leading takes are of the same requestKind.
func sameKindPrefix(takes []bucket.Take) int {
	first := requestKindOf(&takes[0])
	for i := range takes {
		if requestKindOf(&takes[i]) != first {
			return i
		}
	}
	return len(takes)
}

var errForgotten = errors.New("the id of the operation is too old to tell whether it was applied")

// takeDeduplicated decides one or more leading takes from another node, and returns how many. A take whose id was seen
// before is not applied again.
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

// takeOwned decides the takes whose partitions this node owns. The others get a MovedError, or bucket.ErrFrozen (try
// again shortly) if their partition is routed to this node, but its store does not own it yet.
func (n *Node) takeOwned(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	n.takeFromOwnStore(ctx, takes, outs)
	for i := range outs {
		n.observeForwardedPause(&takes[i], &outs[i])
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

// applyOwnRule replaces the limit in a forwarded take with this node's rule for it, unless the sender's is newer and
// loses no protected usage. It reports whether it has.
//
// The sender may not know the latest edit of the limit yet. Limits that were read from files all have the same version,
// and may differ while a new file is rolled out node by node. The owner's limit applies then. If the owner's rule needs
// no bucket, the take keeps the limit that was sent, so that the bucket still knows the key's usage when the rule needs
// a bucket again.
func applyOwnRule(set *limits.Set, t *bucket.Take) bool {
	if set.Protect(t) {
		adaptToLimitKind(t)
		return true
	}
	r := set.Resolve(t.Name, t.Key)
	if r == nil {
		return false
	}
	var chosen limits.Rule
	var choice limits.Choice
	if r.Planned {
		chosen, choice = r.Choose(t.Plan, int(t.AnchorDay))
		r = &chosen
	}
	// An idle bucket still follows the periods and the keep_usage of a quota of 0.
	followsQuota := r.Limit.Burst() == 0 && r.Limit.IsQuota() && t.Op() == bucket.OpPeek && !t.Asks()
	switch {
	case (r.Limit.Burst() == 0 && !followsQuota) || r.Version < t.Version:
		// The take keeps the sender's limit.
	case r.Unlimited && couldBeDeniedBy(r, t):
		// This node's rule makes the key unlimited, and has a quota only to count usage. Applying it could deny the
		// check.
	case r.Version == t.Version && disagreesOnSecret(r, t.Key):
		t.Own = true // the two nodes hash keys differently, so only the sender could find the key's override
	default:
		r.Apply(t, choice)
		adaptToLimitKind(t)
		return true
	}
	return false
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

// Later decides takes for which Take has returned bucket.ErrFrozen, because their partition was unavailable, as during a
// handover. It waits until they can be decided or ctx ends, but does not wait while this node reaches too few members.
// For takes that stay undecided, Outcome.Exhausted says whether their bucket would have denied them.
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
			if t := takes[i]; outs[i].Err == bucket.ErrFrozen {
				// Linked ties a take to the next one. Clear it if that one is not retried, or it would tie this take to
				// another check.
				t.Linked = t.Linked && i+1 < len(outs) && outs[i+1].Err == bucket.ErrFrozen
				again.add(ownership.Route{}, i, &t)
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
		if ctx.Err() != nil { // checked separately, since select picks at random if both channels are ready
			return
		}
	}
}

// ErrBelowMinNodes says that the node that got a take reaches too few members to decide, and has not applied it.
var ErrBelowMinNodes = errors.New("the node is below its minimum of members")

// A MovedError says that the node that got a take does not own its partition, and has not applied it. To is the epoch
// of the current owner, as far as that node knows.
type MovedError struct{ To ownership.Epoch }

func (e *MovedError) Error() string {
	return fmt.Sprintf("the partition is not held here, but in epoch %v", e.To)
}

func isMoved(err error) bool {
	_, ok := errors.AsType[*MovedError](err)
	return ok
}
