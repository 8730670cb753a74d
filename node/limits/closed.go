package limits

import (
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// A quota of 0 is closed. Like a burst of 0, it denies without a bucket, but it keeps its periods, and so its usage reports.
// Older releases reject that number, so buckets and journals store a quota of 1 in its place.

func newQuota(tokens int64, p bucket.Period) (bucket.Limit, error) {
	if tokens != 0 {
		return bucket.NewQuota(tokens, p)
	}
	l, err := bucket.NewQuota(1, p)
	return l.Closed(), err
}

func isClosed(l bucket.Limit) bool { return l.Burst() == 0 && l.IsQuota() }

// storable returns the limit that a bucket stores in place of l.
func storable(l bucket.Limit) bucket.Limit {
	if isClosed(l) {
		return l.Plus(1)
	}
	return l
}

func (t *Terms) isClosed() bool { return strings.HasPrefix(t.Quota, "0/") }

// blockIfClosed turns the quota of 0 of a plan or an override into a burst of 0. Their limit has the period, so both mean the same.
func (t *Terms) blockIfClosed() {
	if t.isClosed() {
		*t = Terms{}
	}
}

// closedMark is the Burst of a closed quota in journals and messages. Older releases ignore the burst of a quota, and keep it.
const closedMark = -1

func (t *Terms) markClosed() {
	if t.isClosed() {
		t.Quota, t.Burst = "1"+t.Quota[1:], closedMark
	}
}

func (t *Terms) unmarkClosed() {
	if t.Burst == closedMark && strings.HasPrefix(t.Quota, "1/") {
		t.Quota, t.Burst = "0"+t.Quota[1:], 0
	}
}

// closedWarnings warns if a closed quota still serves the keys that have a plan.
func (t *Terms) closedWarnings() []Fault {
	if !t.isClosed() {
		return nil
	}
	for _, plan := range t.Extras.plans() {
		if plan.Unlimited || plan.Quota != nil {
			return []Fault{{Field: "quota", Message: "0 denies only the keys without a plan: to close the whole product, give each plan a quota of 0 too"}}
		}
	}
	return nil
}
