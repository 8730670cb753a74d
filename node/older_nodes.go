package node

import (
	"math"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/protocol"
)

// This file serves only clusters with nodes of an older release.

// SetMixed is SetProtocol for callers that only know whether some members run a release that is too old for quotas.
func (n *Node) SetMixed(mixed bool) {
	version := math.MaxInt
	if mixed {
		version = protocol.Quotas - 1
	}
	n.SetProtocol(version)
}

// voidLateRefund turns a refund for a quota period that has ended into a peek, if some members run an older release.
// Such an owner would credit the refund to the current period.
func (n *Node) voidLateRefund(t *bucket.Take) {
	if n.protocol.Load() < protocol.RefundPeriods && t.Misses(t.Limit, time.Now()) {
		t.Cost = 0
	}
}

// deriveUsage computes the usage of a quota from its decision, for owners of an older release that do not send it.
func deriveUsage(l bucket.Limit, d *bucket.Decision, at time.Time) bucket.Usage {
	return bucket.Usage{Used: d.Burst - d.Remaining, Period: l.PeriodAt(at)}
}

// finishDryRun computes the verdict of a dry run if the owner runs an older release, which treats a dry run as a plain
// peek. Such an owner supports no sliding windows, reservations or lockouts, so the peek's numbers are enough.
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
