package node

import (
	"cmp"
	"slices"

	"github.com/tokenring/tokenring/bucket"
)

// Verdict returns the answer to a joint check from those to its Itemized parts: that of the limit that has denied, or else
// of the one that is closest to denying, with the lease, the period and the lock of all.
func Verdict(parts []Answer) Answer {
	answer := parts[max(slices.IndexFunc(parts, func(a Answer) bool { return a.decisive }), 0)]
	answer.decisive = false
	for i := range parts {
		answer.Period = max(answer.Period, parts[i].Period) // so that one refund fits all quotas
		answer.Lease = cmp.Or(answer.Lease, parts[i].Lease)
		answer.BannedFor = cmp.Or(answer.BannedFor, parts[i].BannedFor)
		answer.LockedFor = max(answer.LockedFor, parts[i].LockedFor)
	}
	return answer
}

// conclude finds the part with the lowest rank, and counts the check once under its limit. Unless the parts are Itemized,
// they all get its answer.
func (c *jointCall) conclude(j *jointCheck) {
	answers, first := c.answers, j.parts[0]
	best := slices.MinFunc(j.parts, func(a, b int) int { return rankOf(&answers[a]).compare(rankOf(&answers[b])) })
	allowed, lease := answers[best].Allowed && answers[best].Err == nil, ""
	if allowed {
		lease = j.lease(answers)
	}
	for _, part := range j.parts {
		a := &answers[part]
		if a.Lease != "" {
			a.Lease = lease
		}
		a.decisive = part == best && len(j.parts) > 1
		if part != best {
			c.undo(j, part)
			c.limits.countBeside(a, allowed, j.ended)
		}
	}
	c.limits.count(answers[best:][:1])
	c.observe(j)
	if parts := answers[first:][:len(j.parts)]; !c.checks[first].Itemized {
		verdict := Verdict(parts)
		for i := range parts {
			parts[i] = verdict
		}
	}
}

// tellApart gives each part the answer of its own limit, and counts it as a check.
func (c *jointCall) tellApart(j *jointCheck) {
	for _, part := range j.parts {
		c.undo(j, part)
		c.limits.count(c.answers[part:][:1])
	}
	c.observe(j)
}

// observe reports the parts of a joint check, unless it was refused with an error.
func (c *jointCall) observe(j *jointCheck) {
	first, end := j.parts[0], j.parts[0]+len(j.parts)
	if !slices.ContainsFunc(j.parts, func(i int) bool { return c.answers[i].Err != nil }) {
		c.notices = append(c.notices, c.node.observe(c.limits, c.checks[first:end], c.answers[first:end])...)
	}
}

// undo gives a part the figures of a peek if another limit has denied the joint check, since nothing stays taken.
func (c *jointCall) undo(j *jointCheck, part int) {
	if j.ended && c.parts[part].taken {
		c.answers[part].notice = nil
	}
	switch a, p, cost := &c.answers[part], &c.parts[part], c.checks[part].Cost; {
	case a.Err != nil || !j.ended || !a.Allowed:
	case p.taken && a.Kind.row().ReportsUsage && !a.Degraded:
		a.Used = max(a.Used-cost, 0)
		a.Remaining = max(a.Burst-a.Used, 0)
	case p.taken:
		a.Remaining = min(a.Remaining+cost, a.Burst)
	case !p.asked && p.empty:
		a.Allowed, a.RetryAfter = false, a.ResetAfter
	}
}

// lease returns one lease for all places that the joint check has taken.
func (j *jointCheck) lease(answers []Answer) string {
	var texts []string
	for _, part := range j.parts {
		if lease := answers[part].Lease; lease != "" {
			texts = append(texts, lease)
		}
	}
	return joinLeases(texts)
}

// A rank orders the answers to the parts of a joint check. The lowest one becomes the answer to the joint
// check: an error, else the denial with the longest wait, else the limit with the fewest tokens left.
type rank struct {
	kind int
	left int64
}

func (r rank) compare(other rank) int {
	return cmp.Or(cmp.Compare(r.kind, other.kind), cmp.Compare(r.left, other.left))
}

func rankOf(a *Answer) rank {
	switch {
	case a.Err != nil:
		return rank{0, 0}
	case !a.Allowed && a.RetryAfter == bucket.Never:
		return rank{1, 0}
	case !a.Allowed:
		return rank{2, -int64(a.RetryAfter)}
	case a.Degraded:
		return rank{3, 0}
	case a.ShadowDenied:
		return rank{4, 0}
	case a.Unlimited:
		return rank{6, 0}
	}
	return rank{5, a.Remaining}
}
