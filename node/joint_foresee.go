package node

import (
	"slices"

	"github.com/tokenring/tokenring/bucket"
)

// The checks of a call are decided as if one came after another, although they travel together. So a check has to
// know what the earlier ones leave of its buckets. Otherwise one that is bound to be denied would hold tokens that a
// later one needs, and give them back after a later refund has filled the bucket.

// chain returns, by part, the position of the last part before it with the same bucket. It returns nil if no two
// parts of different checks can share one.
func (c *jointCall) chain(b *batch) (before map[int]int) {
	if len(c.open) == 1 {
		return nil
	}
	last := map[bucketID]int{}
	for _, g := range b.groups {
		for at, i := range g.index {
			id := bucketID{g.takes[at].Name, g.takes[at].Key}
			if earlier, ok := last[id]; ok {
				if before == nil {
					before = map[int]int{}
				}
				before[i] = earlier
			}
			last[id] = i
		}
	}
	return before
}

// foresee plays the call on the tokens that the peeks have found, and notes what each part will find in its turn.
func (c *jointCall) foresee(b *batch, before map[int]int) {
	balance := make([]int64, len(c.parts)) // by part: of its bucket, before its check and then after it; below 0 in debt
	for _, j := range c.open {
		for _, i := range j.parts {
			a, p := &c.answers[i], &c.parts[i]
			earlier, shared := before[i]
			switch {
			case shared:
				balance[i] = balance[earlier]
			case a.Kind.row().ReportsUsage && a.LockedFor == 0:
				balance[i] = a.Burst - a.Used
			default:
				balance[i] = a.Remaining
			}
			if shared && a.Err == nil && !a.Degraded && c.checks[i].Op() == bucket.OpTake && !b.rules[i].Shadow && !a.Unlimited {
				p.tokens, p.empty = balance[i], balance[i] < c.checks[i].Cost
			}
		}
		j.empty = slices.ContainsFunc(j.parts, func(i int) bool { return c.parts[i].empty })
		for _, i := range j.parts {
			if check := &c.checks[i]; !j.ended && (check.Op() != bucket.OpTake || !j.empty && balance[i] >= check.Cost) {
				balance[i] = min(balance[i]-check.Cost, c.answers[i].Burst)
			}
		}
	}
}
