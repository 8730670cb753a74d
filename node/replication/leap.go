package replication

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/usage"
)

// recordLeap records a gap for each quota whose period has changed by a leap of the clock. The lock is held.
func (k *Keeper) recordLeap() {
	a, overruled := &k.account, k.daytime.wasOverruled()
	if !a.counts || k.daytime.provisional {
		return
	}
	earlier, later, ok := a.register.Leap(overruled)
	if !ok {
		return
	}
	for name := range a.limits.Names() {
		if usage.PeriodEnds(a.limits, name, time.Unix(0, earlier), time.Unix(0, later)) {
			a.register.Omit(bucket.Omission{Name: name, Reason: string(usage.NotKept), To: k.daytime.date()})
		}
	}
}
