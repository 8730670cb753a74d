package node

import (
	"context"
	"math"
	"time"
)

// Refund returns the tokens that an allowed check has taken, for a front end whose caller has not got the response. The checks are
// the parts of one, and must be Itemized if there are several. Slots stay held until Release.
//
// It is the rollback of a denied joint check, so each limit gets back only what it has taken, and nothing counts as a check.
func (n *Node) Refund(ctx context.Context, checks []Check, answers []Answer) {
	c := &jointCall{node: n, limits: n.limits.Load(), answers: answers, budget: n.config.Budget, whole: math.MaxInt64, begin: time.Now()}
	c.divide(checks)
	c.record(c.positions)
	for i := range answers {
		c.parts[i].taken = c.parts[i].taken && !answers[i].Kind.row().Leases
	}
	for _, j := range c.open {
		j.ended = true
	}
	c.giveBackDenied(context.WithoutCancel(ctx))
}
