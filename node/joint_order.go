package node

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tokenring/tokenring/bucket"
)

// plan gives each open part its turn, after a look. Most often all have the same.
func (c *jointCall) plan(peeked scope) {
	c.nameLeases()
	var turns map[string]int
	if peeked == everywhere {
		turns = c.turnsOfLimits()
	}
	last := 0
	for _, j := range c.open {
		for _, i := range j.parts {
			switch p := &c.parts[i]; {
			case peeked == here && !p.remote:
				p.turn = 1
			case turns != nil:
				p.turn = turns[turnName(&c.checks[i])]
			}
			last = max(last, c.parts[i].turn)
		}
	}
	// Limits with a lockout follow the others, so that few of their tokens are held, and then those with thresholds.
	last = c.postpone(last, func(p *part) bool { return p.locks && peeked == everywhere })
	last = c.postpone(last, func(p *part) bool { return p.last })
	// Parts whose holder did not answer the look come last, since asking again may use up the time budget.
	for _, j := range c.open {
		for _, i := range j.parts {
			if c.answers[i].Degraded {
				c.parts[i].turn = last + 1
			}
		}
	}
	c.turns = last + 2
}

// postpone moves some parts behind the last turn, in their order, and returns the new last turn.
func (c *jointCall) postpone(last int, moves func(*part) bool) int {
	others := last + 1
	for _, j := range c.open {
		for _, i := range j.parts {
			if p := &c.parts[i]; moves(p) {
				p.turn += others
				last = max(last, p.turn)
			}
		}
	}
	return last
}

// nameLeases gives the places of each joint check the same id, since they belong to one lease.
func (c *jointCall) nameLeases() {
	for _, j := range c.open {
		size, id := 0, bucket.LeaseID{}
		for _, i := range j.parts {
			if !c.answers[i].Kind.row().Leases || c.checks[i].Op() != bucket.OpTake || c.checks[i].Cost != 1 {
				continue
			}
			if size == 0 {
				id = newLeaseID()
			}
			c.checks[i].lease = id
			size += len(limitOf(&c.checks[i])) + len(c.answers[i].Key)
			if size > maxLease {
				c.answers[i].Err, j.ended = errLongLease, true
			}
		}
	}
}

// turnsOfLimits returns the turn of each limit, or nil if no check races. In a check that does, the other limits come
// after the tightest one.
func (c *jointCall) turnsOfLimits() map[string]int {
	var racing []*jointCheck
	for _, j := range c.open {
		if c.retry || c.races(j) || c.mayUndoThreshold(j) {
			racing = append(racing, j)
		}
	}
	if racing == nil {
		return nil
	}
	tightest := map[string]int64{} // by limit: the fewest tokens that any check would leave
	for _, j := range racing {
		for _, i := range j.parts {
			left, limit := c.parts[i].tokens-c.checks[i].Cost, turnName(&c.checks[i])
			if least, ok := tightest[limit]; !ok || left < least {
				tightest[limit] = left
			}
		}
	}
	before := func(a, b string) int { return cmp.Or(cmp.Compare(tightest[a], tightest[b]), cmp.Compare(a, b)) }
	looser := map[string][]string{} // by limit: the other limits of the checks in which it is the tightest
	for _, j := range racing {
		var limits []string
		for _, i := range j.parts {
			limits = append(limits, turnName(&c.checks[i]))
		}
		slices.SortFunc(limits, before)
		looser[limits[0]] = append(looser[limits[0]], slices.Compact(limits)[1:]...)
	}
	turns := map[string]int{}
	for _, limit := range slices.SortedFunc(maps.Keys(tightest), before) {
		for _, next := range looser[limit] {
			turns[next] = max(turns[next], turns[limit]+1)
		}
	}
	return turns
}

// safeChecks is more checks than can come between the peek at a bucket and the take.
const safeChecks = 1000

// mayUndoThreshold reports whether one quota with thresholds could deny a check after another one has counted it. A node cannot see
// that race coming if the other checks are on other nodes.
func (c *jointCall) mayUndoThreshold(j *jointCheck) bool {
	quotas, tight := 0, false
	for _, i := range j.parts {
		if p := &c.parts[i]; p.last {
			quotas++
			tight = tight || p.tokens/safeChecks < c.checks[i].Cost
		}
	}
	return quotas > 1 && tight
}

// turnName returns the name of a limit that gets a turn. Inline limits have one for each name of a bucket.
func turnName(c *Check) string {
	if c.Inline {
		return c.Bucket + " " + c.Limit
	}
	return limitOf(c)
}
