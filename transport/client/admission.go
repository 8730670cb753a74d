package client

import (
	"slices"
	"time"
)

// An admission is an incoming request that a middleware or interceptor has checked and lets through to its handler.
type admission struct {
	client  *Client
	check   *Check
	answer  *Answer
	checked time.Time
	release func() // has to be called when the handler has ended
}

// hasQuota reports whether any limit of the check is a quota. Quotas are refunded if a later check refuses the request.
func (a *admission) hasQuota() bool {
	return isQuota(*a.answer) || slices.ContainsFunc(a.answer.Results(), isQuota)
}

func isQuota(a Answer) bool { return a.Period != "" }

// refundAll refunds the check of a request whose response the Counts callback has excluded.
func (a *admission) refundAll() { a.client.refund(a.check, a.answer) }

// refundQuotas refunds the quotas of a request that a later check has refused, but none that the program has refunded itself meanwhile.
// Rates and windows are not refunded, because they also protect against floods of refused requests.
func (a *admission) refundQuotas() {
	quotas := *a.check
	quotas.Cost, quotas.Costs = 0, make([]int64, a.check.size())
	for i, part := range a.check.partsOf(a.answer) {
		if isQuota(part) && a.client.refunded.last(a.check.bucketAt(i)).Before(a.checked) {
			quotas.Costs[i] = a.check.costAt(i)
		}
	}
	a.client.refund(&quotas, a.answer)
}
