package debts

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/kinds"
)

// Usage that is queued during an outage reaches the owner all at once. A plain rate limit recovers from that within the refill of
// two bursts. But it would stall a queue of reservations, fill a sliding window, or lock out clients that kept to their limit. So
// queued usage shrinks over time for a window, and for a rate with max_wait or lockout. It also shrinks for any rate whose store was
// full, or the queued usage of a flood of keys would fill that store again and again.

// A Debt is the sum of operations on one bucket that this node has yet to deliver to the owner.
type Debt struct {
	bucket.Take
	operations uint64
	OwedAt     time.Time // when the last operation was queued
	first      time.Time // when the first operation was queued
	Expires    time.Time // when retries end, if it was sent and got no response
	drained    time.Time // the time up to which refilled tokens have been subtracted from Cost
	Refused    bool      // the store could not write it
}

// windowSlots is into how many time slots a sliding window is divided. Undelivered hits in one slot are summed, and get
// the time of the last one.
const windowSlots = 256

// slot returns the time slot within which debts may be summed up: the period of a billed quota, a slice of a window, or else 0.
func (d *Debt) slot() int64 {
	if d.Billed() {
		return int64(d.Limit.PeriodAt(d.OwedAt))
	}
	if kinds.RowOf(d.Limit).Debt != kinds.Expires {
		return 0
	}
	return d.OwedAt.UnixNano() / int64(d.Limit.FillTime()/windowSlots)
}

// Drain reduces the debt by the tokens that this node's share of the limit (1/nodes) has refilled by now, and reports
// whether nothing is left. An operation that was sent without a response must be retried unchanged.
func (d *Debt) Drain(now time.Time, nodes int) (paid bool) {
	switch fate := kinds.RowOf(d.Limit).Debt; {
	case d.Pause > 0:
		return !now.Before(d.pauseEnd())
	case d.Repeat || d.Cost <= 0:
		return false
	case fate == kinds.Expires && now.Sub(d.OwedAt) >= d.Limit.FillTime():
		d.Cost = 0
	case fate == kinds.Drains && (d.Refused || d.Limit.Options() != bucket.Options{}) && d.Limit.Refills():
		tokens, per := d.Limit.Share(nodes).Rate()
		interval := float64(per) / float64(tokens)
		back := int64(min(float64(now.Sub(d.drained))/interval, float64(d.Cost)))
		d.Cost, d.drained = d.Cost-back, d.drained.Add(time.Duration(float64(back)*interval))
	}
	return d.Cost == 0
}

// pauseEnd returns when an owed pause ends.
func (d *Debt) pauseEnd() time.Time { return d.OwedAt.Add(d.Pause) }

// Billed reports whether the debt changes the usage of a quota with keep_usage, so that losing it would falsify a report.
func (d *Debt) Billed() bool { return d.Limit.Billing().Keep > 0 && d.Pause == 0 }

// Parts yields the debt in takes that stay within bucket.MaxCost.
func (d Debt) Parts(yield func(bucket.Take) bool) {
	d.Age = max(time.Since(d.OwedAt), 1)
	for rest, more := d.Cost, true; more; more = rest != 0 {
		d.Cost = min(max(rest, -bucket.MaxCost), bucket.MaxCost)
		rest -= d.Cost
		if !yield(d.Take) {
			return
		}
	}
}
