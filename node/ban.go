package node

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// banned is the rule of a take or a peek of a banned key. Like a burst of 0 it needs no owner, so a ban holds during any outage.
var banned = new(limits.Rule)

// ban marks the answer to check i of a banned key, and returns the rule that decides it. What settles earlier usage keeps its
// rule, and so does an operator's peek.
func (b *batch) ban(i int, ban *limits.Entry) (*limits.Rule, error) {
	c, a := &b.checks[i], &b.answers[i]
	a.BannedFor, b.shadows = bucket.Never, true
	if !ban.Expiry().IsZero() {
		a.BannedFor = max(ban.Expiry().Sub(b.limits.Now()), time.Millisecond)
	}
	if op := c.Op(); c.Recall || op != bucket.OpTake && op != bucket.OpPeek && op != bucket.OpAcquire {
		return b.rules[i], nil
	}
	_, err := leaseFor(c, b.rules[i])
	b.rules[i], a.Unlimited, a.Shadow, a.metered, a.FillTime = banned, false, false, false, bucket.Never
	return banned, err
}

// bans reports whether the key of a bucket is banned.
func (l *countedLimits) bans(id bucketID) bool {
	rule := l.Resolve(id.name, "")
	return rule != nil && l.Resolve(id.name, rule.Key(id.key)).Layer(limits.Ban) != nil
}

// asks reports whether a check wants tokens or a slot, or is a dry run of that.
func (c *Check) asks() bool { return c.Cost > 0 || c.DryCost > 0 }
