package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/demand"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/limits"
)

// A joint check takes from several limits. It is allowed by all of them, or nothing is taken from any. Each
// limit has its own bucket, and the buckets may lie on different nodes. The name has nothing to do with joint
// consensus.
//
//	peek at all buckets ─> take from all at once ─> all allow ─> allowed
//	  ^                      └─ one denies ─> nothing was taken ─> denied
//	  └───────────────────────────────────── give back what was taken
//
// So an allowed check needs two round trips, however many limits it has. It needs one if the buckets on other
// nodes need no peek: see scope.
//
// If the peek finds a limit with too few tokens, that limit is asked alone. So a client that is denied again
// and again takes nothing from the other limits, not even for a moment.
//
// Checks that race for the last tokens can each get some of them, and deny each other. Two rules make up for that:
//
//   - A check that sees the race coming (see demand) takes from the limit with the fewest tokens first, and from the
//     others in a third round trip. That limit then picks the winners, and the losers take nothing.
//   - A check that has given tokens back tries again. So every check that holds tokens at the last final denial
//     is allowed in the end, and as many checks are allowed as the tightest limit has tokens.
//
// All checks of one call are decided together, in turns. The checks of one bucket have the same turn, so they stay
// in their order, and foresee tells each what the earlier ones will leave.
//
// A limit with a lockout is told which tokens a check may still give back, and whether it has: see bucket.Take.Held. That costs an
// allowed check one more round trip, unless the limit was the last to be asked.
//
// A quota with thresholds is asked after all other limits, for one more round trip. Otherwise a check could find a threshold
// reached by tokens that others only hold. Of several such quotas, one that is nearly exhausted comes first.
//
// Tokens to give back are sent to the present holder. If it cannot be reached, they are owed, and settle
// gives them back later.

// maxAttempts bounds the round trips of a joint check that loses race after race. It is denied after the last one. In
// the races of the tests, each attempt is needed by about a tenth as many checks as the one before.
const maxAttempts = 12

// A jointCheck has the checks of a call that belong together, which are its parts. A check that stands alone
// is a jointCheck with one part.
type jointCheck struct {
	parts []int // positions in the call
	empty bool  // the look has found too few tokens for at least one part
	ended bool  // a part was denied or has an error
}

// A part is one check of a jointCheck, during one attempt.
type part struct {
	turn   int
	slot   demand.Slot // of its bucket; 0 if it has none
	remote bool        // its bucket is on another node, or in Redis
	tokens int64       // that the look has found or presumes
	seen   bool        // its owner has responded to the look
	empty  bool        // they are too few for it
	locks  bool        // a denial locks its key
	last   bool        // it has thresholds, which tokens that are given back must not cross
	asked  bool        // it has its answer
	taken  bool        // it has taken tokens, which are given back if another part is denied
}

// A jointCall is a call of Node.Check with at least one joint check. It is reused for others.
type jointCall struct {
	node      *Node
	limits    *countedLimits
	checks    []Check // a copy, since leases are written into them
	answers   []Answer
	positions []int // 0, 1, 2 and so on, one for each check
	all       []jointCheck
	open      []*jointCheck // those of the present attempt, in the order of the call
	retry     bool          // the present attempt is not the first
	parts     []part
	turns     int
	notices   []*notice // of the checks that have their final answers
	// budget is what is left of the time budget. Only waiting for nodes that do not answer uses it up. If
	// every round trip did, the last checks of a large call would go to the failure policies, and clients
	// could get past limits.
	budget  time.Duration
	timeout time.Duration // the whole budget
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
	c := jointCalls.Get().(*jointCall)
	defer c.recycle()
	c.node = n
	c.limits = set
	c.answers = answers
	c.budget, c.timeout = budget, budget
	c.whole = whole
	c.begin = time.Now()
	c.divide(checks)
	for attempts, before := 1, whole; ; attempts++ {
		c.attempt(ctx)
		c.open = slices.DeleteFunc(c.open, func(j *jointCheck) bool { return !c.lostRace(j) })
		if len(c.open) == 0 || attempts == maxAttempts || ctx.Err() != nil {
			break
		}
		// An attempt that runs out of time would turn a denial into an answer of the failure policy.
		left := c.left()
		if left < max(before-left, fairBudget) {
			break
		}
		c.retry, before = true, left
	}
	for i := range c.all {
		if j := &c.all[i]; checks[j.parts[0]].Apart {
			c.tellApart(j)
		} else {
			c.conclude(j)
		}
	}
	n.notify(ctx, c.notices, min(c.budget, c.left()))
}

var jointCalls = sync.Pool{New: func() any { return new(jointCall) }}

// divide opens a joint check for each group of checks that belong together.
func (c *jointCall) divide(checks []Check) {
	c.checks, c.parts = append(c.checks, checks...), append(c.parts, make([]part, len(checks))...)
	first := 0
	for i := range checks {
		c.positions = append(c.positions, i)
		if !checks[i].Joint || i == len(checks)-1 {
			c.all, first = append(c.all, jointCheck{parts: c.positions[first : i+1]}), i+1
		}
	}
	for i := range c.all {
		c.open = append(c.open, &c.all[i])
		if last := &checks[c.all[i].parts[len(c.all[i].parts)-1]]; last.Plan != "" || last.AnchorDay != 0 {
			c.narrow(&c.all[i], (*limits.Rule).HasPlans, func(check *Check) { check.Plan = "" })
			c.narrow(&c.all[i], (*limits.Rule).Anchored, func(check *Check) { check.AnchorDay = 0 })
		}
	}
}

// narrow drops a plan or a billing day from the parts whose limits offer none, if it is meant for another part.
func (c *jointCall) narrow(j *jointCheck, offers func(*limits.Rule) bool, drop func(*Check)) {
	offered := func(part int) bool {
		r := c.limits.Resolve(limitOf(&c.checks[part]), "")
		return r != nil && offers(r)
	}
	if !slices.ContainsFunc(j.parts, offered) {
		return
	}
	for _, part := range j.parts {
		if !offered(part) {
			drop(&c.checks[part])
		}
	}
}

// recycle puts c back into the pool, without the references that would keep the data of a call in memory.
func (c *jointCall) recycle() {
	clear(c.checks)
	*c = jointCall{checks: c.checks[:0], positions: c.positions[:0], all: c.all[:0], open: c.open[:0], parts: c.parts[:0]}
	jointCalls.Put(c)
}

// attempt decides the open joint checks, and gives back what the denied ones have taken.
func (c *jointCall) attempt(ctx context.Context) {
	b := c.node.newBatch(c.limits, 0, c.checks, c.answers)
	defer c.node.recycle(b)
	c.placePeeks(b)
	c.addDemand(1)
	defer c.addDemand(-1)
	if peeked := c.look(ctx, b); !c.hasLast() && (peeked == nowhere || peeked == everywhere && c.needsNoTurns(b)) {
		c.takeAtOnce(ctx, b)
	} else {
		c.plan(peeked)
		c.takeByTurns(ctx)
	}
	c.giveBackDenied(context.WithoutCancel(ctx))
}

// takeAtOnce turns the peeks of a batch into takes, which saves placing them again, and decides them.
func (c *jointCall) takeAtOnce(ctx context.Context, b *batch) {
	for _, g := range b.groups {
		for at, i := range g.index {
			g.takes[at].Cost = c.checks[i].Cost
			meter(&g.takes[at], b.rules[i])
		}
	}
	c.take(ctx, b, c.positions, c.budget)
}

// takeByTurns decides the open parts in the turns that plan has given them.
func (c *jointCall) takeByTurns(ctx context.Context) {
	// In the first round, a jointCheck that seems to lack tokens asks only the limits that lack them. If
	// these allow it after all, the second round asks its other limits.
	for _, all := range []bool{false, true} {
		for turn := range c.turns {
			c.takeTurn(ctx, turn, all)
		}
	}
}

// lostRace reports whether a joint check has held tokens and was denied by an owner, perhaps for tokens that another
// check has held and given back. A charge is never repeated. Neither is a second attempt without a look at its buckets, since a
// third would know no more.
func (c *jointCall) lostRace(j *jointCheck) bool {
	taken := func(i int) bool { return c.parts[i].taken }
	final := func(i int) bool {
		blind := c.retry && !c.parts[i].seen
		return c.answers[i].Err != nil || c.answers[i].Degraded || c.checks[i].Charge || blind
	}
	return j.ended && slices.ContainsFunc(j.parts, taken) && !slices.ContainsFunc(j.parts, final)
}

// left returns how much of its time the call has left.
func (c *jointCall) left() time.Duration { return c.whole - time.Since(c.begin) }

// takeTurn takes tokens for the parts that have this turn. Unless all is set, a jointCheck that seems to
// lack tokens takes only from the limits that lack them.
func (c *jointCall) takeTurn(ctx context.Context, turn int, all bool) {
	var at []int
	for _, j := range c.open {
		for _, i := range j.parts {
			if p := &c.parts[i]; p.turn == turn && !p.asked && c.asks(j, p, all) {
				at, c.checks[i].held = append(at, i), p.locks && c.mayGiveBack(j, i)
			}
		}
	}
	if len(at) == 0 {
		return
	}
	b := c.node.newBatch(c.limits, 0, c.checks, c.answers)
	for _, i := range at {
		c.node.place(b, i)
	}
	c.take(ctx, b, at, c.budgetOf(turn))
	c.node.recycle(b)
}

// budgetOf returns the timeout of a turn. If no look has reached an owner of a later turn, a late one must leave time to ask for that.
func (c *jointCall) budgetOf(turn int) time.Duration {
	unseen := func(p part) bool { return p.turn > turn && p.remote && !p.seen && !p.asked }
	if slices.ContainsFunc(c.parts, unseen) {
		return min(c.budget, c.timeout/2)
	}
	return c.budget
}

// mayGiveBack reports whether another part has denied a take, or can still do so.
func (c *jointCall) mayGiveBack(j *jointCheck, part int) bool {
	open := func(other int) bool { return other != part && !c.parts[other].asked }
	return c.checks[part].Op() == bucket.OpTake && (j.ended || slices.ContainsFunc(j.parts, open))
}

// asks reports whether a part is decided in its turn. A part that has a lockout and seems to lack tokens is decided even if
// another limit has denied already, so that the order of the limits does not decide whether its key is locked.
func (c *jointCall) asks(j *jointCheck, p *part, all bool) bool {
	if j.ended {
		return p.locks && p.empty && !slices.ContainsFunc(j.parts, func(i int) bool { return c.answers[i].Err != nil })
	}
	return all || p.empty || !j.empty
}

// take decides a batch with the parts at these positions. If a node did not answer in time, it takes the time from
// the budget of the call.
func (c *jointCall) take(ctx context.Context, b *batch, at []int, budget time.Duration) {
	left := c.left()
	b.budget = min(budget, left)
	c.node.decidePlaced(ctx, b)
	if slices.ContainsFunc(at, func(part int) bool { return c.answers[part].Degraded }) {
		c.spend(b, left-c.left())
	}
	c.record(at)
}

// spend takes the wait for a late owner from the timeout of the call. A batch waits longer than its own only during a pause of this
// process, which does not count.
func (c *jointCall) spend(b *batch, waited time.Duration) { c.budget -= min(waited, b.budget) }

// record notes the answers to parts in their jointChecks. The positions in at are in ascending order.
func (c *jointCall) record(at []int) {
	for _, j := range c.open {
		for len(at) > 0 && at[0] <= j.parts[len(j.parts)-1] {
			part := at[0]
			at, c.parts[part].asked = at[1:], true
			switch a := &c.answers[part]; {
			case c.checks[part].Op() == bucket.OpCharge && a.Err == nil: // the tokens were spent, whatever the answer
			case c.checks[part].Op() == bucket.OpPeek && a.Err == nil: // the other parts need their figures, too
			case a.Err != nil || !a.Allowed:
				j.ended = true
			case c.checks[part].Op().Consumes() && (a.metered || !a.Unlimited && !a.ShadowDenied):
				c.parts[part].taken = true
			}
		}
	}
}

// giveBackDenied refunds the tokens that were taken for denied joint checks, each to where it came from: the owner, this
// node's share of the limit, or the failure policy. It also confirms the held tokens of allowed checks.
func (c *jointCall) giveBackDenied(ctx context.Context) {
	var byPurpose [fallback.UndoPolicy + 1][]Check
	for _, j := range c.open {
		for _, part := range j.parts {
			if !c.parts[part].taken {
				continue
			}
			a, back := &c.answers[part], c.checks[part]
			purpose := fallback.Settlement
			switch {
			case j.ended:
				back.Cost, back.Period = -back.Cost, a.Period
				if a.Degraded {
					purpose = a.undo
				}
			case back.held && !a.Degraded: // a charge of nothing confirms the tokens
				back.Cost, back.Period = 0, 0
				back.Charge = true
			default:
				continue
			}
			byPurpose[purpose] = append(byPurpose[purpose], back)
		}
	}
	budget := min(c.budget, c.left())
	if c.left() < fairBudget {
		budget = 0 // the tokens are owed instead
	}
	for purpose, checks := range byPurpose {
		if len(checks) > 0 {
			c.node.giveBack(ctx, c.limits, budget, checks, fallback.Purpose(purpose))
		}
	}
}

// giveBack refunds tokens, or releases or renews leases. Only a settlement calls the owners, and what they do not get in time is owed.
func (n *Node) giveBack(
	ctx context.Context, set *countedLimits, budget time.Duration, checks []Check, purpose fallback.Purpose,
) []Answer {
	answers := make([]Answer, len(checks))
	b := n.newBatch(set, budget, checks, answers)
	b.purpose = purpose
	for i := range checks {
		n.place(b, i)
	}
	if purpose == fallback.Settlement {
		n.decideAll(ctx, b)
	} else {
		n.applyAllPolicies(ctx, b)
	}
	n.recycle(b)
	return answers
}
