package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

// A billingBook knows which quotas are used for billing. It records resets of their keys, so that usage reports show the loss.
type billingBook interface {
	Protects() bool // the node runs with --protect-usage
	IsBilled(limit string) bool
	RecordReset(limit, by string) error
}

// A lossPolicy says what happens to a request that would lose billed usage.
type lossPolicy int

const (
	allowLoss   lossPolicy = iota // it is carried out, and reports show the loss
	refuseLoss                    // it fails with 409
	discardLoss                   // it is carried out, and the loss is accepted and audited
)

type lossPolicyKey struct{}

// confirmHeader makes even a node without --protect-usage refuse a request that would erase billed usage, so that the CLI can ask
// its user first. Only such a node echoes it. It is a header, since older nodes reject unknown query parameters.
const confirmHeader = "X-RateLimit-Confirm-Discard"

// withLossPolicy wraps a route that can lose billed usage. The route calls lossPolicyOf, and does not see the query
// parameter discard_usage. book may be nil.
func withLossPolicy(book billingBook, route http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		discards, rest, err := cutDiscardUsage(r.URL.RawQuery)
		if err != nil {
			respondError(w, err)
			return
		}
		policy := allowLoss
		switch {
		case discards:
			policy = discardLoss
		case book != nil && book.Protects():
			policy = refuseLoss
		case r.Header.Get(confirmHeader) == "true":
			policy = refuseLoss
			w.Header().Set(confirmHeader, "true")
		}
		r = r.Clone(context.WithValue(r.Context(), lossPolicyKey{}, policy))
		r.URL.RawQuery = rest
		route(w, r)
	}
}

func lossPolicyOf(r *http.Request) lossPolicy {
	policy, _ := r.Context().Value(lossPolicyKey{}).(lossPolicy)
	return policy
}

// cutDiscardUsage returns the value of discard_usage, and the query without it. It leaves a malformed query to the route.
func cutDiscardUsage(query string) (discards bool, rest string, err error) {
	const name = "discard_usage"
	params, malformed := url.ParseQuery(query)
	value := params.Get(name)
	switch {
	case malformed != nil, !params.Has(name):
		return false, query, nil
	case len(params[name]) > 1:
		return false, "", fmt.Errorf("%s: given %d times: expected it once", name, len(params[name]))
	case value != "true" && value != "false":
		return false, "", fmt.Errorf("%s: %s is not a boolean: expected true or false", name, request.Quote(value))
	}
	params.Del(name)
	return value == "true", params.Encode(), nil
}

// registryFor returns the view of the registry that follows the lossPolicy of a request.
func (h limitHandlers) registryFor(r *http.Request) *limits.Registry {
	switch lossPolicyOf(r) {
	case discardLoss:
		return h.registry.Discarding(h.audit(r).Discarded)
	case refuseLoss:
		return h.registry.Protecting()
	default:
		return h.registry
	}
}

func isBilledUsage(err error) bool {
	_, ok := errors.AsType[*limits.BilledUsageError](err)
	return ok
}

// guardResets protects billed usage from the resets in checks, and must precede applyResets. If they may erase some, it refuses
// them, or records a gap (a time span with missing usage) for the usage reports. If the keys are unused, it replaces the resets
// with peeks or unlocks, since a reset would erase any usage that a client adds in the meantime.
func (h keyHandler) guardResets(r *http.Request, checks []node.Check, total *resetTotals) (replaced bool, err error) {
	limit := r.PathValue("limit")
	resetsBilled := total.op == bucket.OpReset && h.billing != nil && h.billing.IsBilled(limit)
	if !resetsBilled || total.hasGap {
		return false, nil
	}
	isIsolated := h.limits.Isolated()
	states := h.peek(r.Context(), checks)
	if err := states[0].Err; err != nil {
		return false, err
	}
	if !isIsolated && !slices.ContainsFunc(states, mayHaveBilledUsage) {
		for i := range checks {
			checks[i].Cost = 0
			if states[i].LockedFor > 0 {
				checks[i].Cost = bucket.Unlock
			}
		}
		return true, nil
	}
	if lossPolicyOf(r) == refuseLoss {
		return false, &limits.BilledUsageError{Limit: limit, Problem: "a reset would erase it from the report: " +
			"use tokenring key grant to unblock a key, or a refund (a negative cost) to correct its usage"}
	}
	if lossPolicyOf(r) == discardLoss {
		h.audit(r).Discarded(limit)
	}
	total.hasGap = true
	total.gapError = h.billing.RecordReset(limit, h.author(r))
	return false, nil
}

// mayHaveBilledUsage is false only if the owner of a quota's bucket has confirmed that it is unused.
func mayHaveBilledUsage(a node.Answer) bool {
	isConfirmed := a.Err == nil && !a.Degraded && a.Period != 0
	return !isConfirmed || a.Used > 0
}

// endResetGap runs after the resets. It extends the time span of missing usage that guardResets has recorded up to now, since the
// resets have also erased what was counted in between.
func (h keyHandler) endResetGap(r *http.Request, total *resetTotals) {
	if total.hasGap && total.Keys > 0 {
		total.gapError = h.billing.RecordReset(r.PathValue("limit"), h.author(r))
	}
	limit := r.PathValue("limit")
	if lossPolicyOf(r) == discardLoss && total.op == bucket.OpReset && h.billing != nil && h.billing.IsBilled(limit) {
		total.Warnings = append(total.Warnings, "a reset erases only the current period: the report of the previous one lists a key until keep_usage has passed")
	}
	if total.gapError != nil {
		total.Warnings = append(total.Warnings, "usage reports list this reset as a gap, but that is not saved yet, "+
			"so a restart may hide it: "+total.gapError.Error())
	}
}
