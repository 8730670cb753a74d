package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/request"
)

// A UsageLister lists what all keys have used of a quota.
type UsageLister interface {
	Page(context.Context, usage.Query) (usage.Page, error)
}

// The values of the query parameter period of GET /v1/usage/{name}.
const (
	CurrentPeriod  = "current"
	PreviousPeriod = "previous"
)

// A UsagePage is the response to GET /v1/usage/{name}.
type UsagePage struct {
	Usage []KeyUsage `json:"usage"`
	UsageStatus
}

// UsageStatus has the fields of a UsagePage that follow its rows: the cursor, and whether the report is complete.
type UsageStatus struct {
	NextCursor string          `json:"next_cursor"` // "" on the last page
	Complete   bool            `json:"complete"`    // no usage is missing from this page or from an earlier one
	Incomplete []usage.Gap     `json:"incomplete,omitempty"`
	Gaps       []UsageInterval `json:"gaps"` // any allowed check that the report lacks was made during one of these intervals
	Caveat     string          `json:"caveat,omitempty"`
	Progress   float64         `json:"progress,omitempty"` // how much of the report is done, from 0 to 1; 0 if unknown, or on the last page

	CountedSince  time.Time `json:"counted_since,omitzero"`   // when the cluster's records begin; zero from an older release
	PartlyCounted bool      `json:"partly_counted,omitempty"` // a period of the report began before CountedSince
}

// A UsageInterval is a gap: a time span in which allowed checks may be missing from a usage report.
type UsageInterval struct {
	Reason     usage.Reason `json:"reason"`
	From       time.Time    `json:"from"`
	To         *time.Time   `json:"to"` // nil if the gap has not ended
	Partitions int          `json:"partitions"`
	Node       string       `json:"node,omitempty"`

	ID          string    `json:"id,omitempty"` // set if the gap makes the report incomplete until an operator accepts the possible loss
	Accepted    bool      `json:"accepted,omitempty"`
	AcceptedAt  time.Time `json:"accepted_at,omitzero"`
	AcceptedBy  string    `json:"accepted_by,omitempty"`  // the name of the access token with which an operator accepted the possible loss
	AcceptedFor string    `json:"accepted_for,omitempty"` // the operator's reason for accepting that usage may be missing
}

func intervalsOf(all []usage.Interval) []UsageInterval {
	shown := make([]UsageInterval, len(all))
	for i, in := range all {
		shown[i] = intervalOf(in)
	}
	return shown
}

// intervalOf converts a time span in which usage may be missing to the form of the API. It rounds the start down and
// the end up to whole seconds.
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

// KeyUsage is what one key has used in a period. Times are in RFC 3339.
type KeyUsage struct {
	Key         string `json:"key"`
	Used        int64  `json:"used"`
	PeriodStart string `json:"period_start"`
	PeriodEnd   string `json:"period_end"`
	Plan        string `json:"plan"` // the last plan (named set of parameters, such as "pro") that applied in the period
	// Quota is the last quota that applied in the period, including extra quota that an operator has granted, or -1 for
	// unlimited. If the quota was lowered during the period, it is at least the usage that the former quota had
	// covered. It is 0 if a node of an older release owns the key. With the query parameter "above", it is the quota
	// that applies now.
	Quota   int64 `json:"quota"`
	Overage int64 `json:"overage"` // the part of Used that exceeded the quota in force at the time
}

// usageHandler serves GET /v1/usage/{name}.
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
	if key != "" { // filter only the rows, so that usage missing for any key still marks the report as incomplete
		keys := recordedKeys(h.limits.Set(), q.Limit, key)
		page.Rows = slices.DeleteFunc(page.Rows, func(row bucket.KeyUsage) bool { return !slices.Contains(keys, row.Key) })
	}
	status := UsageStatus{NextCursor: page.Next, Complete: len(page.Gaps) == 0, Incomplete: page.Gaps, Progress: page.Progress}
	status.Gaps, status.Caveat = intervalsOf(page.Intervals), page.Caveat
	if page.CountedSince != 0 {
		status.CountedSince = time.Unix(0, page.CountedSince).Truncate(time.Second).UTC()
		status.PartlyCounted = page.Begin < page.CountedSince
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	writeUsage(w, page.Rows, &status)
}

// writeUsage streams the JSON of a page in chunks. A write error means that the connection is broken, so it cannot be
// reported to the client.
func writeUsage(w http.ResponseWriter, rows []bucket.KeyUsage, status *UsageStatus) {
	const piece = 32 << 10
	times := map[int64]string{} // caches formatted times, since most rows have the same period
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

// usageQuery parses the query of a usage request. The key is "" unless the caller wants only the rows of one key.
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

// The rows of usage reports are written and parsed without encoding/json. That package would take half the CPU time of
// an export, and the CLI that parses the rows usually shares its machine with a node.

const beforeKey, beforeUsed, beforeStart, beforeEnd = `{"key":`, `,"used":`, `,"period_start":`, `,"period_end":`

const beforePlan, beforeQuota, beforeOverage = `,"plan":`, `,"quota":`, `,"overage":`

// AppendJSON appends the row as JSON.
func (u *KeyUsage) AppendJSON(b []byte) []byte {
	b = request.AppendString(append(b, beforeKey...), u.Key)
	b = strconv.AppendInt(append(b, beforeUsed...), u.Used, 10)
	b = request.AppendString(append(b, beforeStart...), u.PeriodStart)
	b = request.AppendString(append(b, beforeEnd...), u.PeriodEnd)
	b = request.AppendString(append(b, beforePlan...), u.Plan)
	b = strconv.AppendInt(append(b, beforeQuota...), u.Quota, 10)
	b = strconv.AppendInt(append(b, beforeOverage...), u.Overage, 10)
	return append(b, '}')
}

// UsageOpening is the JSON of a UsagePage before its rows.
const UsageOpening = `{"usage":[`

// AppendClosing appends the JSON of a UsagePage after its rows.
func (s *UsageStatus) AppendClosing(b []byte) []byte {
	text, _ := json.Marshal(s) // cannot fail for this type
	return append(append(append(b, "],"...), text[1:]...), '\n')
}

// Parse decodes the JSON of a page, and reuses the memory of p's rows. It has a fast path for the exact layout that a
// node writes, and otherwise uses encoding/json.
func (p *UsagePage) Parse(data []byte) error {
	*p = UsagePage{Usage: p.Usage[:0]}
	r := rowReader{rest: string(data), ok: true}
	for more := r.cut(UsageOpening); more; more = r.cut(",") {
		row := KeyUsage{
			r.text(beforeKey), r.number(beforeUsed), r.text(beforeStart), r.text(beforeEnd), r.text(beforePlan), r.number(beforeQuota), r.number(beforeOverage),
		}
		if !r.ok || !r.cut("}") {
			break
		}
		p.Usage = append(p.Usage, row)
		if r.cut("],") {
			return json.Unmarshal([]byte("{"+r.rest), p)
		}
	}
	clear(p.Usage[:cap(p.Usage)])
	return json.Unmarshal(data, p) // the page has no rows, or has escapes or another layout
}

// A rowReader parses the output of AppendJSON. It gives up at the first string with an escape.
type rowReader struct {
	rest string
	ok   bool // all values so far were as expected
}

func (r *rowReader) cut(prefix string) (found bool) {
	r.rest, found = strings.CutPrefix(r.rest, prefix)
	return found
}

func (r *rowReader) text(before string) (value string) {
	r.ok = r.ok && r.cut(before) && r.cut(`"`)
	value, r.rest, _ = strings.Cut(r.rest, `"`)
	r.ok = r.ok && !strings.Contains(value, `\`)
	return value
}

func (r *rowReader) number(before string) int64 {
	r.ok = r.ok && r.cut(before)
	end := max(strings.IndexAny(r.rest, ",}"), 0)
	n, err := strconv.ParseInt(r.rest[:end], 10, 64)
	r.rest, r.ok = r.rest[end:], r.ok && err == nil
	return n
}

// A gapStore has the optional methods of Config.Usage that list and accept gaps: the times in which usage reports may
// lack checks.
type gapStore interface {
	OpenGaps(ctx context.Context, await bool) []usage.OpenGap
	Accept(ctx context.Context, id, by, reason string) (usage.Interval, error)
}

// A GapList is the response to GET /v1/gaps.
type GapList struct {
	Gaps []OpenGap `json:"gaps"`
}

// An OpenGap is a time span for which the usage reports of some limits may lack checks. It marks those reports as
// incomplete, since no operator has accepted the possible loss.
type OpenGap struct {
	UsageInterval
	Limits  []string `json:"limits"`
	Message string   `json:"message"` // describes which usage may be missing
	Remedy  string   `json:"remedy"`  // what an operator can do to make the usage reports complete again
}

type gapHandler struct {
	gaps gapStore
	auditor
}

func (h gapHandler) register(mux router) {
	mux.HandleFunc("GET /v1/gaps", h.list)
	mux.HandleFunc("PUT /v1/gaps/{id}/accepted", h.accept)
}

func (h gapHandler) list(w http.ResponseWriter, r *http.Request) {
	if _, err := readQuery(r); err != nil {
		respondError(w, err)
		return
	}
	list := GapList{Gaps: []OpenGap{}}
	if h.gaps != nil {
		for _, g := range h.gaps.OpenGaps(r.Context(), true) {
			list.Gaps = append(list.Gaps, OpenGap{intervalOf(g.Interval), g.Limits, g.Message, g.Remedy})
		}
	}
	respond(w, http.StatusOK, list)
}

// accept records that an operator accepts a gap (a time span in which usage may be missing), so that it no longer marks
// usage reports as incomplete.
func (h gapHandler) accept(w http.ResponseWriter, r *http.Request) {
	id := r.PathValue("id")
	reason, err := readReason(w, r)
	if err == nil && h.gaps == nil {
		err = usage.ErrNoGap
	}
	var gap usage.Interval
	if err == nil {
		gap, err = h.gaps.Accept(r.Context(), id, h.author(r), reason)
	}
	shown := intervalOf(gap)
	// If an operator has accepted this possible loss of usage before, that acceptance stays. So audit only if the one
	// in force matches this request. Audit even if err is set: an acceptance that could not be saved to disk is still
	// in force.
	if shown.Accepted && shown.AcceptedBy == h.author(r) && shown.AcceptedFor == strings.TrimSpace(reason) {
		h.audit(r).GapAccepted(id, string(gap.Reason), gap.Node, shown.From, *shown.To, shown.AcceptedFor)
	}
	if err != nil {
		respondError(w, fmt.Errorf("accept gap %.64q: %w", id, err))
		return
	}
	respond(w, http.StatusOK, shown)
}

// maxAcceptance is the maximum size in bytes of the body of PUT /v1/gaps/{id}/accepted.
const maxAcceptance = 4 << 10

func readReason(w http.ResponseWriter, r *http.Request) (string, error) {
	if _, err := readQuery(r); err != nil {
		return "", err
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxAcceptance))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return "", fmt.Errorf("the body has more than 4 KiB: expected a reason of at most %d bytes", usage.MaxReasonBytes)
	}
	errNoReason := errors.New(`the body has no reason: expected {"reason":"..."}`)
	var body map[string]json.RawMessage
	if err != nil || json.Unmarshal(data, &body) != nil {
		return "", errNoReason
	}
	for field := range body {
		if field != "reason" { // an unknown field might ask for a dry run, and this request cannot be undone
			return "", fmt.Errorf("unknown field %.64q: expected only reason", field)
		}
	}
	var reason string
	if json.Unmarshal(body["reason"], &reason) != nil {
		return "", errNoReason
	}
	return reason, nil
}
