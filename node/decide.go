package node

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/internal/protocol"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

// overdue is how long checks may have waited before Node.Check and still be sent to other nodes.
const overloadedAfter = time.Second

// Check decides the checks of one call: answers[i] is for checks[i], and checks of one bucket are decided in
// their order. It waits for other nodes for at most the time budget.
//
// The caller says how long the checks have already waited. A second or more means that this node is
// overloaded. It then decides only for the partitions that it holds, which costs little, and asks no other
// node. The other checks go to the failure policies at once, see applyPolicies.
func (n *Node) Check(ctx context.Context, waited time.Duration, checks []Check, answers []Answer) {
	n.decideCall(ctx, BudgetAfter(waited, n.config.Budget), math.MaxInt64, checks, answers)
}

// BudgetAfter returns how long checks that have waited in a queue may wait for other nodes: the whole budget, or
// no time if this node is overloaded.
func BudgetAfter(waited, budget time.Duration) time.Duration {
	if waited >= overloadedAfter {
		return 0
	}
	return budget
}

// CheckWithin is Check for a caller with a time budget of its own. That of this node is the longest wait for
// nodes that do not answer. That of the caller is for the whole call, also if all nodes answer.
func (n *Node) CheckWithin(ctx context.Context, budget time.Duration, checks []Check, answers []Answer) {
	n.decideCall(ctx, min(budget, n.config.Budget), budget, checks, answers)
}

// check decides a call. The budget is the longest wait for other nodes, and whole is how long the call may take.
func (n *Node) decideCall(ctx context.Context, timeout, callTimeout time.Duration, checks []Check, answers []Answer) {
	set := n.limits.Load()
	for i := range checks {
		if checks[i].Joint {
			n.decideMultiCall(ctx, set, timeout, callTimeout, checks, answers)
			return
		}
	}
	n.decideBatch(ctx, set, timeout, checks, answers)
	claimAbandonedReservations(checks, answers)
	if !isOperatorLookup(checks) {
		set.count(answers)
	}
	n.sendNotices(ctx, n.observe(set, checks, answers[:len(checks)]), timeout)
}

// decideBatch decides checks independently of each other, and ignores Check.Joint. The budget is the longest
// wait for other nodes.
func (n *Node) decideBatch(
	ctx context.Context, set *countedLimits, timeout time.Duration, checks []Check, answers []Answer,
) {
	b := n.newBatch(set, timeout, checks, answers)
	for i := range checks {
		n.resolveAndRoute(b, i)
	}
	n.decideRouted(ctx, b)
	n.recycle(b)
}

// place finds the limit of a check and puts the check into the group of the node to ask. If the limit needs
// no bucket, it answers the check at once.
func (n *Node) resolveAndRoute(b *batch, i int) {
	c, a := &b.checks[i], &b.answers[i]
	rule, name, key := n.resolveLimit(b, c)
	if rule == nil {
		*a = Answer{Limit: UnknownLimit, Key: c.Key, Node: n.config.ID, Err: &UnknownLimitError{Name: c.Limit}}
		return
	}
	var choice limits.Choice
	if rule.Planned || c.Plan != "" {
		chosen := b.newRule()
		*chosen, choice = rule.Choose(c.Plan, c.AnchorDay)
		rule = chosen
	}
	b.rules[i] = rule
	b.needsAdjusting = b.needsAdjusting || rule.Shadow || rule.Metered
	*a = Answer{
		Limit: rule.Name, Key: key, Node: n.config.ID, Plan: choice.Plan, unknownPlan: choice.Unknown, metered: rule.Metered,
		Unlimited: rule.Unlimited, FillTime: rule.Limit.FillTime(), Kind: kindOf(rule.Limit), unenforced: c.Unenforced,
		HasLockout: rule.Limit.Options().Lockout > 0, Shadow: rule.Shadow, settles: c.Settles(),
	}
	if c.AnchorDay != 0 && (!rule.Anchored() || c.AnchorDay < 0 || c.AnchorDay > bucket.MaxAnchorDay) {
		a.Err = &AnchorError{rule.Name}
		return
	}
	if c.MaxWait > 0 && (!a.Kind.row().Continuous || c.Joint) {
		a.Err = &WaitError{rule.Name}
		return
	}
	if ban := rule.Layer(limits.Ban); ban != nil {
		if rule, a.Err = b.applyBan(i, ban); a.Err != nil {
			return
		}
	}
	hidden := false
	if rule.Limit.Burst() == 0 && !c.Inline {
		if own := b.hiddenRule(name, c); own != nil {
			rule = own
			b.needsAdjusting = true
			hidden = true
			if c.Op().Needs() == bucket.LeaseHolder {
				a.Kind = kindOf(own.Limit)
			}
		}
	}
	var lease bucket.LeaseID
	if lease, a.Err = leaseFor(c, rule); a.Err != nil {
		return
	}
	switch {
	case rule.Unlimited && !rule.Metered:
		a.Allowed = true
	case rule.Limit.Burst() == 0:
		a.Allowed = !c.wantsTokens()
		if !a.Allowed {
			a.RetryAfter = bucket.Never
		}
	default:
		partition := ring.Partition(name, key)
		take := bucket.Take{
			Partition: partition, Name: name, Key: key, Cost: c.Cost, Charge: c.Charge, Replace: c.Bucket != "", Lease: lease,
			Period: c.Period, Plan: c.Plan, AnchorDay: uint8(c.AnchorDay), DryCost: c.DryCost, Held: c.held, Recall: c.Recall,
		}
		rule.Apply(&take, choice)
		take.Tier.StandIn = hidden
		take.Notices = n.thresholds != nil && rule.NotifyAt() != nil && rule.Limit.IsQuota()
		take.DropIfLate = rule.OnFailure == limits.Deny && !rule.Shadow && !c.Unenforced
		if c.Cost == bucket.Unlock {
			take.Cost = unlockCost(rule.Limit)
		}
		if c.MaxWait > 0 {
			take.MaxWait = min(c.MaxWait, rule.Limit.Options().MaxWait)
		}
		if len(c.Plan) > limits.MaxNameBytes {
			take.Plan = "" // no limit has such a plan
		}
		chargeIfMetered(&take, rule)
		if c.Period != 0 {
			n.voidLateRefund(&take)
		}
		if version := n.protocol.Load(); int64(rule.Needs) > version || take.Cost == bucket.Unlock && version < protocol.Unlocks {
			b.add(ownership.Route{To: noEligibleNode}, i, &take)
			return
		}
		route := n.owners.Route(partition)
		if route.To == n.config.Boot || c.bypassCache || !n.denyFromCache(a, &take) {
			b.add(route, i, &take)
		}
	}
}

// resolve returns the rule of a check, or nil if its limit is not defined, and the name and key of its
// bucket.
func (n *Node) resolveLimit(b *batch, c *Check) (rule *limits.Rule, name, key string) {
	if !c.Inline {
		name = limitName(c)
		rule = b.limits.Resolve(name, c.Key)
		if rule == nil {
			return nil, name, c.Key
		}
		key = c.bucketKey(rule)
		if key != c.Key {
			rule = b.limits.Resolve(name, key)
		}
		return rule, name, key
	}
	rule = b.newRule()
	*rule = limits.Rule{Name: InlineLimit, Limit: c.Rule, OnFailure: n.config.InlinePolicy, Needs: limits.KindNeeds(c.Rule)}
	if c.Bucket == "" {
		return rule, inlineName(c.Rule), c.Key
	}
	rule.Shadow = c.Shadow
	if b.limits.counts[c.Limit] != nil {
		rule.Name = c.Limit
	}
	return rule, c.Bucket, c.Key
}

// banned is the rule of a take or a peek of a banned key. Like a burst of 0 it needs no owner, so a ban holds during any outage.
var bannedRule = new(limits.Rule)

// ban marks the answer to check i of a banned key, and returns the rule that decides it. What settles earlier usage keeps its
// rule, and so does an operator's peek.
func (b *batch) applyBan(i int, ban *limits.Entry) (*limits.Rule, error) {
	c, a := &b.checks[i], &b.answers[i]
	a.BannedFor, b.needsAdjusting = bucket.Never, true
	if !ban.Expiry().IsZero() {
		a.BannedFor = max(ban.Expiry().Sub(b.limits.Now()), time.Millisecond)
	}
	if op := c.Op(); c.Recall || op != bucket.OpTake && op != bucket.OpPeek && op != bucket.OpAcquire {
		return b.rules[i], nil
	}
	_, err := leaseFor(c, b.rules[i])
	b.rules[i], a.Unlimited, a.Shadow, a.metered, a.FillTime = bannedRule, false, false, false, bucket.Never
	return bannedRule, err
}

// hiddenRule returns the rule of the bucket that a ban or an exemption of its key or its whole limit hides, if the check settles
// earlier usage or is an operator's peek at a quota. Otherwise it returns nil.
func (b *batch) hiddenRule(name string, c *Check) *limits.Rule {
	own := b.limits.ruleWithBuckets(name)
	if op := c.Op(); own == nil || op == bucket.OpTake || op == bucket.OpPeek && !(c.Recall && own.Limit.IsQuota()) || !op.Fits(own.Limit) {
		return nil
	}
	chosen := b.newRule()
	*chosen, _ = own.Choose(c.Plan, c.AnchorDay)
	if chosen.Limit.Burst() == 0 {
		*chosen, _ = own.Choose("", c.AnchorDay)
	}
	return chosen
}

// unlockCost returns the cost that unlocks a key. A rate or a window is reset, or the key's next check would lock it again.
func unlockCost(l bucket.Limit) int64 {
	switch {
	case l.Options().Lockout == 0:
		return 0
	case l.IsQuota():
		return bucket.Unlock
	}
	return bucket.Reset
}

// meter turns a take that its rule will not deny into a charge, so that it also counts beyond the quota.
func chargeIfMetered(t *bucket.Take, r *limits.Rule) {
	if r.Metered && t.Op() == bucket.OpTake {
		t.Charge, t.Locks = true, !r.Unlimited && r.Limit.Options().Lockout > 0
	}
}

// denyFlood answers a check from memory if its bucket, which another node holds, denies one check after another.
// It reports whether it has.
func (n *Node) denyFromCache(a *Answer, t *bucket.Take) bool {
	if op := t.Op(); !op.MayUseCache() {
		if op.Restores() {
			n.floods.Forget(t)
		}
		return false
	}
	denial, by, ok := n.floods.Lookup(t)
	if ok {
		a.Decision = denial.Decision
		a.Usage = denial.Usage
		a.Node = by
		n.recentDenials.Repeat(t)
	}
	return ok
}

// decidePlaced answers those checks of a batch that place has got.
func (n *Node) decideRouted(ctx context.Context, b *batch) {
	n.decideGroups(ctx, b)
	if b.needsAdjusting {
		b.adjustVerdicts()
	}
}

// decideAll decides the groups of a batch at the same time. The calling goroutine asks this node's store, which
// responds at once, and then waits for one other node. Every other wait gets a goroutine.
func (n *Node) decideGroups(ctx context.Context, b *batch) {
	if len(b.groups) == 1 {
		n.decideGroup(ctx, b, &b.groups[0])
		return
	}
	var asked sync.WaitGroup
	var local, remote *group
	for i := range b.groups {
		switch g := &b.groups[i]; {
		case n.pathTo(g.to) == pathLocal:
			local = g
		case remote == nil:
			remote = g
		default:
			asked.Go(func() { n.decideGroup(ctx, b, g) })
		}
	}
	if g := local; g != nil {
		n.sendFirstAttempt(ctx, b, g)
		if slices.ContainsFunc(g.outs, func(o bucket.Outcome) bool { return o.Err != nil }) {
			asked.Go(func() { n.finishGroup(ctx, b, g) })
		} else {
			n.finishGroup(ctx, b, g)
		}
	}
	if remote != nil {
		n.decideGroup(ctx, b, remote)
	}
	asked.Wait()
}

// decide gets an outcome for each take of a group and writes the answers.
func (n *Node) decideGroup(ctx context.Context, b *batch, g *group) {
	n.sendFirstAttempt(ctx, b, g)
	n.finishGroup(ctx, b, g)
}

// finish is the part of decide after the first try. Takes that no owner has decided in time go to their replicas, and
// then to the failure policies.
func (n *Node) finishGroup(ctx context.Context, b *batch, g *group) {
	begin := g.begin
	n.retryUntilDecided(ctx, g)
	took := time.Since(begin)
	id, path := n.idOf(g.to), n.pathTo(g.to)
	if path == pathForwarded {
		n.recordLatency(g, took)
	}
	var open []int // positions of the takes without a decision
	for i, at := range g.positions {
		a := &b.answers[at]
		if g.outs[i].Err != nil || g.takes[i].Repeat {
			open = append(open, i)
			continue
		}
		if a.Kind.row().ReportsUsage && isBareReceipt(&g.outs[i]) {
			n.answerFromReceipt(b, g, i)
			continue
		}
		a.Decision = g.outs[i].Decision
		a.Usage = g.outs[i].Usage
		a.Customer = g.outs[i].Customer
		a.Node = id
		if a.Kind.row().ReportsUsage && a.Period == 0 { // from an older owner
			a.Usage = deriveUsage(g.takes[i].Limit, &a.Decision, begin)
			g.outs[i].Usage = a.Usage
		}
		if cost := g.takes[i].DryCost; cost > 0 {
			a.finishDryRun(cost)
		}
		if other, ok := g.decidedBy[i]; ok {
			a.Node = other
		}
		if a.Kind.row().Leases {
			a.completeLease(&g.takes[i], g.resentAfterLoss[i])
		}
		// Local denials matter when the partition moves. Allowed local takes are the fast path, and skip the cache.
		if path != pathLocal || !a.Allowed || g.takes[i].Op().Restores() {
			n.recentDenials.Add(&g.takes[i], &g.outs[i], begin.Add(took))
		}
		n.demand.Learn(&g.takes[i], &g.outs[i], begin)
		if o := &g.outs[i]; o.LockBegan || o.Period != 0 { // a plain rate is spared the call
			n.observeOutcome(b.rules[at], a.Plan, &g.takes[i], o)
			a.notice = noticeOf(b.rules[at], a.Plan, &g.takes[i], o, begin)
		}
		if path == pathForwarded {
			n.updateDenialCache(&g.takes[i], &g.outs[i], a.Node)
		}
	}
	if len(open) > 0 {
		n.queueThresholdPeeks(b, g, open)
		n.awaitReplicas(ctx, g)
		n.applyPolicies(ctx, b, g, open, begin.Add(b.timeout))
		took = time.Since(begin)
	}
	g.endReplicaQuery()
	n.metrics.observeDuration(path, took)
}

// trackFlood records a decision of another node for denyFlood.
func (n *Node) updateDenialCache(t *bucket.Take, o *bucket.Outcome, node string) {
	switch op := t.Op(); {
	case op.Restores():
		n.floods.Forget(t) // the denials before it in the same call were noted just now
	case op.MayUseCache() && !o.Allowed:
		n.floods.Add(t, o, node)
	}
}

// applyShadowMode allows checks that were denied by a limit in shadow mode, and marks their answers. It also allows
// unlimited ones that a quota has only counted, and denies those of banned keys.
func (b *batch) adjustVerdicts() {
	for i, r := range b.rules {
		switch a := &b.answers[i]; {
		case r == nil || a.Err != nil:
		case a.BannedFor != 0 && b.checks[i].wantsTokens():
			a.Decision, a.Unlimited = bucket.Decision{RetryAfter: a.BannedFor, ResetAfter: a.BannedFor}, false
		case r.Unlimited, r.Limit.Burst() == 0 && !b.checks[i].wantsTokens():
			a.Decision, a.minDeniedCost = bucket.Decision{Allowed: true}, 0
		case r.Limit.Burst() == 0 && !r.Shadow: // whatever the hidden bucket has said
			a.Decision = bucket.Decision{RetryAfter: bucket.Never}
		case r.Shadow && !a.Allowed:
			a.Allowed = true
			a.ShadowDenied = true
			a.RetryAfter = 0
			a.LockedFor = 0
		case r.Shadow:
			a.Wait = 0
		}
	}
}

// standBy turns denials into reservations where it can. That comes before answers are counted, since those requests are served.
func claimAbandonedReservations(checks []Check, answers []Answer) {
	for i := range checks {
		c, a := &checks[i], &answers[i]
		if c.Standby == nil || a.Allowed || a.Err != nil {
			continue
		}
		if wait, ok := c.Standby.Claim(c, a); ok {
			a.Allowed, a.RetryAfter, a.Wait = true, 0, wait
		}
	}
}

// isLookup reports whether a call has only peeks of an operator. The metrics leave it out, since it may peek at every limit.
func isOperatorLookup(checks []Check) bool {
	for i := range checks {
		if !checks[i].Recall || checks[i].Op() != bucket.OpPeek {
			return false
		}
	}
	return true
}

// observe counts the busiest keys, and passes answers on to the Observer. It returns their notices, which the caller has to handle.
func (n *Node) observe(set *countedLimits, checks []Check, answers []Answer) (notices []*notice) {
	var of *checkCounts
	draw := rand.Uint32()
	for i := range answers {
		a := &answers[i]
		if i == 0 || a.Limit != answers[i-1].Limit {
			of = set.counts[a.Limit]
		}
		if a.Err == nil && checks[i].Cost > 0 {
			of.busiest.sample(a.Key, draw+uint32(i))
		}
		if a.notice != nil {
			notices, a.notice = append(notices, a.notice), nil
		}
	}
	if n.config.Observer != nil {
		n.config.Observer.Answered(checks, answers)
	}
	return notices
}

// observeOutcome passes a decision on to the Observer if it may have begun a lock or crossed a threshold. The rule may be nil.
func (n *Node) observeOutcome(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome) {
	if n.config.Observer != nil && rule != nil && (o.LockBegan || o.Period != 0 && rule.NotifyAt() != nil) {
		n.config.Observer.Decided(rule, plan, t, o)
	}
}
