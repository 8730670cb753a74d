package node

import (
	"context"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A joint check takes from several limits. It is allowed by all of them, or nothing is taken from any. Each
// limit has its own bucket, and the buckets may lie on different nodes. The name has nothing to do with joint
// consensus.
//
//	look at all buckets ─> take from one limit after another, the tightest first ─> all allow ─> allowed
//	                                     └─ one denies: give back what was taken ─> denied
//
// The tightest limit is the one with the fewest tokens left. All joint checks take from it first. So if many
// come at once, as many are allowed as it has tokens.
//
// If the look finds a limit with too few tokens, that limit is asked alone. So a client that is denied again
// and again takes nothing from the other limits, not even for a moment. Tokens are taken and given back only
// if the last tokens of two limits go at the same time. Meanwhile other checks may be denied that one of
// these tokens would have allowed.
//
// All checks of one call are decided together. Each limit has its turn, in which all checks of the call take
// from it. So checks of one bucket stay in their order. And a call needs about as many round trips as one
// joint check has limits, however many checks there are.
//
// Tokens to give back are sent to the present holder. If it cannot be reached, they are owed, and settle
// gives them back later.

// A jointCheck has the checks of a call that belong together, which are its parts. A check that stands alone
// is a jointCheck with one part.
type jointCheck struct {
	parts []int // positions in the call
	empty bool  // the look has found too few tokens for at least one part
	ended bool  // a part was denied or has an error
	taken []int // parts that have taken tokens, which are given back if another part is denied
}

// A part is one check of a jointCheck.
type part struct {
	turn  int  // of its limit
	empty bool // the look has found too few tokens for it
	asked bool // it has its answer, or is being asked
}

// A jointCall is a call of Node.Check with at least one joint check.
type jointCall struct {
	node        *Node
	limits      *countedLimits
	checks      []Check
	answers     []Answer
	jointChecks []jointCheck
	parts       []part
	turns       int
	// budget is what is left of the time budget. Only waiting for nodes that do not answer uses it up. If
	// every round trip did, the last checks of a large call would go to the failure policies, and clients
	// could get past limits.
	budget time.Duration
	// whole is how long the call may take from its begin, also if all nodes answer. After that its caller
	// would not see the answer.
	whole time.Duration
	begin time.Time
}

// checkJoint decides a call with joint checks. All parts of a joint check get the same answer: that of the
// limit that has denied, or else of the limit that is closest to denying.
func (n *Node) checkJoint(
	ctx context.Context, set *countedLimits, budget, whole time.Duration, checks []Check, answers []Answer,
) {
	checks = slices.Clone(checks) // leases are written into them
	c := jointCall{
		node: n, limits: set, checks: checks, answers: answers, budget: budget, whole: whole, begin: time.Now(),
	}
	looks := slices.Clone(checks)
	for i := range looks {
		looks[i].Cost = 0
	}
	c.decide(ctx, budget/2, looks, answers)
	c.plan()
	// In the first round, a jointCheck that seems to lack tokens asks only the limits that lack them. If
	// these allow it after all, the second round asks its other limits.
	for _, all := range []bool{false, true} {
		for turn := range c.turns {
			c.takeTurn(ctx, turn, all)
		}
	}
	c.giveBackDenied(context.WithoutCancel(ctx))
	for i := range c.jointChecks {
		if j := &c.jointChecks[i]; checks[j.parts[0]].Apart {
			c.tellApart(j)
		} else {
			j.conclude(set, answers)
		}
	}
}

// decide decides checks independently of each other. If a node did not answer in time, it takes the time from
// the budget of the call.
func (c *jointCall) decide(ctx context.Context, budget time.Duration, checks []Check, answers []Answer) {
	begin := time.Now()
	c.node.decideBatch(ctx, c.limits, min(budget, c.left()), checks, answers)
	if slices.ContainsFunc(answers, func(a Answer) bool { return a.Degraded }) {
		c.budget -= time.Since(begin)
	}
}

// left returns how much of its time the call has left.
func (c *jointCall) left() time.Duration { return c.whole - time.Since(c.begin) }

// takeTurn takes tokens from the limits that have this turn. Unless all is set, a jointCheck that seems to
// lack tokens takes only from the limits that lack them.
func (c *jointCall) takeTurn(ctx context.Context, turn int, all bool) {
	var at []int
	var checks []Check
	for _, j := range c.jointChecks {
		if j.ended {
			continue
		}
		for _, i := range j.parts {
			if p := &c.parts[i]; p.turn == turn && !p.asked && (all || p.empty || !j.empty) {
				p.asked = true
				at, checks = append(at, i), append(checks, c.checks[i])
			}
		}
	}
	if len(at) == 0 {
		return
	}
	answers := make([]Answer, len(at))
	c.decide(ctx, c.budget, checks, answers)
	for i, part := range at {
		c.answers[part] = answers[i]
	}
	c.record(at)
}

// record notes the answers to parts in their jointChecks. The positions in at are in ascending order.
func (c *jointCall) record(at []int) {
	for i := range c.jointChecks {
		j := &c.jointChecks[i]
		for len(at) > 0 && at[0] <= j.parts[len(j.parts)-1] {
			part := at[0]
			at = at[1:]
			switch a := &c.answers[part]; {
			case c.checks[part].Op() == bucket.OpCharge && a.Err == nil: // the tokens were spent, whatever the answer
			case a.Err != nil || !a.Allowed:
				j.ended = true
			case c.checks[part].Op().Consumes() && !a.Unlimited && !a.ShadowDenied:
				j.taken = append(j.taken, part)
			}
		}
	}
}

// giveBackDenied gives back the tokens that were taken for denied joint checks. They go back to where they
// came from: to the holders, to this node's own share of a limit, or to the failure policies.
func (c *jointCall) giveBackDenied(ctx context.Context) {
	var toHolders, toOwed, toOwnShare, toPolicies []Check
	for i := range c.jointChecks {
		if !c.jointChecks[i].ended {
			continue
		}
		for _, part := range c.jointChecks[i].taken {
			back := c.checks[part]
			back.Cost, back.Period = -back.Cost, c.answers[part].Period
			switch a := &c.answers[part]; {
			case a.fromOwnShare:
				toOwnShare = append(toOwnShare, back)
			case a.owed:
				toOwed = append(toOwed, back)
			case a.Degraded:
				toPolicies = append(toPolicies, back)
			default:
				toHolders = append(toHolders, back)
			}
		}
	}
	n, budget := c.node, c.budget
	if c.left() < fairBudget {
		// The tokens are owed instead.
		budget = 0
	}
	if len(toHolders) > 0 {
		n.giveBack(ctx, c.limits, budget, toHolders, n.decideAll)
	}
	if len(toOwed) > 0 {
		n.giveBack(ctx, c.limits, budget, toOwed, n.oweAll)
	}
	if len(toOwnShare) > 0 {
		n.giveBack(ctx, c.limits, budget, toOwnShare, n.takeAllFromOwnShare)
	}
	if len(toPolicies) > 0 {
		n.giveBack(ctx, c.limits, budget, toPolicies, n.applyAllPolicies)
	}
}

// giveBack gives tokens back by checks with costs below 0. The function to is decideAll for the holders,
// takeAllFromOwnShare for this node's share, or applyAllPolicies for the failure policies. Tokens that a
// holder does not get in time are owed.
func (n *Node) giveBack(
	ctx context.Context, set *countedLimits, budget time.Duration, checks []Check, to func(context.Context, *batch),
) {
	b := n.batches.Get().(*batch)
	b.reset(set, budget, checks, make([]Answer, len(checks)))
	b.givesBack = true
	for i := range checks {
		n.place(b, i)
	}
	to(ctx, b)
	b.release()
	n.batches.Put(b)
}
