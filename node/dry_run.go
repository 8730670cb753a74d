package node

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// finishDryRun derives the verdict of a dry run from the figures of a peek, if an older owner has taken it for one. Such an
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
