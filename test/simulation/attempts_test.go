package simulation

import (
	"slices"
	"sync"

	"github.com/tokenring/tokenring/bucket"
)

// attempts records what stores have allowed of billed quotas. If a response is lost, the caller gets the verdict of the first
// attempt with the usage and the quota of the repeat.
type attempts struct {
	mu      sync.Mutex // guards what follows
	all     []attempt
	refunds []attempt // of the limit refunds, with only a key and a cost
}

type attempt struct {
	key               string
	cost, used, quota int64
	repeat            bool
}

func (a *attempts) record(takes []bucket.Take, outs []bucket.Outcome) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, t := range takes {
		if t.Name == "refunds" && t.Op() == bucket.OpRefund && outs[i].Err == nil {
			a.refunds = append(a.refunds, attempt{key: t.Key, cost: -t.Cost})
		}
		if o := outs[i]; o.Allowed && slices.Contains(billed, t.Name) {
			a.all = append(a.all, attempt{t.Key, t.Cost + t.Applied, o.Used, o.Burst, t.Applied > 0})
		}
	}
}

// refunded reports whether a store has applied a refund, alone or in a sum of owed ones.
func (a *attempts) refunded(e *entry) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(a.refunds, func(r attempt) bool { return r.key == e.key && r.cost&e.cost() != 0 })
}

// fittedAtFirst reports whether a take was repeated after an attempt that had fitted into one of these quotas.
func (a *attempts) fittedAtFirst(e *entry, quotas []int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	fitted := false
	for _, try := range a.all {
		switch {
		case try.key != e.key || try.cost != e.cost():
		case try.repeat:
			return fitted
		default:
			withinQuota := try.used <= try.quota && slices.Contains(quotas, try.quota)
			fitted = try.cost <= try.used && (withinQuota || slices.Contains(quotas, unlimited))
		}
	}
	return false
}
