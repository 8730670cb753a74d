package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/request"
)

// errUnreachable means that the owner of a key did not respond, so a change such as a reset may not have happened.
var errUnreachable = errors.New("the owner of this key did not respond in time: try again")

// errStillPaused means that the owner of a key has responded to an unlock, but has not ended the pause.
var errStillPaused = errors.New("the key is still paused: only a limit with max_pause can end a pause, so set that field and try again")

var errKeyParameter = errors.New("key: expected one in the query, ?key=KEY, of 1 to 1024 bytes of UTF-8")

// A keyHandler shows and changes single keys. Any node can serve it, since the limiter forwards each operation to the
// owner of the bucket.
type keyHandler struct {
	limiter request.Limiter
	limits  *limits.Registry
	envoy   Envoy // may be nil
	cluster Cluster
	peers   Connections
	lister  keyLister   // lists all keys of a limit, for ?all=true; may be nil
	feed    eventFeed   // has the recent denials of each key; may be nil
	billing billingBook // may be nil
	auditor
}

func (h keyHandler) register(mux router) {
	mux.HandleFunc("GET /v1/keys/{limit}", h.show)
	mux.HandleFunc("DELETE /v1/keys/{limit}", withLossPolicy(h.billing, func(w http.ResponseWriter, r *http.Request) { h.resetOrUnlock(w, r, bucket.Reset) }))
	mux.HandleFunc("DELETE /v1/keys/{limit}/lock", func(w http.ResponseWriter, r *http.Request) { h.resetOrUnlock(w, r, bucket.Unlock) })
	for _, kind := range []string{limits.Ban, limits.Grant} {
		mux.HandleFunc("PUT /v1/keys/{limit}/"+kind, func(w http.ResponseWriter, r *http.Request) { h.putBanOrGrant(w, r, kind) })
		mux.HandleFunc("DELETE /v1/keys/{limit}/"+kind, func(w http.ResponseWriter, r *http.Request) { h.deleteBanOrGrant(w, r, kind) })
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

// parseKeyQuery parses the query parameters key, plan and anchor_day. It returns the key, and a check in which the plan
// and the billing day are validated and set.
func parseKeyQuery(r *http.Request) (key string, c node.Check, err error) {
	params, err := url.ParseQuery(r.URL.RawQuery)
	keys := params["key"]
	if err != nil || len(keys) != 1 || !limits.ValidKey(keys[0]) {
		return "", c, errKeyParameter
	}
	var req request.Request
	for name, values := range params {
		switch {
		case len(values) > 1:
			return "", c, fmt.Errorf("parameter %s is given twice", request.Quote(name))
		case name == "plan":
			req.Plan = values[0]
		case name == "anchor_day":
			day, err := input.Int(values[0])
			if err != nil {
				return "", c, fmt.Errorf("anchor_day: %s is not a whole number: expected 1 to 31", request.Quote(values[0]))
			}
			req.AnchorDay = &day
		case name != "key":
			return "", c, fmt.Errorf("unknown parameter %s: expected key, plan or anchor_day", request.Quote(name))
		}
	}
	c, err = req.Check(admission.InProcess) // validate as for a trusted caller, since authorize has already checked the operator
	return keys[0], c, err
}

// checksOf returns a check with the given cost for each bucket that the key in a request may refer to.
func (h keyHandler) checksOf(r *http.Request, cost int64) (checks []node.Check, err error) {
	limit := r.PathValue("limit")
	key, named, err := parseKeyQuery(r)
	if err != nil {
		return nil, err
	}
	if h.envoy != nil {
		if c, ok, err := h.envoy.CheckOf(limit, key, cost); ok {
			if named.Plan != "" || named.AnchorDay != 0 {
				return nil, fmt.Errorf("plan and anchor_day: %s is a rule for Envoy, which has neither: expected only key", request.Quote(limit))
			}
			return []node.Check{c}, err
		}
	}
	if h.limits.Set().Resolve(limit, "") == nil {
		// Reject an unknown limit here: the limiter would count an operator's typo as a client's failed check, and
		// raise a warning.
		return nil, &node.UnknownLimitError{Name: limit}
	}
	others := h.aliasesInUse(r.Context(), limits.ID{Limit: limit, Key: key}, cost)
	for _, key := range append(bucketKeys(key), others...) {
		checks = append(checks, node.Check{Limit: limit, Key: key, Cost: cost, Plan: named.Plan, AnchorDay: named.AnchorDay, Recall: true})
	}
	return checks, nil
}

// decide runs checks through the limiter, and returns one response per check.
func (h keyHandler) decide(ctx context.Context, checks []node.Check) []node.Answer {
	responses := make([]node.Answer, len(checks))
	h.limiter.Check(ctx, 0, checks, responses)
	return responses
}

// peek reads the buckets of checks without consuming tokens. If a check names no plan (a named set of parameters, such
// as "pro"), but its bucket has stored one from the key's last check, peek repeats the read with that plan. It also
// stores the plan in checks, for the caller's next operation.
func (h keyHandler) peek(ctx context.Context, checks []node.Check) []node.Answer {
	responses := h.decide(ctx, peeksOf(checks))
	again := false
	for i, a := range responses {
		remembersOtherPlan := a.Customer != nil && a.Customer.Named != "" && a.Customer.Named != a.Plan
		if checks[i].Plan == "" && remembersOtherPlan {
			checks[i].Plan = a.Customer.Named
			again = true
		}
	}
	if again {
		return h.decide(ctx, peeksOf(checks))
	}
	return responses
}

// peeksOf returns copies of checks with the cost 0, which makes them peeks.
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
	h.respond(w, r, mostRestricted(h.peek(r.Context(), checks)), nil)
}

// resetOrUnlock serves a reset, which erases a key's usage, or an unlock, which ends its lockout or pause. The cost
// is bucket.Reset or bucket.Unlock, the special costs that encode these operations in a check.
func (h keyHandler) resetOrUnlock(w http.ResponseWriter, r *http.Request, cost int64) {
	if err := rejectPreconditions(r); err != nil {
		respondError(w, err)
		return
	}
	if r.URL.Query().Has("all") {
		h.resetOrUnlockAll(w, r, cost)
		return
	}
	checks, err := h.checksOf(r, cost)
	if err == nil && cost == bucket.Unlock {
		err = h.mayUnlockKey(r.Context(), checks)
	}
	if err != nil {
		respondError(w, err)
		return
	}
	total := resetTotals{op: checks[0].Op()}
	if _, err := h.guardResets(r, checks, &total); err != nil {
		respondError(w, err)
		return
	}
	a := mostRestricted(h.applyResets(r, checks, &total))
	h.endResetGap(r, &total)
	if a.Degraded {
		respondError(w, fmt.Errorf("%w, but look up the key first, since the change may have arrived late", errUnreachable))
		return
	}
	if a.Paused {
		respondError(w, errStillPaused)
		return
	}
	if total.uncleared > 0 {
		respondError(w, fmt.Errorf("%w. %s", errUnreachable, unclearedAdvice))
		return
	}
	warnings := resetWarnings(r.URL.Query().Get("key"), cost, &total, a)
	if h.limits.Isolated() {
		warnings = []string{"this node has not reached its cluster, so it has not seen the key's usage: " +
			"the change applies to that usage when the node joins"}
	}
	total.Warnings = append(total.Warnings, warnings...)
	total.noteCleared()
	h.respond(w, r, a, &total)
}

// mayUnlock returns an error unless the limit has a lockout or a max_pause, and all nodes support unlocking.
func (h keyHandler) mayUnlock(limit string) error {
	set := h.limits.Set()
	e := set.Find(limits.ID{Limit: limit})
	hasLockout := e != nil && e.Extras.Terms().Lockout != ""
	if !hasLockout && set.MaxPause(limit) == 0 {
		return fmt.Errorf("limit %q has no lockout and no max_pause, so it neither locks nor pauses keys: "+
			"to allow a denied key again, give it a grant or reset it", limit)
	}
	return h.requireUpgraded("unlocking")
}

// mayUnlockKey is mayUnlock for the buckets of one key. It accepts a paused key in any limit, since a pause outlasts the
// removal of max_pause.
func (h keyHandler) mayUnlockKey(ctx context.Context, checks []node.Check) error {
	err := h.mayUnlock(checks[0].Limit)
	if err != nil && mostRestricted(h.peek(ctx, checks)).Paused {
		return nil
	}
	return err
}

// requireUpgraded returns an error if a live member lacks the protocol version protocol.Layers, which introduced bans,
// grants and unlocks. The feature is named in the error.
func (h keyHandler) requireUpgraded(feature string) error {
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

// resetTotals sums up what the resets or unlocks of one request have changed.
type resetTotals struct {
	Keys     int   `json:"count"`              // how many keys had usage, a lockout or a pause
	Unlocked int   `json:"unlocked"`           // how many keys had a lockout or a pause; includes pauses, since older CLIs ignore Unpaused
	Unpaused int   `json:"unpaused,omitempty"` // how many of those had a pause
	Erased   int64 `json:"erased"`             // erased usage in tokens, hits or slots; only quotas report it for a key that is locked out or paused
	Billed   bool  `json:"billed,omitempty"`   // usage was erased from a quota that is used for billing (keep_usage), so its report lacks it

	Warnings []string `json:"warnings,omitempty"`

	op              bucket.Op // what was requested, even if guardResets has replaced it
	audited, failed int       // how many operations were run, and how many of those failed

	hasGap   bool  // the reset was recorded, so that usage reports show that usage is missing
	gapError error // why that record could not be saved to disk, or nil

	cleared   []string // the limits in which an unlock has also cleared reserved tokens: see clearQueues
	uncleared int      // how many keys may still have reserved tokens, since an owner did not confirm the clearing
}

// maxAudited is how many keys of one request get a line in the audit log.
const maxAudited = 1000

// applyResets runs checks that are resets or unlocks, audits them and adds them to total. It peeks at each bucket
// first, in the same batch, to learn what the operation erases. It returns the states after the operations.
func (h keyHandler) applyResets(r *http.Request, checks []node.Check, total *resetTotals) []node.Answer {
	set, limit := h.limits.Set(), checks[0].Limit
	if rule := set.Resolve(limit, ""); rule != nil && rule.HasPlans() {
		h.peek(r.Context(), checks) // sets the plan of each check to the one that its bucket has stored from the key's last check
	}
	// Ignore cancellation: an operation that was sent takes effect even if the caller disconnects, and must be audited.
	// The limiter has its own timeout.
	sent := time.Now()
	responses := h.decide(context.WithoutCancel(r.Context()), append(peeksOf(checks), checks...))
	for i, c := range checks {
		before, after := &responses[i], &responses[len(checks)+i]
		confirmed := after.Err == nil && !after.Degraded && !after.Paused
		if confirmed {
			total.add(before, after)
		} else {
			total.failed++
		}
		total.audited++
		if after.Err == nil && total.audited <= maxAudited {
			h.audit(r).Restored(total.op, limit, set.LoggedKey(limit, after.Key), before, after)
		}
		endedPause := confirmed && total.op == bucket.OpUnlock && before.Paused
		pauseEnd := sent.Add(before.LockedFor)
		if endedPause && (queuesBehindPause(set, before) || staysReserved(set, after, pauseEnd)) {
			*after = h.clearQueues(r, c, before, pauseEnd, total)
		}
	}
	if e := set.Find(limits.ID{Limit: limit}); e != nil {
		total.Billed = total.Erased > 0 && e.Extras.Terms().KeepUsage != ""
	}
	return responses[len(checks):]
}

// add counts one reset or unlock, given the states of its bucket before and after.
func (t *resetTotals) add(before, after *node.Answer) {
	erased := max(before.Used-after.Used, 0)
	// Outside quotas, a reset refills the bucket. An unlock does so only if the limit has a lockout.
	wasRefilled := before.Period == 0 && (t.op == bucket.OpReset || after.HasLockout)
	if wasRefilled && before.LockedFor == 0 && !before.Degraded {
		erased = max(before.Burst-before.Remaining, 0)
	}
	t.Erased += erased
	if before.LockedFor > 0 {
		t.Unlocked++
	}
	if before.Paused {
		t.Unpaused++
	}
	if erased > 0 || before.LockedFor > 0 {
		t.Keys++
	}
}

// mostRestricted picks which of a client's buckets to show. An error or a degraded response takes precedence, since the
// client's state is then unknown. Otherwise isMoreRestricted decides.
func mostRestricted(responses []node.Answer) *node.Answer {
	a := &responses[0]
	for i := range responses {
		if a.Err != nil || a.Degraded {
			break
		}
		if other := &responses[i]; other.Degraded || isMoreRestricted(other, a) {
			a = other
		}
	}
	return a
}

// respond sends the state of a key. total has what a reset or an unlock has changed, and is nil for a peek.
func (h keyHandler) respond(w http.ResponseWriter, r *http.Request, a *node.Answer, total *resetTotals) {
	if a.Err != nil {
		respondError(w, a.Err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	// An error means that the connection is broken, so it cannot be reported to the client.
	_, _ = w.Write(append(keyState(h.limits.Set(), a, r.URL.Query().Get("plan"), total), '\n'))
}

// A keyLister is a UsageLister that can also list the keys of any limit: see usage.Lister.Keys.
type keyLister interface {
	Keys(ctx context.Context, limit string, only bucket.Selection, visit func(keys []string) error) error
}

// resetBatchSize is how many keys are reset per call to the limiter: few enough to finish within its timeout.
const resetBatchSize = 128

// resetOrUnlockAll serves ?all=true, which resets or unlocks every key of a limit. It responds with an error if it may
// have missed a key.
func (h keyHandler) resetOrUnlockAll(w http.ResponseWriter, r *http.Request, cost int64) {
	limit := r.PathValue("limit")
	only := bucket.AllKeys
	err := h.requireUpgraded("all=true")
	switch {
	case r.URL.RawQuery != "all=true":
		err = errors.New("all: expected ?all=true without any other parameter, or ?key=KEY")
	case h.limits.Set().Resolve(limit, "") == nil:
		err = &node.UnknownLimitError{Name: limit}
	case h.lister == nil:
		err = errors.New("all: this node cannot list keys: expected ?key=KEY")
	case cost == bucket.Unlock:
		only = bucket.LockedKeys
		err = h.mayUnlock(limit)
	}
	if err != nil {
		respondError(w, err)
		return
	}
	total := resetTotals{op: bucket.OpOf(cost, false, bucket.LeaseID{})}
	// Keys without billed usage are unlocked instead of reset. That is done last, so that a refused request changes nothing.
	var unlocks []node.Check
	err = h.lister.Keys(r.Context(), limit, only, func(keys []string) error {
		// Remove duplicates, which would count twice. After an edit of colocate_with, a key is listed for its old and new bucket.
		slices.Sort(keys)
		for some := range slices.Chunk(slices.Compact(keys), resetBatchSize) {
			checks := make([]node.Check, len(some))
			for i, key := range some {
				checks[i] = node.Check{Limit: limit, Key: key, Cost: cost, Recall: true}
			}
			switch replaced, err := h.guardResets(r, checks, &total); {
			case err != nil:
				return err
			case replaced:
				unlocks = append(unlocks, slices.DeleteFunc(checks, func(c node.Check) bool { return c.Cost != bucket.Unlock })...)
			default:
				h.applyResets(r, checks, &total)
			}
		}
		return r.Context().Err()
	})
	if isBilledUsage(err) {
		respondError(w, err)
		return
	}
	for checks := range slices.Chunk(unlocks, resetBatchSize) {
		h.applyResets(r, checks, &total)
	}
	h.endResetGap(r, &total)
	failed := func(m members.Member) bool { return !m.Self && (m.State == members.Dead || !h.peers.Connected(m.Boot)) }
	if errors.Is(err, usage.ErrLost) && !slices.ContainsFunc(h.cluster.View(), failed) {
		err = nil // the unlisted keys were lost in a node failure, and no node is down that could return with them
	}
	if err == nil && total.failed > 0 {
		err = fmt.Errorf("the owners of %d keys did not respond", total.failed)
	}
	if total.uncleared > 0 {
		err = fmt.Errorf("the owners of %d keys did not respond. %s", total.failed+total.uncleared, unclearedAdvice)
	}
	total.noteCleared()
	h.audit(r).RestoredAll(total.op, limit, total.Keys, total.Erased, err == nil)
	if err != nil {
		respond(w, http.StatusServiceUnavailable, errorBody("unavailable",
			fmt.Sprintf("not all keys were reached, so try again: %v. So far, %d keys have changed, and %d tokens of usage were erased", err, total.Keys, total.Erased)))
		return
	}
	respond(w, http.StatusOK, struct {
		Limit string `json:"limit"`
		resetTotals
	}{limit, total})
}

// resetWarnings explains why a reset or an unlock may not have helped. The cost is bucket.Reset or bucket.Unlock, and a
// is the state of the key afterwards.
func resetWarnings(key string, cost int64, total *resetTotals, a *node.Answer) (all []string) {
	isUnlock := cost == bucket.Unlock
	state, lock := "locked", "lockout"
	switch {
	case a.CanPause && a.HasLockout:
		state, lock = "locked or paused", "lockout or pause"
	case a.CanPause:
		state, lock = "paused", "pause"
	}
	switch _, err := netip.ParsePrefix(key); {
	case total.Keys > 0:
	case isUnlock && hasUsage(a):
		all = append(all, "the key was not "+state+", so nothing has changed")
	case err == nil || strings.ContainsAny(key, "*?%"):
		all = append(all, "the key had no usage and no "+lock+", so nothing has changed: patterns and networks are not expanded here. For every key, "+
			"use --all or all=true")
	default:
		all = append(all, "the key had no usage and no "+lock+", so nothing has changed: check its spelling and its limit")
	}
	quotaExhausted := a.Kind == node.Quota && !a.Unlimited && a.Burst > 0 && a.Remaining == 0
	switch {
	case !isUnlock, !quotaExhausted:
	case a.HasLockout:
		all = append(all, "its quota is used up, so its next check locks it again: give the key a grant to raise its quota")
	default:
		all = append(all, "its quota is used up, so its checks are still denied: give the key a grant to raise its quota")
	}
	return all
}

// One client may be counted in several buckets. For example, an IP address has several spellings, and an IPv6 address
// is also counted by its /64 network. The following functions find all buckets of the client that an operator names.

// clientKeys returns the keys under which the client in id may be counted, the most likely first. The list may have
// duplicates.
func clientKeys(set *limits.Set, id limits.ID) []string {
	keys := append(bucketKeys(id.Key), set.LayerKeys(id)...)
	if addr, err := netip.ParseAddr(id.Key); err == nil {
		mapped := netip.AddrFrom16(addr.As16()) // ::ffff:a.b.c.d, the form in which a dual-stack socket reports an IPv4 address
		keys = append(keys, addr.Unmap().String(), mapped.String())
	}
	return keys
}

// clientPeeks returns one peek for each distinct bucket of the keys from clientKeys.
func (h keyHandler) clientPeeks(id limits.ID) (checks []node.Check) {
	set := h.limits.Set()
	rule := set.Resolve(id.Limit, "")
	for _, key := range clientKeys(set, id) {
		if rule != nil {
			key = rule.Key(key)
		}
		if !slices.ContainsFunc(checks, func(c node.Check) bool { return c.Key == key }) {
			checks = append(checks, node.Check{Limit: id.Limit, Key: key, Recall: true})
		}
	}
	return checks
}

// aliasesInUse returns the other keys of a client that have usage, a lockout or a pause, so that a peek, a reset or an
// unlock covers them too. The candidates are clientKeys without bucketKeys. The cost identifies the operation: 0,
// bucket.Reset or bucket.Unlock.
func (h keyHandler) aliasesInUse(ctx context.Context, id limits.ID, cost int64) (keys []string) {
	rule := h.limits.Set().Resolve(id.Limit, "")
	if rule == nil {
		return nil
	}
	if cost == bucket.Reset && rule.Limit.Billing().Keep > 0 {
		// In a quota used for billing, each spelling of a key has its own usage, so reset only the named one.
		return nil
	}
	others := slices.DeleteFunc(h.clientPeeks(id), func(c node.Check) bool {
		return slices.ContainsFunc(bucketKeys(id.Key), func(key string) bool { return rule.Key(key) == c.Key })
	})
	if len(others) == 0 {
		return nil
	}
	for _, a := range h.peek(ctx, others) {
		mayStayLocked := a.Degraded && cost != 0 // include it, so that the change fails instead of reporting success
		if a.Err == nil && (hasUsage(&a) || mayStayLocked) {
			keys = append(keys, a.Key)
		}
	}
	return keys
}

// recordedKeys returns the keys under which a client's events or usage may have been recorded. It includes both the
// plain key and its hash, since the limit's setting "secret", which hashes its keys, may have changed. With an empty or
// unknown limit, it considers all limits.
func recordedKeys(set *limits.Set, limit, key string) []string {
	all := clientKeys(set, limits.ID{Limit: limit, Key: key})
	if rule := set.Resolve(limit, ""); rule != nil {
		key = limits.CanonicalValue(rule.Identify, key)
		return append(all, key, bucket.Digest(key))
	}
	all = append(all, limits.CanonicalValue("Authorization", key))
	for name := range set.Names() {
		all = append(all, set.LayerKeys(limits.ID{Limit: name, Key: key})...)
	}
	slices.Sort(all)
	all = slices.Compact(all)
	for _, key := range all {
		all = append(all, bucket.Digest(key))
	}
	return all
}

// isMoreRestricted reports whether bucket a restricts its client more than b. It compares the remaining lockout or
// pause first, then the remaining tokens, then the usage.
func isMoreRestricted(a, b *node.Answer) bool {
	return cmp.Or(cmp.Compare(a.LockedFor, b.LockedFor), cmp.Compare(b.Remaining, a.Remaining), cmp.Compare(a.Used, b.Used)) > 0
}

// keyState returns the JSON response to a peek, a reset or an unlock: that of a check, plus the fields that only
// operators get. The plan is the one named in the request. total has what a reset or an unlock has changed, and is nil
// for a peek.
func keyState(set *limits.Set, a *node.Answer, plan string, total *resetTotals) []byte {
	b := request.AppendAnswer(nil, a, request.NewFigures(a))
	b = b[:len(b)-1] // drop the closing brace, to append more fields
	if override := set.Override(a.Limit, a.Key); override != "" {
		b = request.AppendString(append(b, `,"override":`...), override)
	}
	appendDuration := func(name string, d time.Duration) {
		if d > 0 && !a.Degraded && !a.Unlimited {
			b = fmt.Appendf(b, ",%q:%d", name, request.InUnits(d, time.Millisecond))
		}
	}
	if a.Kind == node.Window {
		appendDuration("window_ms", a.FillTime)
	}
	if !a.Paused { // the response to a check already has paused_for_ms
		appendDuration("locked_for_ms", a.LockedFor)
	}
	appendDuration("reserved_for_ms", reservedFor(set, a))
	details := keyDetailsOf(set, a)
	if total == nil {
		details.Rule = ruleOf(set, a, plan)
		details.Verdict = verdictOf(set, a)
		details.KindName = kindNames[a.Kind]
		details.ResetsAt = resetTime(a)
	}
	more, _ := json.Marshal(struct { // cannot fail for these types
		keyDetails
		*resetTotals
	}{details, total})
	if len(more) > len("{}") {
		b = append(b, ',')
	}
	return append(b, more[1:]...)
}

// keyDetails has the fields of a key's state that the response to a check lacks.
type keyDetails struct {
	Ban       *Layer `json:"ban,omitempty"`
	Grant     *Layer `json:"grant,omitempty"`
	AnchorDay int    `json:"anchor_day,omitempty"` // the day of the month on which the key's quota period begins, as last sent by its callers
	// PlanUnknown is set if the limit has plans (named sets of parameters, such as "pro"), but nothing shows which of
	// them this key's checks use.
	PlanUnknown bool `json:"plan_unknown,omitempty"`

	// The remaining fields are set only for a peek, not for a reset or an unlock.
	Rule     *appliedRule `json:"rule,omitempty"`
	Verdict  *verdict     `json:"verdict,omitempty"`
	KindName string       `json:"kind,omitempty"`
	ResetsAt time.Time    `json:"resets_at,omitzero"`
}

var kindNames = map[node.Kind]string{node.Rate: "rate", node.Quota: "quota", node.Concurrent: "concurrent", node.Window: "window"}

// An appliedRule says which parameters apply to a key, and where they come from.
type appliedRule struct {
	Parameters   string    `json:"parameters"`
	Shadow       bool      `json:"shadow,omitempty"`
	Lockout      string    `json:"lockout,omitempty"`
	MaxPause     string    `json:"max_pause,omitempty"`
	ColocateWith string    `json:"colocate_with,omitempty"`
	Limit        Terms     `json:"limit"`
	Override     *Override `json:"override,omitempty"`
	// PlanFrom says what selected the key's plan (its named set of parameters): "override", the operator's "request",
	// or "last_check" if the bucket of a quota has stored it from the key's last check.
	PlanFrom string `json:"plan_from,omitempty"`
}

// ruleOf describes the limit and the override that produced the response a. The argument named is the plan in the
// operator's request.
func ruleOf(set *limits.Set, a *node.Answer, named string) *appliedRule {
	limit, override := set.Find(limits.ID{Limit: a.Limit}), set.OverrideOf(a.Limit, a.Key)
	if limit == nil { // the limit is an Envoy rule, which the set does not contain
		return nil
	}
	r := &appliedRule{
		Parameters:   set.Parameters(a.Limit, a.Key, cmp.Or(a.Plan, named)),
		Shadow:       limit.Shadow,
		Lockout:      limit.Extras.Terms().Lockout,
		MaxPause:     limit.Extras.Terms().MaxPause,
		ColocateWith: set.ColocateWith(a.Limit),
		Limit:        termsOf(limit),
	}
	if override != nil {
		r.Override = &Override{Key: override.Key, Terms: termsOf(override)}
	}
	switch {
	case a.Plan == "":
	case override != nil && r.Override.Plan == a.Plan:
		r.PlanFrom = "override"
	case named != "":
		r.PlanFrom = "request"
	default:
		r.PlanFrom = "last_check"
	}
	return r
}

// keyDetailsOf returns the ban, the grant of extra quota and the billing day of the key in a response, and whether its
// plan is unknown.
func keyDetailsOf(set *limits.Set, a *node.Answer) (c keyDetails) {
	rule := set.Resolve(a.Limit, a.Key)
	if rule == nil {
		return c
	}
	if e := rule.Layer(limits.Ban); e != nil {
		c.Ban = new(layerOf(e))
	}
	if e := rule.Layer(limits.Grant); e != nil {
		c.Grant = new(layerOf(e))
	}
	if a.Customer != nil {
		c.AnchorDay = a.Customer.AnchorDay
	}
	bucketHasNoPlan := a.Customer == nil && a.Plan == "" && !a.Degraded
	c.PlanUnknown = rule.HasPlans() && bucketHasNoPlan && set.Override(a.Limit, a.Key) == ""
	return c
}

// reservedFor returns how far into the future a rate limit with max_wait has already promised its tokens. Such
// reservations take the bucket below zero tokens, so this is the part of ResetAfter that exceeds the time to fill an
// empty bucket.
func reservedFor(set *limits.Set, a *node.Answer) time.Duration {
	rule := set.Resolve(a.Limit, a.Key)
	if rule == nil || a.ResetAfter <= a.LockedFor { // during a long lockout, ResetAfter is the lockout's end and not the refill time
		return 0
	}
	if chosen, _ := rule.Choose(a.Plan, 0); chosen.Limit.Options().MaxWait == 0 {
		return 0
	}
	reserved := a.ResetAfter - a.FillTime
	if a.Paused && reserved <= a.LockedFor { // the pause itself delays the refill that long
		return 0
	}
	return reserved
}
