package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

const limitsPath = "/v1/limits"

func fieldNames() []string { return limits.FieldNames(limits.InLimit | limits.InOverride) }

// CheckName returns an error if a text cannot be the name of a limit or a plan.
func CheckName(v string) error {
	if !limits.ValidName(v) {
		return fmt.Errorf("%q is not a name: expected %s", v, limits.NamesAllowed)
	}
	return nil
}

// CheckLimitName returns an error for a text that names no limit. Envoy rules have names such as envoy:shop.user.
func CheckLimitName(v string) error {
	if strings.HasPrefix(v, "envoy:") {
		return nil
	}
	return CheckName(v)
}

// limitRequest returns a request about a limit or, unless key is empty, about its override for that key.
func limitRequest(method, name, key string, condition Condition) request {
	r := request{method: method, path: limitsPath + "/" + name, err: CheckName(name), condition: condition}
	if key != "" {
		r.path += "/overrides?key=" + url.QueryEscape(key)
		r.err = cmp.Or(r.err, CheckKey(key))
	}
	return r
}

// Limits returns all limits with their overrides.
func (c *Client) Limits(ctx context.Context) (admin.Limits, Response, error) {
	return call(ctx, c, request{path: limitsPath}, func(v *admin.Limits) bool { return v.Limits != nil })
}

// Limit returns one limit with its overrides.
func (c *Client) Limit(ctx context.Context, name string) (admin.Limit, Response, error) {
	return call(ctx, c, limitRequest(http.MethodGet, name, "", nil), func(v *admin.Limit) bool { return v.Name != "" })
}

// Definition returns a limit without its overrides, of which it may have a million. It is nil if the limit is not defined.
func (c *Client) Definition(ctx context.Context, name string) (*admin.Limit, error) {
	l, _, err := call(ctx, c, request{path: limitsPath + "/" + name + "?most=0"}, func(v *admin.Limit) bool { return v.Name != "" })
	if HasCode(err, "unknown_limit") {
		return nil, nil
	}
	return &l, err
}

// Override returns the override for any spelling of a key, or nil. It also returns a precondition that makes a later edit fail if
// the override has changed meanwhile. The arguments of and read are the results of Client.Limit.
func (c *Client) Override(ctx context.Context, of *admin.Limit, read Response, key string) (*admin.Override, Condition, error) {
	if read.Unchanged() == nil {
		return overrideOfOlderNode(of, key), nil, nil
	}
	r := limitRequest(http.MethodGet, of.Name, KeyToSend(of, key), nil)
	old, resp, err := call(ctx, c, r, func(v *admin.Override) bool { return v.Origin != "" })
	if HasCode(err, "not_found") {
		return nil, resp.Unchanged(), nil
	}
	return &old, resp.Unchanged(), err
}

// KeyToSend returns the key by which requests name an override: its hash if the limit's keys are secret, or else the key itself.
func KeyToSend(l *admin.Limit, key string) string {
	if l.Secret {
		return digestIn(l, key)
	}
	return key
}

// digestIn returns the form that a key has if the limit is secret. It is the same for all spellings of the key.
func digestIn(l *admin.Limit, key string) string {
	return (&limits.Rule{Secret: true, Identify: strings.TrimPrefix(l.Identify, "header:")}).Key(key)
}

// A Condition has the precondition headers of an edit. nil makes the edit unconditional.
type Condition http.Header

// Unchanged returns the condition that the limit or override in a response has not changed, or still does not exist.
// Older nodes send no ETag, and ignore both headers.
func (r Response) Unchanged() Condition {
	if r.status != http.StatusOK {
		return Condition{"If-None-Match": {"*"}}
	} else if etag := r.header.Get("ETag"); etag != "" {
		return Condition{"If-Match": {etag}}
	}
	return nil
}

// retryFor is how long an edit is retried while it conflicts with concurrent edits.
const retryFor = 30 * time.Second

// RetryConflicts repeats a read-modify-write, with random backoff, for as long as its Condition fails.
func RetryConflicts(ctx context.Context, edit func() error) error {
	for deadline, longest := time.Now().Add(retryFor), 10*time.Millisecond; ; longest = min(2*longest, time.Second) {
		if err := edit(); !HasCode(err, "precondition_failed") {
			return err
		} else if time.Now().After(deadline) {
			return fmt.Errorf("concurrent edits have conflicted with this one for %v, so nothing was changed: try again", retryFor)
		}
		select {
		case <-time.After(rand.N(longest)):
		case <-ctx.Done():
			return fmt.Errorf("nothing was changed: %w", ctx.Err())
		}
	}
}

// EditNotes are the fields that the response to an edit has beside its result.
type EditNotes struct {
	Dropped  []string `json:"dropped"` // settings that the edit has removed
	Warnings []string `json:"warnings"`
}

// The responses to edits.
type (
	EditedLimit struct {
		admin.Limit
		EditNotes
	}
	EditedOverride struct {
		admin.Override
		EditNotes
	}
	AppliedLimits struct {
		Limits []admin.Limit
		EditNotes
	}
	Deletion struct {
		Key       string
		Deleted   bool
		CoveredBy *admin.Layer `json:"covered_by"` // a network's ban or grant that still applies to the key
		EditNotes
	}
)

// PutLimit creates or replaces a limit.
func (c *Client) PutLimit(ctx context.Context, name string, spec limits.Spec, condition Condition) (EditedLimit, Response, error) {
	return put(ctx, c, limitRequest(http.MethodPut, name, "", condition), spec, func(v *EditedLimit) bool { return v.Origin != "" })
}

// PutOverride creates or replaces an override, under the condition that Override has returned.
func (c *Client) PutOverride(ctx context.Context, name, key string, spec limits.Spec, condition Condition) (EditedOverride, Response, error) {
	if isOlderNode := condition == nil; isOlderNode && spec.Then != nil && *spec.Then == "null" {
		spec.Then = nil
	}
	return put(ctx, c, limitRequest(http.MethodPut, name, key, condition), spec, func(v *EditedOverride) bool { return v.Origin != "" })
}

func put[T any](ctx context.Context, c *Client, r request, spec limits.Spec, valid func(*T) bool) (T, Response, error) {
	body, err := json.Marshal(spec)
	if err != nil && r.err == nil {
		r.err = fmt.Errorf("encode limit: %w", err)
	}
	r.body, r.knownFields = body, true
	result, resp, err := callGuarded(ctx, c, r, valid)
	return result, resp, c.explainOldNode(err)
}

// DeleteLimit deletes a limit or, unless key is empty, its override for that key.
func (c *Client) DeleteLimit(ctx context.Context, name, key string, condition Condition) (Deletion, Response, error) {
	result, resp, err := callGuarded(ctx, c, limitRequest(http.MethodDelete, name, key, condition), func(v *Deletion) bool { return v.Deleted })
	if e := details(err); e.Code == "not_found" && e.Reason == "" {
		err = fmt.Errorf("%w: %s shows its overrides", err, c.Command("limits get "+name))
	}
	return result, resp, err
}

// ApplyLimits applies a limits file. With prune, it deletes the limits and overrides that the file lacks.
func (c *Client) ApplyLimits(ctx context.Context, file []byte, prune bool) (AppliedLimits, Response, error) {
	r := request{method: http.MethodPut, path: fmt.Sprintf("%s?prune=%t", limitsPath, prune), body: limits.Portable(file), knownFields: true}
	result, resp, err := callGuarded(ctx, c, r, func(v *AppliedLimits) bool { return v.Limits != nil })
	return result, resp, c.explainOldNode(err)
}

// DiffLimits returns what ApplyLimits would change.
func (c *Client) DiffLimits(ctx context.Context, file []byte, prune bool) (admin.Diff, Response, error) {
	r := request{method: http.MethodPost, path: fmt.Sprintf("%s/diff?prune=%t", limitsPath, prune), body: limits.Portable(file)}
	result, resp, err := callGuarded(ctx, c, r, func(v *admin.Diff) bool { return v.Changes != nil })
	if HasCode(err, "method_not_allowed") {
		err = fmt.Errorf(tooOldForDiff, c.Addr)
	}
	return result, resp, err
}
