package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/internal/protocol"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/request"
)

// errUnreachable is the answer to a reset if the bucket may not have been filled.
var errUnreachable = errors.New("the owner of this key did not respond in time: try again")

var errKeyParameter = errors.New("key: expected one in the query, ?key=KEY, of 1 to 1024 bytes of UTF-8")

// A keyHandler shows and changes single keys. Any node can, since it asks the owner of the bucket.
type keyHandler struct {
	limiter request.Limiter
	limits  *limits.Registry
	envoy   Envoy // may be nil
	cluster Cluster
	peers   Connections
	lister  keyLister // may be nil
	feed    eventFeed // may be nil
	auditor
}

func (h keyHandler) register(mux router) {
	mux.HandleFunc("GET /v1/keys/{limit}", h.show)
	mux.HandleFunc("DELETE /v1/keys/{limit}", func(w http.ResponseWriter, r *http.Request) { h.restore(w, r, bucket.Reset) })
	mux.HandleFunc("DELETE /v1/keys/{limit}/lock", func(w http.ResponseWriter, r *http.Request) { h.restore(w, r, bucket.Unlock) })
	for _, kind := range []string{limits.Ban, limits.Grant} {
		mux.HandleFunc("PUT /v1/keys/{limit}/"+kind, func(w http.ResponseWriter, r *http.Request) { h.putLayer(w, r, kind) })
		mux.HandleFunc("DELETE /v1/keys/{limit}/"+kind, func(w http.ResponseWriter, r *http.Request) { h.deleteLayer(w, r, kind) })
	}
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
	others := h.otherSpellings(r.Context(), limits.ID{Limit: limit, Key: key}, cost)
	for _, key := range append(bucketKeys(key), others...) {
		checks = append(checks, node.Check{Limit: limit, Key: key, Cost: cost, Plan: customer.Plan, AnchorDay: customer.AnchorDay, Recall: true})
	}
	return checks, nil
}

func (h keyHandler) decide(ctx context.Context, checks []node.Check) []node.Answer {
	answers := make([]node.Answer, len(checks))
	h.limiter.Check(ctx, 0, checks, answers)
	return answers
}

// peek returns the answers to checks as peeks. One without a plan gets the plan that the last check of its key has named, and keeps it.
func (h keyHandler) peek(ctx context.Context, checks []node.Check) []node.Answer {
	answers := h.decide(ctx, peeksOf(checks))
	again := false
	for i, a := range answers {
		if a.Customer != nil && checks[i].Plan == "" && a.Customer.Named != "" && a.Customer.Named != a.Plan {
			checks[i].Plan, again = a.Customer.Named, true
		}
	}
	if again {
		return h.decide(ctx, peeksOf(checks))
	}
	return answers
}

func peeksOf(checks []node.Check) []node.Check {
	peeks := slices.Clone(checks)
	for i := range peeks {
		peeks[i].Cost = 0
	}
	return peeks
}

func (h keyHandler) show(w http.ResponseWriter, r *http.Request) {
	checks, err := h.checksOf(r, 0)
	if err != nil {
		respondError(w, err)
		return
	}
	h.respond(w, r, tightest(h.peek(r.Context(), checks)), nil)
}

// restore serves a reset or an unlock, which the cost selects.
func (h keyHandler) restore(w http.ResponseWriter, r *http.Request, cost int64) {
	if err := unconditional(r); err != nil {
		respondError(w, err)
		return
	}
	if r.URL.Query().Has("all") {
		h.restoreAll(w, r, cost)
		return
	}
	checks, err := h.checksOf(r, cost)
	if err == nil && cost == bucket.Unlock {
		err = h.mayUnlock(r.PathValue("limit"))
	}
	if err != nil {
		respondError(w, err)
		return
	}
	var total restored
	if a := tightest(h.apply(r, checks, &total)); a.Degraded {
		respondError(w, fmt.Errorf("%w, unless the key shows that the change has arrived late", errUnreachable))
	} else {
		total.Warnings = restoreWarnings(r.URL.Query().Get("key"), cost, &total, a)
		if h.limits.Isolated() {
			total.Warnings = []string{"this node has not reached its cluster, so it has not seen the key's usage: the change applies to that when it joins"}
		}
		h.respond(w, r, a, &total)
	}
}

// mayUnlock returns an error unless a limit has locks, and all nodes can end them.
func (h keyHandler) mayUnlock(limit string) error {
	if e := h.limits.Set().Find(limits.ID{Limit: limit}); e == nil || e.Extras.Terms().Lockout == "" {
		return fmt.Errorf("limit %q has no lockout, so none of its keys is locked: to let a key go on, give it a grant or reset it", limit)
	}
	return h.understood("unlocking")
}

// understood returns an error if some members are too old for a feature of keys.
func (h keyHandler) understood(feature string) error {
	var older []string
	for _, m := range h.cluster.View() {
		if m.State != members.Dead && !m.Self && m.Protocol < protocol.Layers {
			older = append(older, m.ID)
		}
	}
	if older != nil {
		return fmt.Errorf("%s cannot be used before all nodes understand it: upgrade %s first", feature, strings.Join(older, ", "))
	}
	return nil
}

// restored sums up what resets or unlocks have done.
type restored struct {
	Keys     int   `json:"count"`            // that had usage or a lock
	Unlocked int   `json:"unlocked"`         // how many of them had a lock
	Erased   int64 `json:"erased"`           // tokens, hits or slots; those of a locked rate or window are not known
	Billed   bool  `json:"billed,omitempty"` // the erased usage is gone from the report of a quota with keep_usage

	Warnings []string `json:"warnings,omitempty"`

	audited, failed int
}

// mostAudited is how many keys of one request get a line in the audit log.
const mostAudited = 1000

// apply is decide for resets or unlocks. It peeks at the buckets in the same call, for the audit log and the total.
func (h keyHandler) apply(r *http.Request, checks []node.Check, total *restored) []node.Answer {
	set, limit := h.limits.Set(), checks[0].Limit
	if rule := set.Resolve(limit, ""); rule != nil && rule.HasPlans() {
		h.peek(r.Context(), checks) // for the plans
	}
	// An operation that was sent takes effect without its caller, and must be audited. The limiter has its own timeout.
	answers := h.decide(context.WithoutCancel(r.Context()), append(peeksOf(checks), checks...))
	for i, c := range checks {
		before, after := &answers[i], &answers[len(checks)+i]
		if after.Err != nil || after.Degraded {
			total.failed++
		} else {
			total.add(before, after)
		}
		total.audited++
		if after.Err == nil && total.audited <= mostAudited {
			h.audit(r).Restored(c.Op(), limit, set.LoggedKey(limit, after.Key), before, after)
		}
	}
	if e := set.Find(limits.ID{Limit: limit}); e != nil {
		total.Billed = total.Erased > 0 && e.Extras.Terms().KeepUsage != ""
	}
	return answers[len(checks):]
}

func (t *restored) add(before, after *node.Answer) {
	erased := max(before.Used-after.Used, 0)
	if before.Period == 0 && before.LockedFor == 0 && !before.Degraded {
		erased = max(before.Burst-before.Remaining, 0)
	}
	t.Erased += erased
	if before.LockedFor > 0 {
		t.Unlocked++
	}
	if erased > 0 || before.LockedFor > 0 {
		t.Keys++
	}
}

// tightest returns the most interesting answer for the buckets of one client.
func tightest(answers []node.Answer) *node.Answer {
	a := &answers[0]
	for i := range answers {
		if other := &answers[i]; a.Err == nil && !a.Degraded && (isTighter(other, a) || other.Degraded) {
			a = other
		}
	}
	return a
}

// respond sends the state of a key. The total may be nil.
func (h keyHandler) respond(w http.ResponseWriter, r *http.Request, a *node.Answer, total *restored) {
	if a.Err != nil {
		respondError(w, a.Err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	// An error means that the connection is broken, so it cannot be reported to the client.
	_, _ = w.Write(append(keyState(h.limits.Set(), a, r.URL.Query().Get("plan"), total), '\n'))
}
