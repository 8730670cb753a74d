package simulation

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

// A bill is what an operation on a quota in billed has besides its entry.
type bill struct {
	plan     string
	day      int
	edit     int  // of the limits at its origin
	oldest   int  // the same, of the node that is furthest behind
	oneStep  bool // its check has a colocated limit, and no other
	response node.Answer
	sentTo   []uint64 // boots of the owners of its partition, as its origin saw them while it may have sent the operation
}

func (a *account) billed() bool { return slices.Contains(billed, a.limit) }

// callBilled starts a check of one or several quotas in billed. Each has the cost of its own next operation.
func (c *cluster) callBilled() {
	p := pick(c.rand, c.machines).process
	if !p.serves() {
		return
	}
	if c.rand.IntN(12) == 0 {
		c.editPlans(p)
	}
	if c.timed.layers.IntN(20) == 0 {
		c.editLayers(p)
	}
	if c.rand.IntN(25) == 0 {
		c.exportDuringFaults()
	}
	accounts := c.anyBilled()
	plan, day := pick(c.rand, []string{"", "pro", "pro", "max", "max", "max", "custom", "custom", "gold"}), 0
	if i := slices.IndexFunc(accounts, func(a *account) bool { return a.limit == "tiers" }); i >= 0 {
		day = c.anyDay(accounts[i])
	}
	op := pick(c.rand, []bucket.Op{bucket.OpTake, bucket.OpTake, bucket.OpTake, bucket.OpCharge})
	var entries []*entry
	var checks []node.Check
	var companions []*request // come first, since the plan of the last part would replace their numbers
	if len(accounts) > 0 {
		if q := c.companionOf(accounts[0], p, op); q != nil {
			companions, checks, accounts = []*request{q}, []node.Check{q.Check}, accounts[:1]
			plan, day = "", 0
		}
	}
	for i, a := range accounts {
		e := a.open(p)
		e.op, e.bill = op, bill{plan: plan, day: day, edit: p.limits, oldest: c.oldestEdit(), oneStep: companions != nil}
		e.noteRoute()
		check := a.check(e.cost())
		check.Charge, check.Plan, check.AnchorDay = op == bucket.OpCharge, plan, day
		check.Joint, check.Itemized = i < len(accounts)-1, len(companions)+len(accounts) > 1
		entries, checks = append(entries, e), append(checks, check)
	}
	if len(checks) == 0 {
		return
	}
	p.calls.Add(1)
	c.background.Go(func() {
		defer p.calls.Done()
		answers, answered := p.check(checks...), time.Now()
		c.respond(companions, answers, answered)
		c.ledger.responses <- func() {
			for i, e := range entries {
				e.response, e.answered, e.busy = answers[len(companions)+i], answered, false
				e.noteRoute()
				e.conclude(node.Verdict(answers).Allowed)
				if e.known == owed {
					c.ledger.owed = append(c.ledger.owed, e)
				}
				c.auditVerdict(e)
				c.auditDecision(e)
			}
		}
	})
}

func (e *entry) noteRoute() {
	if to := e.origin.keeper.Route(ring.Partition(e.limit, e.key)).To; !slices.Contains(e.sentTo, to) {
		e.sentTo = append(e.sentTo, to)
	}
}

// watchDebts follows the routes of owed operations, and notes which processes others are in doubt about.
func (c *cluster) watchDebts() {
	for _, p := range c.running() {
		for _, o := range p.node.Unbilled() {
			if o.To != 0 {
				continue
			}
			p.owed = time.Now()
			c.noteOldDebt(p, o)
			at := slices.IndexFunc(c.processes, func(q *process) bool { return q.boot == o.Receiver })
			if o.InDoubt && at >= 0 && c.processes[at].missesDoubt(time.Unix(0, o.From)) {
				c.processes[at].doubted = true
			}
		}
	}
	c.ledger.owed = slices.DeleteFunc(c.ledger.owed, func(e *entry) bool {
		e.noteRoute()
		return !e.origin.owed.Equal(time.Now())
	})
}

// anyBilled returns the accounts for one check, or none.
func (c *cluster) anyBilled() (accounts []*account) {
	for _, i := range c.rand.Perm(len(billed)) {
		a := pick(c.rand, c.ledger.of(billed[i]))
		if a.ready() && (len(accounts) == 0 || a.joint) {
			accounts = append(accounts, a)
		}
		if len(accounts) == 0 || !accounts[0].joint {
			break
		}
	}
	return accounts
}

// conclude enters what the response says about an operation, given the verdict of its whole check.
func (e *entry) conclude(allowed bool) {
	switch a, counts := &e.response, allowed || e.op == bucket.OpCharge; {
	case counts && a.Degraded:
		e.known = owed
	case counts:
		e.known, e.owner = confirmed, a.Node
	case e.oneStep && !a.Degraded:
		e.known = refused
	case a.Allowed:
		e.known = withdrawn
	case !a.Degraded:
		e.known = refused
	}
}

// auditVerdict checks that an operation was decided by its plan. Any version of the limits may count from that of its
// origin on, since the owner may have a later one. So may earlier grants and boosts, which are those of the owner.
func (c *cluster) auditVerdict(e *entry) {
	a := &e.response
	if a.Err != nil {
		c.failf("%v: %v", e, a.Err)
	}
	var plans []string
	var quotas []int64
	banned := map[bool]bool{} // what the key may have been
	first := e.edit
	for version := func(i int) uint64 { return c.edits[i].set.Resolve(e.limit, e.key).Version }; first > e.oldest && version(first-1) == version(first); {
		first--
	}
	for i := first; i < len(c.edits); i++ {
		edit := c.edits[i]
		for _, at := range []time.Time{e.at, e.answered} {
			plan, tokens := edit.prices.quotaOf(e, at)
			_, is := c.edits[max(i, e.edit)].prices.layer(limits.Ban, e, at)
			grant, _ := edit.prices.layer(limits.Grant, e, at)
			plans, quotas, banned[is] = append(plans, plan), append(quotas, e.prorated(tokens, grant.quota)...), true
		}
	}
	got := a.Burst
	if a.Unlimited {
		got = unlimited
	}
	switch {
	case !banned[a.BannedFor != 0] || a.BannedFor != 0 && a.Allowed && e.op == bucket.OpTake && !e.joint:
		c.failf("%v got %+v, although its key is banned: %v", e, a, banned)
	case a.BannedFor != 0:
	case !slices.Contains(plans, a.Plan) || !slices.Contains(quotas, got):
		c.failf("%v with the plan %q got the plan %q and a quota of %d, expected one of %q and %d",
			e, e.plan, a.Plan, got, slices.Compact(plans), slices.Compact(quotas))
	case !a.Allowed && (a.Unlimited || e.limit == "trial"):
		c.failf("%v is denied by a limit that denies nothing: %+v", e, a)
	case a.Degraded || e.op != bucket.OpTake:
	case !a.Allowed && a.Used+e.cost() <= got:
		c.failf("%v is denied with %d of %d tokens used", e, a.Used, got)
	case e.known == confirmed && (a.Used < e.cost() || a.Used > got != a.ShadowDenied) && !c.attempts.fittedAtFirst(e, quotas):
		c.failf("%v is allowed with %d of %d tokens used: %+v", e, a.Used, got, a)
	}
}

// oldestEdit returns the earliest version of the limits that a running node has.
func (c *cluster) oldestEdit() int {
	oldest := len(c.edits) - 1
	for _, m := range c.machines {
		if m.process != nil {
			oldest = min(oldest, m.process.limits)
		}
	}
	return oldest
}

// prorated returns the quotas that a plan with a grant can have in the period of an operation. A new billing day may have made
// that up to two months long.
func (e *entry) prorated(tokens, grant int64) []int64 {
	if tokens == unlimited {
		return []int64{tokens}
	}
	all := []int64{tokens + grant}
	for days := int64(32); e.movesDay && days <= 62; days++ {
		all = append(all, tokens/365*12*days+(tokens%365*12*days+364)/365+grant)
	}
	return all
}

// unsettle notes the operations of an account that may be between the take and the refund of a withdrawal, by these copies.
func (a *account) unsettle(copies []bucket.State) {
	for _, e := range a.entries {
		pending := a.joint && e.answered.IsZero()
		if pending || e.known == withdrawn && (e.response.Degraded || slices.ContainsFunc(copies, e.in)) {
			e.unsettled = true
		}
	}
}

// endPeriod looks for withdrawals just after periodEnd, since a refund changes no period that has ended.
func (c *cluster) endPeriod() {
	if c.ledger.ended || time.Now().Before(periodEnd) {
		return
	}
	c.ledger.ended = true
	c.logf("the period has ended")
	copies := c.copies()
	for _, a := range c.ledger.accounts {
		a.unsettle(copies[a.key])
	}
}

// withPrevious adds the previous period of a copy to its deficit.
func withPrevious(st bucket.State) bucket.State {
	if st.History == "" && st.End > time.Now().UnixNano() || !slices.Contains(billed, st.Name) {
		return st
	}
	s := bucket.New(bucket.Config{})
	s.Join(0, []bucket.State{st})
	st.Deficit = 0
	for _, previous := range []bool{false, true} {
		rows, _ := s.Usage(0, bucket.UsageQuery{Name: st.Name, Previous: previous, Keep: time.Hour}, nil)
		for _, row := range rows {
			st.Deficit += row.Used
		}
	}
	return st
}
