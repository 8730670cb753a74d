package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

// A UsageLister lists what all keys have used of a quota.
type UsageLister interface {
	Page(context.Context, usage.Query) (usage.Page, error)
}

// The values of the parameter period.
const (
	CurrentPeriod  = "current"
	PreviousPeriod = "previous"
)

// A UsagePage is the response to GET /v1/usage/{name}.
type UsagePage struct {
	Usage []KeyUsage `json:"usage"`
	UsageStatus
}

// UsageStatus is what follows the rows of a UsagePage.
type UsageStatus struct {
	NextCursor string          `json:"next_cursor"` // "" on the last page
	Complete   bool            `json:"complete"`    // neither this page nor an earlier one lacks anything
	Incomplete []usage.Gap     `json:"incomplete,omitempty"`
	Gaps       []UsageInterval `json:"gaps"` // each allowed check that the report lacks lies within one
	Caveat     string          `json:"caveat,omitempty"`
	Progress   float64         `json:"progress,omitempty"` // from 0 to 1, if it is known and more pages follow
}

// A UsageInterval is a time in which allowed checks may be missing from a report.
type UsageInterval struct {
	Reason     usage.Reason `json:"reason"`
	From       time.Time    `json:"from"`
	To         *time.Time   `json:"to"` // nil if it has not ended
	Partitions int          `json:"partitions"`
	Node       string       `json:"node,omitempty"`

	ID          string    `json:"id,omitempty"` // of a gap that lasts, and would make the report incomplete
	Accepted    bool      `json:"accepted,omitempty"`
	AcceptedAt  time.Time `json:"accepted_at,omitzero"`
	AcceptedBy  string    `json:"accepted_by,omitempty"`  // name of the token
	AcceptedFor string    `json:"accepted_for,omitempty"` // the operator's reason
}

func intervalsOf(all []usage.Interval) []UsageInterval {
	shown := make([]UsageInterval, len(all))
	for i, in := range all {
		shown[i] = intervalOf(in)
	}
	return shown
}

// intervalOf rounds outwards to whole seconds.
func intervalOf(in usage.Interval) UsageInterval {
	second := func(t int64) time.Time { return time.Unix(0, t).Truncate(time.Second).UTC() }
	shown := UsageInterval{Reason: in.Reason, From: second(in.From), Partitions: in.Partitions, Node: in.Node, ID: in.ID}
	if in.To != 0 {
		shown.To = new(second(in.To - 1).Add(time.Second))
	}
	if a := in.Accepted; a.At != 0 {
		shown.Accepted, shown.AcceptedAt = true, second(a.At)
		shown.AcceptedBy, shown.AcceptedFor = a.By, a.Reason
	}
	return shown
}

// onVolatile warns of billed quotas on nodes without --data.
func (a *adviser) onVolatile(all []told) {
	var nodes, names []string
	for _, t := range all {
		if len(t.Volatile) > 0 {
			nodes, names = append(nodes, t.node), t.Volatile
		}
	}
	if len(nodes) > 0 {
		a.add(checkData, warning, "Start every node with --data on a persistent disk.", "Billed usage of %s is only in memory on %s, so a full cluster restart erases it.",
			strings.Join(names, ", "), strings.Join(nodes, ", "))
	}
}

// KeyUsage is what one key has used in a period. Times are in RFC 3339.
type KeyUsage struct {
	Key         string `json:"key"`
	Used        int64  `json:"used"`
	PeriodStart string `json:"period_start"`
	PeriodEnd   string `json:"period_end"`
	Plan        string `json:"plan"` // the last that applied in the period
	// Quota is what applied last, with a grant, or -1 for unlimited. After a fall within the period, it is at least the usage that
	// the former quota has covered. It is 0 if an older release owns the key. With the parameter above, it is the quota that
	// applies now.
	Quota   int64 `json:"quota"`
	Overage int64 `json:"overage"` // Used beyond the quota of its time
}

type usageHandler struct {
	lister UsageLister
	limits *limits.Registry
}

func (h usageHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q, key, err := usageQuery(r)
	if err != nil {
		respondError(w, err)
		return
	}
	page, err := h.lister.Page(r.Context(), q)
	if err != nil {
		respondError(w, err)
		return
	}
	if key != "" { // the gaps stay those of all keys, so a report is never complete by mistake
		keys := spellings(h.limits.Set(), q.Limit, key)
		page.Rows = slices.DeleteFunc(page.Rows, func(row bucket.KeyUsage) bool { return !slices.Contains(keys, row.Key) })
	}
	status := UsageStatus{NextCursor: page.Next, Complete: len(page.Gaps) == 0, Incomplete: page.Gaps, Progress: page.Progress}
	status.Gaps, status.Caveat = intervalsOf(page.Intervals), page.Caveat
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	writeUsage(w, page.Rows, &status)
}

// writeUsage writes a page in pieces. After an error the connection is broken, so it cannot be reported to the client.
func writeUsage(w http.ResponseWriter, rows []bucket.KeyUsage, status *UsageStatus) {
	const piece = 32 << 10
	times := map[int64]string{} // most rows share their period
	format := func(t int64) string {
		if times[t] == "" {
			times[t] = time.Unix(0, t).UTC().Format(time.RFC3339Nano)
		}
		return times[t]
	}
	b := append(make([]byte, 0, piece+piece/4), UsageOpening...)
	for i, row := range rows {
		if i > 0 {
			b = append(b, ',')
		}
		shown := KeyUsage{row.Key, row.Used, format(row.Begin), format(row.End), row.Plan, cmp.Or(row.QuotaNow, row.Quota), 0}
		if row.Quota > 0 {
			shown.Overage = max(row.Used-row.Quota, 0)
		}
		b = shown.AppendJSON(b)
		if len(b) >= piece {
			if _, err := w.Write(b); err != nil {
				return
			}
			b = b[:0]
		}
	}
	_, _ = w.Write(status.AppendClosing(b))
}

// usageQuery also returns the key whose rows are wanted, or "" for all.
func usageQuery(r *http.Request) (q usage.Query, key string, err error) {
	params, err := readQuery(r, "period", "above", "key", "cursor")
	if err != nil {
		return q, "", err
	}
	key = params.Get("key")
	if params.Has("key") && !limits.ValidKey(key) {
		return q, "", errors.New("key: it is empty, too long or not text: expected 1 to 1024 bytes of UTF-8, or the digest of a longer key")
	}
	period := params.Get("period")
	if period != "" && period != CurrentPeriod && period != PreviousPeriod {
		return q, "", fmt.Errorf("period: %.64q is not a period: expected %s or %s", period, CurrentPeriod, PreviousPeriod)
	}
	q = usage.Query{Limit: r.PathValue("name"), Previous: period == PreviousPeriod, Cursor: params.Get("cursor")}
	if params.Has("above") {
		percent, err := strconv.Atoi(strings.TrimSuffix(params.Get("above"), "%"))
		if err != nil {
			return q, "", fmt.Errorf("above: %.64q is not a whole percentage: expected one such as 80", params.Get("above"))
		}
		q.Above = &percent
	}
	return q, key, nil
}
