package client

import (
	"context"
	"slices"
	"sync/atomic"
)

// An admission is a request whose handler may run.
type admission struct {
	client  *Client
	check   *Check
	answer  *Answer
	release func()      // has to be called when the handler has ended
	outer   *admission  // the previous check of the same gRPC call that involves a quota
	refused atomic.Bool // a later interceptor has refused the call
}

// admissionKey is the context key of a gRPC call's latest check of a quota.
type admissionKey struct{}

func admissionIn(ctx context.Context) *admission {
	a, _ := ctx.Value(admissionKey{}).(*admission)
	return a
}

// hasQuota reports whether a later check's refusal would cause a refund.
func (a *admission) hasQuota() bool {
	return isQuota(*a.answer) || slices.ContainsFunc(a.answer.Results(), isQuota)
}

func isQuota(a Answer) bool { return a.Period != "" }

// attach returns the context for the handler, in which later checks find this one.
func (a *admission) attach(ctx context.Context) context.Context {
	a.outer = admissionIn(ctx)
	return context.WithValue(ctx, admissionKey{}, a)
}

// noteRefusal makes the earlier checks of a gRPC call refund their quotas, if it then fails.
func noteRefusal(ctx context.Context) {
	for a := admissionIn(ctx); a != nil; a = a.outer {
		a.refused.Store(true)
	}
}

// responded refunds the whole check if the response does not count, or only its quotas if a later check has refused the
// request. It must be called at most once.
func (a *admission) responded(counts, refused bool) {
	switch {
	case !counts:
		a.client.refund(a.check, a.answer)
	case refused:
		a.client.refund(a.onlyQuotas(), a.answer)
	}
}

// onlyQuotas returns a copy of the check in which only quotas have a cost. Rates and windows are not refunded, because
// they also protect against floods of refused requests.
func (a *admission) onlyQuotas() *Check {
	quotas := *a.check
	quotas.Cost, quotas.Costs = 0, make([]int64, a.check.size())
	for i, part := range a.check.partsOf(a.answer) {
		if isQuota(part) {
			quotas.Costs[i] = a.check.costAt(i)
		}
	}
	return &quotas
}
