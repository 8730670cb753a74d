package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/request"
)

// errUnreachable is the answer to a reset if the bucket may not have been filled.
var errUnreachable = errors.New("the node that decides for this key could not be asked: try again")

var errKeyParameter = errors.New("key: want one in the query, ?key=KEY, of 1 to 1024 bytes of UTF-8")

// A keyHandler shows and fills single buckets. Any node can, since it asks the holder of the bucket.
type keyHandler struct {
	limiter request.Limiter
	limits  *limits.Registry
	envoy   Envoy // may be nil
	auditor
}

func (h keyHandler) register(mux router) {
	mux.HandleFunc("GET /v1/keys/{limit}", func(w http.ResponseWriter, r *http.Request) { h.check(w, r, 0) })
	mux.HandleFunc("DELETE /v1/keys/{limit}", func(w http.ResponseWriter, r *http.Request) { h.check(w, r, bucket.Reset) })
}

// bucketKeys returns the keys of the buckets that an operator may mean by one key. A client with an IPv6
// address has the bucket of its /64 network, but a trusted caller may have used the address itself as a key.
func bucketKeys(key string) []string {
	if addr, err := netip.ParseAddr(key); err == nil && addr.Unmap().Is6() {
		return []string{identity.Network(addr).String(), key}
	}
	return []string{key}
}

// customerOf reads the query of a request. It returns the key, and a check that has the plan and the billing day.
func customerOf(r *http.Request) (key string, c node.Check, err error) {
	params, err := url.ParseQuery(r.URL.RawQuery)
	keys := params["key"]
	if err != nil || len(keys) != 1 || !limits.ValidKey(keys[0]) {
		return "", c, errKeyParameter
	}
	var asked request.Request
	for name, values := range params {
		switch {
		case len(values) > 1:
			return "", c, fmt.Errorf("parameter %s is given twice", request.Quote(name))
		case name == "plan":
			asked.Plan = values[0]
		case name == "anchor_day":
			day, err := input.Int(values[0])
			if err != nil {
				return "", c, fmt.Errorf("anchor_day: %s is not a whole number: expected 1 to 31", request.Quote(values[0]))
			}
			asked.AnchorDay = &day
		case name != "key":
			return "", c, fmt.Errorf("unknown parameter %s: expected key, plan or anchor_day", request.Quote(name))
		}
	}
	c, err = asked.Check(admission.InProcess) // the admin port has admitted the operator
	return keys[0], c, err
}

// checksOf returns a check for each bucket that an operator may mean.
func (h keyHandler) checksOf(r *http.Request, cost int64) (checks []node.Check, err error) {
	limit := r.PathValue("limit")
	key, customer, err := customerOf(r)
	if err != nil {
		return nil, err
	}
	if h.envoy != nil {
		if c, ok, err := h.envoy.CheckOf(limit, key, cost); ok {
			if customer.Plan != "" || customer.AnchorDay != 0 {
				return nil, fmt.Errorf("plan and anchor_day: %s is a rule for Envoy, which has neither: expected only key", request.Quote(limit))
			}
			return []node.Check{c}, err
		}
	}
	if h.limits.Set().Resolve(limit, "") == nil {
		// The limiter would count an operator's typo as a failed check, and raise a warning.
		return nil, &node.UnknownLimitError{Name: limit}
	}
	for _, key := range bucketKeys(key) {
		checks = append(checks, node.Check{Limit: limit, Key: key, Cost: cost, Plan: customer.Plan, AnchorDay: customer.AnchorDay})
	}
	return checks, nil
}

func (h keyHandler) decide(ctx context.Context, checks []node.Check) []node.Answer {
	answers := make([]node.Answer, len(checks))
	h.limiter.Check(ctx, 0, checks, answers)
	return answers
}

// reset is decide for resets. It peeks at the buckets in the same call, so that the audit log has their usage.
func (h keyHandler) reset(r *http.Request, resets []node.Check) []node.Answer {
	checks := slices.Concat(resets, resets)
	for i := range resets {
		checks[i].Cost = 0
	}
	// A reset that was sent takes effect without its caller, and must be audited. The limiter has its own timeout.
	answers := h.decide(context.WithoutCancel(r.Context()), checks)
	before, after := answers[:len(resets)], answers[len(resets):]
	for i := range after {
		if after[i].Err == nil {
			limit := resets[i].Limit
			h.audit(r).Reset(limit, h.limits.Set().LoggedKey(limit, after[i].Key), &before[i], &after[i])
		}
	}
	return after
}

func (h keyHandler) check(w http.ResponseWriter, r *http.Request, cost int64) {
	checks, err := h.checksOf(r, cost)
	if err != nil {
		respondError(w, err)
		return
	}
	var answers []node.Answer
	if cost == bucket.Reset {
		answers = h.reset(r, checks)
	} else {
		answers = h.decide(r.Context(), checks)
	}
	a := &answers[0]
	if other := &answers[len(answers)-1]; a.Err == nil && (isTighter(other, a) || other.Degraded) {
		a = other
	}
	switch {
	case a.Err != nil:
		respondError(w, a.Err)
		return
	case a.Degraded && cost != 0:
		respondError(w, errUnreachable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	// An error means that the connection is broken, so it cannot be reported to the client.
	_, _ = w.Write(append(keyState(h.limits.Set(), a), '\n'))
}
