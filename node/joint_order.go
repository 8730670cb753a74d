package node

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/tokenring/tokenring/bucket"
)

// plan divides the call into joint checks and gives each limit its turn. The answers of the call are those of
// a look at all buckets.
func (c *jointCall) plan() {
	c.parts = make([]part, len(c.checks))
	j := jointCheck{}
	for i := range c.checks {
		a, p := &c.answers[i], &c.parts[i]
		p.empty = a.Err == nil && available(a) < c.checks[i].Cost && !c.checks[i].Charge
		p.asked = c.checks[i].Cost == 0 // the check only looks, so it has its answer
		j.parts = append(j.parts, i)
		j.empty, j.ended = j.empty || p.empty, j.ended || a.Err != nil
		if !c.checks[i].Joint {
			c.jointChecks, j = append(c.jointChecks, j), jointCheck{}
		}
	}
	c.nameLeases()
	turns := c.turnsOfLimits()
	for i := range c.parts {
		c.parts[i].turn = turns[turnName(&c.checks[i])]
		c.turns = max(c.turns, c.parts[i].turn+1)
	}
	// Parts whose holder did not answer the look come last, since asking again may use up the time budget.
	for i := range c.parts {
		if c.answers[i].Degraded {
			c.parts[i].turn = c.turns
		}
	}
	c.turns++
}

// nameLeases gives the places of each joint check the same id, since they belong to one lease.
func (c *jointCall) nameLeases() {
	for at := range c.jointChecks {
		j, size, id := &c.jointChecks[at], 0, bucket.LeaseID{}
		for _, i := range j.parts {
			if c.answers[i].Kind != Concurrent || c.checks[i].Op() != bucket.OpTake || c.checks[i].Cost != 1 {
				continue
			}
			if size == 0 {
				id = newLeaseID()
			}
			c.checks[i].lease = id
			if size += len(limitOf(&c.checks[i])) + len(c.answers[i].Key); size > maxLease {
				c.answers[i].Err, j.ended = errLongLease, true
			}
		}
	}
}

// turnsOfLimits returns the turn of each limit. It comes after the turns of all tighter limits in the same
// joint checks. Limits that share no joint check may have the same turn.
func (c *jointCall) turnsOfLimits() map[string]int {
	tightest := map[string]int64{} // by limit: the fewest tokens that any check would leave
	for i := range c.checks {
		left, limit := available(&c.answers[i])-c.checks[i].Cost, turnName(&c.checks[i])
		if least, ok := tightest[limit]; !ok || left < least {
			tightest[limit] = left
		}
	}
	before := func(a, b string) int { return cmp.Or(cmp.Compare(tightest[a], tightest[b]), cmp.Compare(a, b)) }
	looser := map[string][]string{} // by limit: the limits that come next in its joint checks
	for _, j := range c.jointChecks {
		var limits []string
		for _, i := range j.parts {
			limits = append(limits, turnName(&c.checks[i]))
		}
		slices.SortFunc(limits, before)
		for i, next := range slices.Compact(limits)[1:] {
			looser[limits[i]] = append(looser[limits[i]], next)
		}
	}
	turns := map[string]int{}
	for _, limit := range slices.SortedFunc(maps.Keys(tightest), before) {
		for _, next := range looser[limit] {
			turns[next] = max(turns[next], turns[limit]+1)
		}
	}
	return turns
}

// turnName returns the name of a limit that gets a turn. Inline limits have one for each name of a bucket.
func turnName(c *Check) string {
	if c.Inline {
		return c.Bucket + " " + c.Limit
	}
	return limitOf(c)
}

// available returns how many tokens a look has found. If the holder did not answer, or the limit is
// unlimited, it returns a number that is enough for every check, unless a denial is remembered.
func available(a *Answer) int64 {
	if a.deniedFrom > 0 {
		return a.deniedFrom - 1
	}
	if a.Unlimited || a.Degraded {
		return math.MaxInt64 / 2
	}
	return a.Remaining
}
