package node

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/ring"
)

// overloadedAfter is the queueing time from which this node counts as overloaded. Checks that have waited that long
// before Node.Check are not forwarded to other nodes.
const overloadedAfter = time.Second

// Check decides the checks of one call: answers[i] is for checks[i], and checks of one bucket are decided in their
// order. It waits for other nodes for at most Config.Budget.
//
// waited is how long the checks have already been queued. One second or more means that this node is overloaded. It
// then decides only the checks of its own partitions, which is cheap, and calls no other node. All other checks go to
// their failure policies at once.
func (n *Node) Check(ctx context.Context, waited time.Duration, checks []Check, answers []Answer) {
	n.decideCall(ctx, BudgetAfter(waited, n.config.Budget), math.MaxInt64, checks, answers)
}

// CheckWithin is Check for a caller with a timeout of its own, which it passes as budget. That timeout bounds the whole
// call, even if all nodes respond, whereas Config.Budget only bounds the wait for nodes that do not respond.
func (n *Node) CheckWithin(ctx context.Context, budget time.Duration, checks []Check, answers []Answer) {
	n.decideCall(ctx, min(budget, n.config.Budget), budget, checks, answers)
}

// BudgetAfter returns how long checks may wait for other nodes after they have been queued for the time waited. That is
// the full timeout (the parameter budget), or 0 if this node is overloaded.
func BudgetAfter(waited, budget time.Duration) time.Duration {
	if waited >= overloadedAfter {
		return 0
	}
	return budget
}

// A call has what all checks of one call of Node.Check share.
type call struct {
	limits  *countedLimits
	timeout time.Duration // the longest wait for nodes that do not respond
	// callTimeout is how long the whole call may take, even if all nodes respond. After that its caller no longer waits
	// for the answer.
	callTimeout time.Duration
}

// decideCall decides all checks of one call, then counts and reports their answers. The type call explains the two timeouts.
func (n *Node) decideCall(ctx context.Context, timeout, callTimeout time.Duration, checks []Check, answers []Answer) {
	set := n.limits.Load()
	if hasMultiLimitCheck(checks) {
		n.decideWithMultiLimit(ctx, call{set, timeout, callTimeout}, checks, answers)
		return
	}
	n.decideBatch(ctx, set, timeout, checks, answers)
	claimAbandonedReservations(checks, answers)
	if !isOperatorLookup(checks) {
		set.count(answers)
	}
	notices := n.observe(set, checks, answers[:len(checks)])
	n.sendNotices(ctx, notices, timeout)
}

func hasMultiLimitCheck(checks []Check) bool {
	for i := range checks {
		if checks[i].Joint {
			return true
		}
	}
	return false
}

// decideBatch decides checks independently of each other, and ignores Check.Joint. timeout is the longest wait for
// other nodes.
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

// resolveAndRoute prepares check i of a batch, and queues it for the node that owns its bucket.
func (n *Node) resolveAndRoute(b *batch, i int) {
	var take bucket.Take
	if rule := n.resolve(b, i, &take); rule != nil {
		n.route(b, i, &take, rule)
	}
}

// resolve finds the rule that applies to check i of a batch, and turns the check into the take t, which must be zero.
// It returns nil for checks that need no owner, which it answers at once: invalid ones, and those whose rule allows or
// denies everything.
func (n *Node) resolve(b *batch, i int, t *bucket.Take) *limits.Rule {
	c, a := &b.checks[i], &b.answers[i]

	limit, rule, name, key := n.resolveLimit(b, c)
	if rule == nil {
		*a = Answer{Limit: UnknownLimit, Key: c.Key, Node: n.config.ID, Err: &UnknownLimitError{Name: c.Limit}}
		return nil
	}
	if rule.Identify != "" && c.ignoresIdentify() {
		n.metrics.ignoredHeaders.WithLabelValues(name).Inc()
	}
	var choice limits.Choice
	if rule.Planned || c.Plan != "" {
		rule, choice = b.choosePlan(rule, c)
	}
	b.setRule(i, rule)
	n.initAnswer(a, c, rule, key, choice, limit.traitsFor(&rule.Limit))
	a.CanPause = limit.maxPause > 0 && bucket.OpPause.Fits(rule.Limit) && n.pauseObstacle() == nil
	a.Colocated = limit.colocateWith != ""
	a.Err = n.validateOptions(c, rule, a)
	if a.Err != nil {
		return nil
	}

	if ban := rule.Layer(limits.Ban); ban != nil {
		rule, a.Err = b.applyBan(i, ban)
		if a.Err != nil {
			return nil
		}
	}
	isHidden := false
	if rule.Limit.Burst() == 0 && !c.Inline {
		rule, isHidden = b.useHiddenRule(i, name, rule)
	}
	t.Lease, a.Err = leaseFor(c, rule)
	if a.Err != nil {
		return nil
	}
	if answerWithoutBucket(a, c, rule) {
		if c.Cost > 0 && !c.Inline && (a.Allowed || a.Shadow) {
			n.witness(b.limits, name, false)
		}
		return nil
	}

	placement := name
	if a.Colocated {
		placement = limit.colocateWith
	}
	t.Name, t.Key = name, key
	t.Partition, t.Colocated = ring.Partition(placement, key), a.Colocated
	t.Pause = min(c.Pause, limit.maxPause)
	n.fillTake(t, c, rule, choice, isHidden)
	if c.Cost == bucket.Unlock {
		// Do not test a.CanPause here: a key can still be paused after max_pause was removed from its limit.
		t.Cost = unlockCost(rule.Limit, n.pauseObstacle() == nil)
	}
	hasEarlierTerms := isHidden && limit.hasHiddenRule
	if !c.Inline && !hasEarlierTerms && t.Op() != bucket.OpPeek {
		n.witness(b.limits, name, true)
	}
	return rule
}

// ignoresIdentify reports whether a check takes tokens for an address without having looked at a header, as a middleware does by default.
func (c *Check) ignoresIdentify() bool {
	mayBeAddress := !c.Identified && c.Cost > 0 && (strings.Count(c.Key, ".") == 3 || strings.HasSuffix(c.Key, "::/64"))
	if !mayBeAddress {
		return false
	}
	_, err := netip.ParseAddr(strings.TrimSuffix(c.Key, "/64"))
	return err == nil
}

// resolveLimit returns a check's limit, and the rule for its key, which is nil if the limit is not defined. It also returns the
// name and the key that identify the bucket.
func (n *Node) resolveLimit(b *batch, c *Check) (limit *preparedLimit, rule *limits.Rule, name, key string) {
	if c.Inline {
		rule, name = n.resolveInlineLimit(b, c)
		return b.limits.named(name), rule, name, c.Key
	}
	name = limitName(c)
	limit = b.limits.named(name)
	if limit.ruleOf == nil {
		return limit, nil, name, c.Key
	}
	rule = limit.ruleOf(c.Key)
	key = c.bucketKey(rule)
	if key != c.Key { // overrides are stored under the bucket's key, such as the digest of a secret key
		rule = limit.ruleOf(key)
	}
	return limit, rule, name, key
}

// resolveInlineLimit builds the rule of a check that carries its own limit, and returns it with the name of its bucket.
func (n *Node) resolveInlineLimit(b *batch, c *Check) (rule *limits.Rule, name string) {
	rule = b.newRule()
	*rule = limits.Rule{Name: InlineLimit, Limit: c.Rule, OnFailure: n.config.InlinePolicy, Needs: limits.KindNeeds(c.Rule)}
	if c.Bucket == "" {
		return rule, inlineName(c.Rule)
	}
	rule.Shadow = c.Shadow
	if b.limits.named(c.Limit).counts != nil {
		rule.Name = c.Limit
	}
	return rule, c.Bucket
}

// choosePlan returns a copy of a rule with the parameters of the plan and billing day that apply to a check.
func (b *batch) choosePlan(rule *limits.Rule, c *Check) (chosen *limits.Rule, choice limits.Choice) {
	chosen = b.newRule()
	*chosen, choice = rule.Choose(c.Plan, c.AnchorDay)
	return chosen, choice
}

// setRule records the rule of check i.
func (b *batch) setRule(i int, rule *limits.Rule) {
	b.rules[i] = rule
	if rule.Shadow || rule.Metered {
		b.needsAdjusting = true
	}
}

// initAnswer resets an answer to the fields that are known before the check is decided.
func (n *Node) initAnswer(a *Answer, c *Check, rule *limits.Rule, key string, choice limits.Choice, of traits) {
	*a = Answer{} // a literal with the fields would be built on the stack and copied
	a.Limit, a.Key, a.Node = rule.Name, key, n.config.ID
	a.Plan, a.unknownPlan = choice.Plan, choice.Unknown
	a.Kind, a.FillTime, a.HasLockout = of.kind, of.fillTime, of.hasLockout
	a.Unlimited, a.Shadow, a.metered = rule.Unlimited, rule.Shadow, rule.Metered
	a.unenforced, a.settles = c.Unenforced, c.Settles()
}

// validateOptions returns an error if a check names a billing day, offers to wait or pauses its key, and its limit does
// not support that. a is the answer as initAnswer has prepared it.
func (n *Node) validateOptions(c *Check, rule *limits.Rule, a *Answer) error {
	if c.AnchorDay != 0 {
		inRange := c.AnchorDay > 0 && c.AnchorDay <= bucket.MaxAnchorDay
		if !inRange || !rule.Anchored() {
			return &AnchorError{rule.Name}
		}
	}
	switch {
	case c.Pause > 0:
		return n.validatePause(c, a)
	case c.MaxWait <= 0:
	case !a.Kind.row().Continuous:
		return &WaitError{rule.Name}
	case c.isPart && !c.inOneStep:
		return jointWaitError{&WaitError{rule.Name}, cmp.Or(n.oneStepObstacle(), notColocated)}
	}
	return nil
}

// bannedRule is the rule for a banned key that requests tokens or peeks. Its burst of 0 denies without a bucket or an
// owner, so a ban holds during any outage.
var bannedRule = new(limits.Rule)

// applyBan records in the answer to check i that its key is banned, and returns the rule that decides the check.
// Requests for tokens or a concurrency slot, and peeks, get bannedRule. Other operations, such as charges and refunds
// for earlier requests, keep their rule, and so do an operator's checks.
func (b *batch) applyBan(i int, ban *limits.Entry) (*limits.Rule, error) {
	c, a := &b.checks[i], &b.answers[i]
	b.needsAdjusting = true
	a.BannedFor = bucket.Never
	if !ban.Expiry().IsZero() {
		a.BannedFor = max(ban.Expiry().Sub(b.limits.Now()), time.Millisecond)
	}
	op := c.Op()
	isBlocked := op == bucket.OpTake || op == bucket.OpPeek || op == bucket.OpAcquire
	if c.Recall || !isBlocked {
		return b.rules[i], nil
	}
	_, err := leaseFor(c, b.rules[i]) // an invalid cost is an error even for a banned key
	b.rules[i] = bannedRule
	a.Unlimited = false
	a.Shadow = false
	a.metered = false
	a.FillTime = bucket.Never
	return bannedRule, err
}

// useHiddenRule handles check i if its rule needs no bucket, because the key or the whole limit was set to deny or allow
// everything. The bucket from before that change may still exist, and operations such as refunds must reach it. For
// those it returns the rule of that old bucket and true. For all others it returns the given rule and false.
func (b *batch) useHiddenRule(i int, name string, rule *limits.Rule) (*limits.Rule, bool) {
	c := &b.checks[i]
	base := b.limits.ruleWithBuckets(name)
	if base == nil || !reachesHiddenBucket(c, base.Limit) {
		return rule, false
	}
	hidden := b.newRule()
	*hidden, _ = base.Choose(c.Plan, c.AnchorDay)
	if hidden.Limit.Burst() == 0 { // the client's plan allows or denies everything too, so use the limit's base parameters
		*hidden, _ = base.Choose("", c.AnchorDay)
	}
	b.needsAdjusting = true
	if c.Op().Needs() == bucket.LeaseHolder {
		b.answers[i].Kind = kindOf(hidden.Limit)
	}
	return hidden, true
}

// reachesHiddenBucket reports whether a check applies to a key's bucket even while the key is blocked or unlimited.
// That is so for operations that correct earlier usage, such as charges, refunds, resets and releases, and for an
// operator's peek at a quota.
func reachesHiddenBucket(c *Check, limit bucket.Limit) bool {
	switch op := c.Op(); op {
	case bucket.OpTake, bucket.OpAcquire, bucket.OpPause:
		return false
	case bucket.OpPeek:
		return c.Recall && limit.IsQuota() && op.Fits(limit)
	default:
		return op.Fits(limit)
	}
}

// answerWithoutBucket answers a check whose rule allows everything or denies everything, and reports whether it did.
func answerWithoutBucket(a *Answer, c *Check, rule *limits.Rule) bool {
	switch {
	case rule.Unlimited && !rule.Metered:
		a.Allowed = true
	case rule.Limit.Burst() > 0:
		return false
	case c.wantsTokens():
		a.RetryAfter = bucket.Never
	default:
		a.Allowed = true
	}
	return true
}

// fillTake completes a take with the operation of its check and the parameters of its rule. isHidden says that the key
// is blocked or unlimited, and that rule describes the bucket that it had before: see useHiddenRule.
func (n *Node) fillTake(t *bucket.Take, c *Check, rule *limits.Rule, choice limits.Choice, isHidden bool) {
	t.Cost = c.Cost
	t.DryCost = c.DryCost
	// A negative charge differs from a plain refund only if the limit allows reservations.
	t.Charge = c.Charge && (c.Cost >= 0 || rule.Limit.Options().MaxWait > 0)
	t.Replace = c.Bucket != ""
	t.Period = c.Period
	t.AnchorDay = uint8(c.AnchorDay)
	t.Held = c.held
	t.Recall = c.Recall
	if len(c.Plan) <= limits.MaxNameBytes { // no plan has a longer name, so a longer one is not sent
		t.Plan = c.Plan
	}

	rule.Apply(t, choice)
	t.Tier.StandIn = isHidden
	t.Notices = n.thresholds != nil && rule.NotifyAt() != nil && rule.Limit.IsQuota()
	t.DropIfLate = rule.OnFailure == limits.Deny && !rule.Shadow && !c.Unenforced
	if c.MaxWait > 0 {
		t.MaxWait = min(c.MaxWait, rule.Limit.Options().MaxWait)
	}
	chargeIfMetered(t, rule)
	if c.Period != 0 {
		n.voidLateRefund(t)
	}
}

// unlockCost returns the special cost that ends the lockout or the pause of a key, or 0 if it can have neither. If a
// rate or a window has a lockout, its bucket is also reset, since the key's next check would otherwise be denied and lock
// it out again.
func unlockCost(l bucket.Limit, mayBePaused bool) int64 {
	hasLockout := l.Options().Lockout > 0
	switch {
	case hasLockout && !l.IsQuota():
		return bucket.Reset
	case hasLockout || mayBePaused:
		return bucket.Unlock
	}
	return 0
}

// chargeIfMetered turns a request for tokens into a charge if its rule only counts usage and denies nothing. Unlike a
// normal request, a charge is counted even beyond the quota.
func chargeIfMetered(t *bucket.Take, r *limits.Rule) {
	if r.Metered && t.Op() == bucket.OpTake {
		t.Charge = true
		t.Locks = !r.Unlimited && (r.Limit.Options().Lockout > 0 || r.HasPlans())
	}
}

// route queues the operation of check i for the node that owns its partition, unless a cached denial answers the check.
func (n *Node) route(b *batch, i int, t *bucket.Take, rule *limits.Rule) {
	if !n.clusterSupports(rule, t) {
		b.add(ownership.Route{To: noEligibleNode}, i, t)
		return
	}
	route := n.owners.Route(t.Partition)
	usesCache := route.To != n.config.Boot && !b.checks[i].bypassCache
	if usesCache && n.denyFromCache(&b.answers[i], t) {
		return
	}
	b.add(route, i, t)
}

// clusterSupports reports whether all members speak a protocol version that can decide a take with this rule.
func (n *Node) clusterSupports(rule *limits.Rule, t *bucket.Take) bool {
	version := n.protocol.Load()
	if t.Cost == bucket.Unlock && version < protocol.Unlocks {
		return false
	}
	return int64(rule.Needs) <= version
}

// denyFromCache answers a check from the denial cache, and reports whether it did. The cache has the buckets on other
// nodes that deny many checks in a row. An operation that restores tokens removes its bucket from the cache.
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

// decideRouted decides the checks that resolveAndRoute has added to a batch, and completes their answers.
func (n *Node) decideRouted(ctx context.Context, b *batch) {
	n.decideGroups(ctx, b)
	if b.needsAdjusting {
		b.adjustVerdicts()
	}
}

// decideGroups decides the checks of a batch concurrently, in one group for each owner. The calling goroutine decides
// this node's group, which normally does not block, and then waits for one other node. Everything else that has to wait
// gets its own goroutine.
func (n *Node) decideGroups(ctx context.Context, b *batch) {
	if len(b.groups) == 1 {
		n.decideGroup(ctx, b, &b.groups[0])
		return
	}
	var background sync.WaitGroup
	var local, remote *group
	for i := range b.groups {
		switch g := &b.groups[i]; {
		case n.pathTo(g.to) == pathLocal:
			local = g
		case remote == nil:
			remote = g
		default:
			background.Go(func() { n.decideGroup(ctx, b, g) })
		}
	}
	if g := local; g != nil {
		n.sendFirstAttempt(ctx, b, g)
		mayWait := slices.ContainsFunc(g.outs, func(o bucket.Outcome) bool { return o.Err != nil })
		if mayWait {
			background.Go(func() { n.finishGroup(ctx, b, g) })
		} else {
			n.finishGroup(ctx, b, g)
		}
	}
	if remote != nil {
		n.decideGroup(ctx, b, remote)
	}
	background.Wait()
}

// decideGroup decides the checks of a batch that have the same owner, and writes their answers.
func (n *Node) decideGroup(ctx context.Context, b *batch, g *group) {
	n.sendFirstAttempt(ctx, b, g)
	n.finishGroup(ctx, b, g)
}

// finishGroup completes the checks for one owner after the first request to it. It retries those that failed, writes the
// answers to the decided ones, and leaves the rest to the replica and the failure policies.
func (n *Node) finishGroup(ctx context.Context, b *batch, g *group) {
	n.retryUntilDecided(ctx, g)
	took := time.Since(g.begin)
	nodeID, path := n.idOf(g.to), n.pathTo(g.to)
	if path == pathForwarded {
		n.recordLatency(g, took)
	}
	var undecided []int // indexes into g.takes
	for i, at := range g.positions {
		a := &b.answers[at]
		switch {
		case g.outs[i].Err != nil || g.takes[i].Repeat:
			undecided = append(undecided, i)
		case a.Kind.row().ReportsUsage && isBareReceipt(&g.outs[i]):
			n.answerFromReceipt(b, g, i)
		default:
			op := g.takes[i].Op()
			g.writeAnswer(i, op, a, nodeID)
			n.learnFromDecision(b, g, i, op, path, took)
		}
	}
	if len(undecided) > 0 {
		n.fallBack(ctx, b, g, undecided)
		took = time.Since(g.begin)
	}
	g.endReplicaQuery()
	n.metrics.observeDuration(path, took)
}

// writeAnswer copies the owner's decision on take i into its answer. nodeID is the node that got the group's first
// attempt.
func (g *group) writeAnswer(i int, op bucket.Op, a *Answer, nodeID string) {
	t, o := &g.takes[i], &g.outs[i]
	// A refund always succeeds, but a store reports a denial if the bucket is still overdrawn after it.
	if op == bucket.OpRefund {
		o.Allowed, o.RetryAfter = true, 0
	}
	a.Decision = o.Decision
	a.Usage = o.Usage
	a.Customer = o.Customer
	a.withheld = a.withheld || o.Withheld
	a.Node = nodeID
	if retriedAt, ok := g.decidedBy[i]; ok {
		a.Node = retriedAt
	}
	if a.Kind.row().ReportsUsage && a.Period == 0 { // the owner runs an older release, which sends no usage
		a.Usage = deriveUsage(t.Limit, &a.Decision, g.begin)
		o.Usage = a.Usage
	}
	if t.DryCost > 0 && !o.Withheld {
		a.finishDryRun(t.DryCost)
	}
	if a.Kind.row().Leases && !o.Withheld {
		a.completeLease(t, g.resentAfterLoss[i])
	}
}

// learnFromDecision passes the owner's decision on take i to the caches of denials, to the tracker of nearly empty
// buckets and to the Observer. It also checks whether a quota has reached a threshold to report. took is how long the
// decision took.
func (n *Node) learnFromDecision(b *batch, g *group, i int, op bucket.Op, path path, took time.Duration) {
	t, o := &g.takes[i], &g.outs[i]
	at := g.positions[i]
	a := &b.answers[at]
	// This node's own denials are cached too, since the partition may move to another node. Checks that it has allowed
	// itself skip the cache, unless there has just been a failure, to keep the most common case fast.
	isFastPath := path == pathLocal && a.Allowed && !op.Restores() && !n.recentDenials.IsCounting(g.begin)
	if !isFastPath {
		n.recentDenials.Add(t, o, g.begin, took, g.routes[i].To)
	}
	n.demand.Learn(t, o, g.begin)
	if mayCauseEvent := o.LockBegan || o.Period != 0; mayCauseEvent && !o.Withheld {
		n.observeOutcome(b.rules[at], a.Plan, t, o)
		a.notice = noticeOf(b.rules[at], a.Plan, t, o, g.begin)
	}
	if path == pathForwarded {
		n.updateDenialCache(op, t, o, a.Node)
	}
	if g.resentAfterLoss != nil {
		n.releaseIfStranded(b, g, i)
	}
}

// updateDenialCache records another node's decision in the cache that denyFromCache reads.
func (n *Node) updateDenialCache(op bucket.Op, t *bucket.Take, o *bucket.Outcome, node string) {
	switch {
	case op.Restores():
		n.floods.Forget(t) // tokens came back, so drop any denial that an earlier check of the same call has just cached
	case op.MayUseCache() && !o.Allowed:
		n.floods.Add(t, o, node)
	}
}

// fallBack answers the takes of a group that no owner has decided in time, given by their indexes. A replica may deny
// them. Otherwise their failure policies decide.
func (n *Node) fallBack(ctx context.Context, b *batch, g *group, undecided []int) {
	n.queueThresholdPeeks(b, g, undecided)
	n.awaitReplicas(ctx, g)
	n.applyPolicies(ctx, b, g, undecided, g.begin.Add(b.timeout))
}

// adjustVerdicts corrects the answers whose verdict must not come from the bucket: those of banned keys, of unlimited
// and blocked keys, and of limits in shadow mode.
func (b *batch) adjustVerdicts() {
	for i, r := range b.rules {
		c, a := &b.checks[i], &b.answers[i]
		if r == nil || a.Err != nil {
			continue
		}
		isBlocked := r.Limit.Burst() == 0
		switch {
		case a.BannedFor != 0 && c.wantsTokens():
			a.Decision = bucket.Decision{RetryAfter: a.BannedFor, ResetAfter: a.BannedFor}
			a.Unlimited = false
		case r.Unlimited, isBlocked && !c.wantsTokens():
			a.Decision = bucket.Decision{Allowed: true}
			a.minDeniedCost = 0
		case isBlocked && !r.Shadow: // denied even if the bucket from before the key was blocked has enough tokens
			a.Decision = bucket.Decision{RetryAfter: bucket.Never}
		case r.Shadow && !a.Allowed:
			a.Allowed = true
			a.ShadowDenied = true
			a.RetryAfter = 0
			a.LockedFor, a.Paused = 0, false
		case r.Shadow:
			a.Wait = 0
			// Hide the pause in shadow mode. A client would remember it, and enforce it during an outage.
			if a.Paused {
				a.LockedFor, a.Paused = 0, false
			}
		}
	}
}

// claimAbandonedReservations allows the denied checks that can use tokens which another caller has reserved and then
// abandoned: see [Standby]. It must run before the answers are counted, so that these checks count as allowed.
func claimAbandonedReservations(checks []Check, answers []Answer) {
	for i := range checks {
		c, a := &checks[i], &answers[i]
		if c.Standby == nil || a.Allowed || a.Err != nil {
			continue
		}
		if wait, ok := c.Standby.Claim(c, a); ok {
			a.Allowed = true
			a.RetryAfter = 0
			a.Wait = wait
		}
	}
}

// isOperatorLookup reports whether a call consists only of an operator's peeks. The metrics leave such a call out,
// since looking up one key may peek at every limit.
func isOperatorLookup(checks []Check) bool {
	for i := range checks {
		if !checks[i].Recall || checks[i].Op() != bucket.OpPeek {
			return false
		}
	}
	return true
}

// observe samples the busiest keys and passes final answers to the Observer. It removes the pending quota alerts (such
// as "80 % used") from the answers and returns them. The caller must pass them to sendNotices.
func (n *Node) observe(set *countedLimits, checks []Check, answers []Answer) (notices []*notice) {
	var counts *checkCounts
	random := rand.Uint32()
	for i := range answers {
		a := &answers[i]
		if i == 0 || a.Limit != answers[i-1].Limit {
			counts = set.named(a.Limit).counts
		}
		if a.Err == nil && checks[i].Cost > 0 {
			counts.busiest.sample(a.Key, random+uint32(i))
		}
		if a.notice != nil {
			notices = append(notices, a.notice)
			a.notice = nil
		}
	}
	if n.config.Observer != nil {
		n.config.Observer.Answered(checks, answers)
	}
	return notices
}

// observeOutcome passes a decision to the Observer if it has started a lockout or a pause, or may have crossed a quota threshold.
// The rule may be nil.
func (n *Node) observeOutcome(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome) {
	if n.config.Observer == nil || rule == nil {
		return
	}
	hasThresholds := o.Period != 0 && rule.NotifyAt() != nil
	if o.LockBegan || hasThresholds {
		n.config.Observer.Decided(rule, plan, t, o)
	}
}
