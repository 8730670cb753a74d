package adminapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/tokenring/tokenring/transport/admin"
)

// Usage reads one page of a usage report into page, whose rows it reuses.
func (c *Client) Usage(ctx context.Context, limit string, query url.Values, page *admin.UsagePage) error {
	resp, err := c.send(ctx, request{path: "/v1/usage/" + limit + "?" + query.Encode()})
	if err == nil && (resp.status != http.StatusOK || page.Parse(resp.JSON) != nil || !isUsagePage(page)) {
		err = c.refusal(resp, "")
	}
	switch {
	case HasCode(err, "not_found"):
		return fmt.Errorf(tooOldForUsage, c.Addr)
	case slices.Contains(details(err).UnknownFields, "key"):
		return fmt.Errorf(tooOld, c.Addr)
	}
	return err
}

// isUsagePage reports whether a parsed response has the members of a report. Another server's JSON may parse too.
func isUsagePage(p *admin.UsagePage) bool {
	hasStatus := p.Complete || p.Incomplete != nil
	return p.Usage != nil && hasStatus
}

// Gaps lists the times for which usage may be missing from reports.
func (c *Client) Gaps(ctx context.Context) (admin.GapList, Response, error) {
	return call(ctx, c, request{path: "/v1/gaps", noRoute: tooOldForGaps}, func(v *admin.GapList) bool { return v.Gaps != nil })
}

// AcceptGap records that the operator accepts the possible loss of usage in a time span, so that it no longer makes usage reports
// incomplete.
func (c *Client) AcceptGap(ctx context.Context, id, reason string) (admin.UsageInterval, Response, error) {
	r := request{method: http.MethodPut, path: "/v1/gaps/" + url.PathEscape(id) + "/accepted"}
	r.body, r.err = json.Marshal(map[string]string{"reason": reason})
	return call(ctx, c, r, func(v *admin.UsageInterval) bool { return v.Accepted })
}

// TopDenied lists the keys that a limit has denied most.
func (c *Client) TopDenied(ctx context.Context, limit string) (admin.Top, Response, error) {
	return call(ctx, c, request{path: "/v1/top?limit=" + url.QueryEscape(limit)}, func(v *admin.Top) bool { return v.Keys != nil })
}

// BusiestKeys is the response to GET /v1/top?by=checks.
type BusiestKeys struct {
	Keys []struct {
		Key    string
		Checks int
	}
	Missing []admin.Missing
}

// TopChecked lists the keys of a limit with the most checks.
func (c *Client) TopChecked(ctx context.Context, limit string) (BusiestKeys, Response, error) {
	r := request{path: "/v1/top?by=checks&limit=" + url.QueryEscape(limit)}
	result, resp, err := call(ctx, c, r, func(v *BusiestKeys) bool { return v.Keys != nil })
	if HasCode(err, "invalid_argument") { // older nodes know only the parameter limit
		err = fmt.Errorf(tooOld, c.Addr)
	}
	return result, resp, err
}

// An EventPage is the response to GET /v1/events.
type EventPage struct {
	Raw        []json.RawMessage `json:"events"` // so that -o json has the fields of later releases
	NextCursor string            `json:"next_cursor"`
	More       bool              `json:"more"`
	Complete   bool              `json:"complete"`
	Gaps       []EventGap        `json:"gaps"`
	Begins     time.Time         `json:"begins"`

	Events []Event `json:"-"` // Raw, decoded
}

// An EventGap says which events may be missing, and why.
type EventGap struct {
	Reason  string `json:"reason"`
	Node    string `json:"node,omitempty"`
	Limit   string `json:"limit,omitempty"`
	Type    string `json:"type,omitempty"`
	From    string `json:"from,omitempty"`
	To      string `json:"to,omitempty"`
	Message string `json:"message"`
}

// An Event is a series of denials, a lockout, a pause or a crossed quota threshold.
type Event struct {
	Type, Limit, Key, Plan, Node string
	Time                         time.Time

	Denial
	Count    int64
	LastTime time.Time `json:"last_time"`
	Cost     int64

	Until time.Time

	Percent     int
	Used, Quota int64
}

// A Denial has the fields that must be equal for two denial events to be merged.
type Denial struct {
	Reason, Parameters string
	Shadow             bool
}

// Events reads one page of the events of all nodes.
func (c *Client) Events(ctx context.Context, query url.Values) (*EventPage, error) {
	page, _, err := call(ctx, c, request{path: "/v1/events?" + query.Encode(), noRoute: tooOld}, func(page *EventPage) bool {
		page.Events = make([]Event, len(page.Raw))
		for i, raw := range page.Raw {
			if json.Unmarshal(raw, &page.Events[i]) != nil {
				return false
			}
		}
		return page.Raw != nil
	})
	return &page, err
}

// A Suggestion is the response to GET /v1/limits/{name}/suggest.
type Suggestion struct {
	Limit    string
	Kind     string // the kind of the limit, such as "rate"; a node of v0.4.0 does not send it
	Enough   bool
	Complete bool
	Missing  []admin.Missing
	Peaks    []Peaks
	Period   *Peaks
	Note     string
	Caveats  []string
}

// Peaks has percentiles, across keys, of the most tokens that a key requested in one unit of time.
type Peaks struct {
	Per, Note          string
	From               time.Time
	Checks, Keys       int
	SampledKeys        int `json:"sampled_keys"`
	Exact              bool
	P50, P90, P99, Max int
	P999               int `json:"p99_9"`
	Candidates         []Candidate
}

// A Candidate is a possible value for a limit, with the shares of keys and requests that it would have denied.
type Candidate struct {
	Rate, Quota, Window string
	Burst               int
	KeysDenied          float64 `json:"keys_denied"`
	RequestsDenied      float64 `json:"requests_denied"`
	Own                 bool
	Unrated             string
}

// Suggest proposes values for a limit. The query may add a candidate with rate and burst.
func (c *Client) Suggest(ctx context.Context, limit string, query url.Values) (Suggestion, Response, error) {
	r := request{path: limitsPath + "/" + url.PathEscape(limit) + "/suggest?" + query.Encode(), err: CheckLimitName(limit), noRoute: tooOld}
	r.extraTime = 20 * time.Second // the node may wait three times for a stalled peer
	result, resp, err := call(ctx, c, r, func(v *Suggestion) bool { return len(v.Peaks) > 0 })
	if err == nil && result.Kind == "" {
		result.fromOlderNode(c.Addr)
	}
	return result, resp, err
}
