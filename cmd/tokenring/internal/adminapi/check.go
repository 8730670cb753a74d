package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tokenring/tokenring/node/limits"
)

// A CheckRequest is the body of POST /v1/check.
type CheckRequest struct {
	Limit string `json:"limit,omitempty"`
	Key   string `json:"key"`
	Cost  int64  `json:"cost"`

	Limits []string `json:"limits,omitempty"` // in place of Limit
	Charge bool     `json:"charge,omitempty"`
	Period string   `json:"period,omitempty"`
	Costs  []int64  `json:"costs,omitempty"` // in place of Cost
	Customer

	MaxWait int64  `json:"max_wait_ms,omitempty"`
	Pause   int64  `json:"pause_ms,omitempty"`
	DryRun  bool   `json:"dry_run,omitempty"`
	Window  string `json:"window,omitempty"` // in place of Limit
}

// encode returns the request as JSON.
func (r CheckRequest) encode() ([]byte, error) {
	if names := SplitLimits(cmp.Or(r.Limit, limits.DefaultName)); len(names) > 1 || r.Costs != nil {
		r.Limit, r.Limits = "", names
	}
	if r.Costs == nil {
		return json.Marshal(r)
	}
	return json.Marshal(struct {
		CheckRequest
		Cost *int64 `json:"cost,omitempty"` // shadows CheckRequest.Cost, so that it is omitted
	}{CheckRequest: r})
}

// SplitLimits returns the names in a list that is separated by commas.
func SplitLimits(list string) []string {
	names := strings.Split(list, ",")
	for i := range names {
		names[i] = strings.TrimSpace(names[i])
	}
	return names
}

// A Customer has the plan and the billing day that a request gives for its key. The node validates them.
type Customer struct {
	Plan      string `json:"plan,omitempty"`
	AnchorDay *int64 `json:"anchor_day,omitempty"`
}

// Given reports whether a field is set.
func (u *Customer) Given() bool { return u.Plan != "" || u.AnchorDay != nil }

// query returns the parameters that follow the key in a query.
func (u *Customer) query() (query string) {
	if u.Plan != "" {
		query += "&plan=" + url.QueryEscape(u.Plan)
	}
	if u.AnchorDay != nil {
		query += "&anchor_day=" + strconv.FormatInt(*u.AnchorDay, 10)
	}
	return query
}

// A CheckResult is the response to a check.
type CheckResult struct {
	Allowed    *bool  `json:"allowed"` // nil if the JSON is not a response to a check
	Limit      string `json:"limit"`
	Burst      int64  `json:"burst"`
	Remaining  int64  `json:"remaining"`
	Used       *int64 `json:"used"` // the key's usage of a quota; nil if the response has none
	RetryAfter int64  `json:"retry_after_ms"`
	ResetAfter int64  `json:"reset_after_ms"`
	Degraded   bool   `json:"degraded"`
	Shadowed   bool   `json:"shadow_denied"`
	Node       string `json:"node"`
	Lease      string `json:"lease"`
	Key        string `json:"key"`
	Override   string `json:"override"` // key of the override that the check fell under; only the admin port sends it
	Plan       string `json:"plan"`
	Wait       int64  `json:"wait_ms"`
	Locked     bool   `json:"locked"`
	PausedFor  int64  `json:"paused_for_ms"`
	Banned     bool   `json:"banned"`

	Results []CheckResult `json:"results"` // one for each of several limits
}

// valid reports whether the JSON was a response to a check.
func (a CheckResult) valid() bool {
	return a.Allowed != nil && !slices.ContainsFunc(a.Results, func(r CheckResult) bool { return !r.valid() })
}

// Check calls POST /v1/check on the HTTP port. A denial is not an error.
func (c *Client) Check(ctx context.Context, r CheckRequest) (decoded CheckResult, resp Response, err error) {
	if !utf8.ValidString(r.Key) || !utf8.ValidString(r.Limit) {
		// JSON encoding would replace the invalid bytes, and so charge another key.
		return decoded, resp, errors.New("limit and key must be valid UTF-8")
	}
	body, err := r.encode()
	if err != nil {
		return decoded, resp, fmt.Errorf("encode check: %w", err)
	}
	resp, err = c.send(ctx, request{method: http.MethodPost, path: "/v1/check", body: body})
	if err != nil {
		return decoded, resp, err
	}
	answered := resp.status == http.StatusOK || resp.status == http.StatusTooManyRequests
	if !answered || json.Unmarshal(resp.JSON, &decoded) != nil || !decoded.valid() {
		return decoded, resp, c.refusal(resp, "")
	}
	return decoded, resp, nil
}

// KeyNamesLimit reports whether the key of a check without a limit is the name of a limit, and so probably a mistake.
func (r Response) KeyNamesLimit() bool { return r.header.Get("X-RateLimit-Hint") == "key-names-limit" }
