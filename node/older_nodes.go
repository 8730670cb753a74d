package node

import (
	"math"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/internal/protocol"
)

// This file serves only clusters with nodes of an older release.

// SetMixed is SetProtocol for callers that only know whether some members are too old for quotas.
func (n *Node) SetMixed(mixed bool) {
	version := math.MaxInt
	if mixed {
		version = protocol.Quotas - 1
	}
	n.SetProtocol(version)
}

// voidLateRefund turns the refund for a period that has ended into a peek, if an older owner could apply it to the current one.
func (n *Node) voidLateRefund(t *bucket.Take) {
	if n.protocol.Load() < protocol.RefundPeriods && t.Misses(t.Limit, time.Now()) {
		t.Cost = 0
	}
}

// deriveUsage returns the usage of a quota whose owner has sent only the decision.
func deriveUsage(l bucket.Limit, d *bucket.Decision, at time.Time) bucket.Usage {
	return bucket.Usage{Used: d.Burst - d.Remaining, Period: l.PeriodAt(at)}
}

// finishDryRun derives the verdict of a dry run from the response to a peek, if an older owner has taken it for one. Such an
// owner has no windows, reservations or locks.
func (a *Answer) finishDryRun(cost int64) {
	if !a.Allowed || a.Wait > 0 || cost <= a.Remaining {
		return
	}
	a.Allowed, a.RetryAfter = false, a.ResetAfter
	switch {
	case cost > a.Burst:
		a.RetryAfter = bucket.Never
	case a.Kind.row().Continuous && a.ResetAfter != bucket.Never:
		a.RetryAfter -= min(time.Duration(float64(a.FillTime)/float64(a.Burst)*float64(a.Burst-cost)), a.ResetAfter)
	}
}
