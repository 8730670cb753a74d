package client

import (
	"context"
	"slices"
	"sync/atomic"
)

// An admission is an incoming request that a middleware or interceptor has checked and lets through to its handler.
type admission struct {
	client  *Client
	check   *Check
	answer  *Answer
	release func()      // has to be called when the handler has ended
	outer   *admission  // the nearest earlier interceptor's admission of this gRPC call that involves a quota, or nil
	refused atomic.Bool // a later interceptor has refused the call
}

// admissionKey is the context key under which attach stores an admission, so that later interceptors of the call can find it.
type admissionKey struct{}

func admissionIn(ctx context.Context) *admission {
	a, _ := ctx.Value(admissionKey{}).(*admission)
	return a
}

// hasQuota reports whether any limit of the check is a quota. Quotas are refunded if a later check refuses the request.
func (a *admission) hasQuota() bool {
	return isQuota(*a.answer) || slices.ContainsFunc(a.answer.Results(), isQuota)
}

func isQuota(a Answer) bool { return a.Period != "" }

// attach returns the context for the handler, in which later checks find this one.
func (a *admission) attach(ctx context.Context) context.Context {
	a.outer = admissionIn(ctx)
	return context.WithValue(ctx, admissionKey{}, a)
}

// noteRefusal tells the earlier interceptors of a gRPC call that a later one has refused it. If the call then fails, they
// refund what their own checks took from quotas.
func noteRefusal(ctx context.Context) {
	for a := admissionIn(ctx); a != nil; a = a.outer {
		a.refused.Store(true)
	}
}

// responded makes the refund that is due once the response status is known. If counts is false (the Counts callback has
// excluded that status), it refunds the whole check. Otherwise, if a later check has refused the request, it refunds only
// the quotas. It must be called at most once.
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
