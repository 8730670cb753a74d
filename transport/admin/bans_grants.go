package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

// A ban denies all checks of a key, and a grant raises its quota. Package limits has the common name "layer" for the
// two.

// A banOrGrantRequest is a parsed PUT request that bans a key or grants it extra quota.
type banOrGrantRequest struct {
	id     limits.ID
	amount int64
	until  time.Time // zero if the request names no expiry
}

// readBanOrGrant reads the fields of a PUT, each from the query or from a JSON object in the body.
func readBanOrGrant(w http.ResponseWriter, r *http.Request, kind string, now time.Time) (req banOrGrantRequest, err error) {
	fields, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil || len(fields["key"]) != 1 || !limits.ValidKey(fields.Get("key")) {
		return req, errKeyParameter
	}
	body, err := readBody(w, r)
	if err == nil {
		err = addBodyFields(fields, body)
	}
	if err != nil {
		return req, err
	}
	known := []string{"key", "for", "expires"}
	if kind == limits.Grant {
		known = append(known, "amount")
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains(known, name) {
			return req, fmt.Errorf("%s is not a field of a %s: expected %s", request.Quote(name), kind, strings.Join(known[1:], ", "))
		} else if len(fields[name]) > 1 {
			return req, fmt.Errorf("%s is given twice: expected it once", name)
		}
	}
	req.id = limits.ID{Limit: r.PathValue("limit"), Key: fields.Get("key")}
	if kind == limits.Grant {
		req.amount, err = limits.ParseNumber(fields.Get("amount"))
		if err != nil {
			return req, fmt.Errorf("amount: %s is not a number of tokens: expected one such as 5000", request.Quote(fields.Get("amount")))
		}
	}
	req.until, err = endOf(fields, now)
	return req, err
}

// addBodyFields adds the fields of the JSON object in body to fields, as text. It skips nulls. The body may be empty.
func addBodyFields(fields url.Values, body []byte) error {
	body = bytes.TrimSpace(bytes.TrimPrefix(body, []byte("\ufeff")))
	if len(body) == 0 {
		return nil
	}
	if body[0] != '{' || !json.Valid(body) {
		return errors.New(`the body is not a JSON object: expected one such as {"for":"7d"}, or none`)
	}
	d := json.NewDecoder(bytes.NewReader(body))
	// No call of the decoder fails, since the JSON is valid.
	_, _ = d.Token() // the opening brace
	for d.More() {
		token, _ := d.Token()
		name, _ := token.(string)
		var raw json.RawMessage
		_ = d.Decode(&raw)
		if text := string(raw); text != "null" {
			_ = json.Unmarshal(raw, &text) // unquotes a string; for any other value this fails, and text keeps the raw JSON
			fields.Add(name, text)
		}
	}
	return nil
}

// endOf returns the expiry given by the field "for" (a duration) or "expires" (a time). It is zero if there is neither.
func endOf(fields url.Values, now time.Time) (time.Time, error) {
	switch {
	case fields.Has("for") && fields.Has("expires"):
		return time.Time{}, errors.New("for and expires exclude each other: expected one of the two")
	case fields.Has("expires"):
		at, err := limits.ParseExpires(fields.Get("expires"))
		if err != nil {
			return at, fmt.Errorf("expires: %w", err)
		}
		return at, nil
	case !fields.Has("for"):
		return time.Time{}, nil
	}
	d, err := limits.ParseLifetime(fields.Get("for"))
	if err != nil {
		return time.Time{}, fmt.Errorf("for: %w", err)
	}
	// Rounded up to a second, so that many bans and grants share an expiry, which saves memory.
	return now.Add(d).Add(time.Second - 1).Truncate(time.Second), nil
}

// editor returns a view of the registry of limits through which a request edits a ban or a grant of extra quota. An
// edit through it is audited, and calls changed for each of its changes.
func (h keyHandler) editor(r *http.Request, changed func(limits.Change)) *limits.Registry {
	return h.limits.Observed(func(all []limits.Change) {
		h.audit(r).Edited(all)
		for _, c := range all {
			changed(c)
		}
	}).If(unlessAbandoned(r, func(*limits.Set) error { return rejectPreconditions(r) }))
}

// putBanOrGrant bans a key or grants it extra quota: kind is limits.Ban or limits.Grant. By default, a grant lasts
// until the key's current quota period ends.
func (h keyHandler) putBanOrGrant(w http.ResponseWriter, r *http.Request, kind string) {
	req, err := readBanOrGrant(w, r, kind, h.limits.Now())
	if err == nil {
		err = h.refuseEnvoyRule(kind, req.id)
	}
	if err == nil && kind == limits.Grant && req.until.IsZero() {
		req.until, err = h.periodEnd(r.Context(), req.id)
	}
	var e limits.Entry
	var dropped []string
	if err == nil {
		editor := h.editor(r, func(c limits.Change) { dropped = append(dropped, c.Dropped()...) })
		e, err = editor.PutLayer(h.author(r), kind, req.id, req.amount, req.until)
	}
	if !finishEdit(w, h.limits, err) {
		return
	}
	kept := !e.Expiry().Equal(req.until)
	warnings := append(h.limits.Set().LayerWarnings(kind, req.id), isolationWarnings(h.limits)...)
	switch {
	case kind == limits.Grant:
		warnings = append(warnings, grantWarnings(h.refreshUsageReport(r.Context(), req.id))...)
	case kept:
		warnings = append(warnings, "the key has a longer ban, which stays: to shorten it, unban the key first")
	case h.isUnknown(r.Context(), req.id):
		warnings = append(warnings, "the key has no usage, no lockout and no override: if it should have, check its spelling and its limit")
	}
	respond(w, http.StatusOK, struct {
		Limit string `json:"limit"`
		Layer
		Kept     bool     `json:"kept,omitempty"` // an existing ban lasts longer, and was left in place
		Dropped  []string `json:"dropped,omitempty"`
		Warnings []string `json:"warnings,omitempty"`
	}{e.Limit, layerOf(&e), kept, slices.Compact(dropped), warnings})
}

// refuseEnvoyRule returns an error if id names an Envoy rule. Such a rule comes from the Envoy configuration, which
// nodes cannot edit.
func (h keyHandler) refuseEnvoyRule(kind string, id limits.ID) error {
	if h.envoy == nil {
		return nil
	}
	if _, isRule, _ := h.envoy.CheckOf(id.Limit, id.Key, 0); !isRule {
		return nil
	}
	instead := "requests_per_unit: 0"
	if kind == limits.Grant {
		instead = "a higher requests_per_unit"
	}
	return fmt.Errorf("%s is a rule for Envoy, whose keys can have no %s: beside that rule in --envoy-config or xDS, add a descriptor "+
		"with the key's value and %s", request.Quote(id.Limit), kind, instead)
}

// grantWarnings explains why a key is still denied after an operator has granted it extra quota. The argument is the
// key's state with the grant.
func grantWarnings(a *node.Answer) (all []string) {
	if a.Err != nil || a.Degraded || a.Unlimited || a.BannedFor != 0 {
		return nil
	}
	if a.Burst > 0 && a.Used >= a.Burst {
		all = append(all, fmt.Sprintf("the key is still exhausted: it has used %d, and its quota with the grant is %d", a.Used, a.Burst))
	}
	switch {
	case a.Paused:
		all = append(all, "the key is still paused: a grant does not end a pause, so wait for its end or unlock the key")
	case a.LockedFor > 0:
		all = append(all, "the key is still locked: a grant does not end a lockout, so unlock the key too")
	}
	return all
}

func (h keyHandler) deleteBanOrGrant(w http.ResponseWriter, r *http.Request, kind string) {
	key, err := keyOf(r)
	id := limits.ID{Limit: r.PathValue("limit"), Key: key}
	found := false
	if err == nil {
		err = h.refuseEnvoyRule(kind, id)
	}
	if err == nil {
		found, err = h.editor(r, func(limits.Change) {}).DeleteLayer(h.author(r), kind, id)
	}
	if !finishEdit(w, h.limits, err) {
		return
	}
	if kind == limits.Grant && found {
		h.refreshUsageReport(r.Context(), id)
	}
	result := struct {
		Limit     string   `json:"limit"`
		Key       string   `json:"key"`
		Deleted   bool     `json:"deleted"`
		CoveredBy *Layer   `json:"covered_by,omitempty"` // a ban or grant for an IP network that contains the key, and so still applies
		Warnings  []string `json:"warnings,omitempty"`
	}{Limit: id.Limit, Deleted: found, Warnings: isolationWarnings(h.limits)}
	set := h.limits.Set()
	if rule := set.Resolve(id.Limit, ""); rule != nil {
		result.Key = rule.Key(key)
		if e := set.Resolve(id.Limit, result.Key).Layer(kind); e != nil {
			result.CoveredBy = new(layerOf(e))
		}
	}
	respond(w, http.StatusOK, result)
}

// isUnknown reports whether a key has no usage, lockout or override, which suggests a typo. It returns false whenever
// that cannot be determined, as for a key that is a whole IP network.
func (h keyHandler) isUnknown(ctx context.Context, id limits.ID) bool {
	network, err := netip.ParsePrefix(id.Key)
	hasManyAddresses := err == nil && !network.IsSingleIP()
	if hasManyAddresses || h.limiter == nil {
		return false
	}
	set := h.limits.Set()
	return !slices.ContainsFunc(h.peek(ctx, h.clientPeeks(id)), func(a node.Answer) bool {
		uncounted := a.Err != nil || a.Degraded || a.Unlimited || a.Burst == 0
		return uncounted || hasUsage(&a) || set.Override(a.Limit, a.Key) != ""
	})
}

// mostUsed returns the response with the highest usage. In a tie, the first wins.
func mostUsed(responses []node.Answer) *node.Answer {
	return new(slices.MaxFunc(responses, func(a, b node.Answer) int { return cmp.Compare(a.Used, b.Used) }))
}

// periodEnd returns when the current quota period of a key ends. It is zero if the limit is not a quota, since only a
// quota has periods and can be raised by a grant.
func (h keyHandler) periodEnd(ctx context.Context, id limits.ID) (time.Time, error) {
	if e := h.limits.Set().Find(limits.ID{Limit: id.Limit}); e == nil || e.Quota == "" {
		return time.Time{}, nil
	}
	if err := h.requireUpgraded("a grant"); err != nil {
		return time.Time{}, err
	}
	a := mostUsed(h.decide(ctx, h.clientPeeks(id)))
	switch {
	case a.Err != nil:
		return time.Time{}, a.Err
	case a.Customer == nil:
		return time.Time{}, errUnreachable
	}
	return time.Unix(0, a.Customer.PeriodEnd), nil
}

// refreshUsageReport makes a changed grant of extra quota appear in the usage report at once, and not only after the
// key's next check. It charges zero tokens to each of the key's buckets that has usage, which makes the bucket record
// its new quota. It returns the state of the key.
func (h keyHandler) refreshUsageReport(ctx context.Context, id limits.ID) *node.Answer {
	ctx = context.WithoutCancel(ctx)
	checks := h.clientPeeks(id)
	responses := h.peek(ctx, checks)
	for i := range checks {
		if responses[i].Used > 0 {
			checks[i].Charge = true
			h.decide(ctx, checks[i:i+1]) // if the owner does not respond, the node delivers the charge later
		}
	}
	return mostUsed(responses)
}
