package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

type usagePages map[usage.Query]usage.Page

func (u usagePages) Page(_ context.Context, q usage.Query) (usage.Page, error) {
	if p, ok := u[q]; ok {
		return p, nil
	}
	return usage.Page{}, &node.UnknownLimitError{Name: q.Limit}
}

// The requests come from another machine, with a read-only token.
func TestUsage(t *testing.T) {
	tokens, err := identity.ParseTokens([]byte("tokens: [{name: billing, token: reads-everything, may: [read]}]"))
	if err != nil {
		t.Fatal(err)
	}
	begin := time.Date(2027, 1, 17, 0, 0, 0, 0, time.UTC).UnixNano()
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Tokens: tokens, Usage: usagePages{
		{Limit: "api"}: {},
		{Limit: "api", Previous: true, Cursor: "c1"}: {
			Rows: []bucket.KeyUsage{{Key: "a\"\n", Used: 7, Begin: begin, End: begin + 15e8}, {Key: "b", Used: 1, Begin: begin, End: begin + 1e9}},
			Next: "c2", Progress: 0.5, Gaps: []usage.Gap{{Reason: usage.Unreachable, Node: "n", Partitions: 2, Message: "why"}},
			Intervals: []usage.Interval{{Reason: usage.Crash, From: begin + 5, Partitions: 3}},
		},
	}})
	const empty, invalid = `{"usage":[],"next_cursor":"","complete":true,"gaps":[]}` + "\n", `{"error":{"code":"invalid_argument","message":"`
	for _, c := range []struct {
		path   string
		status int
		body   string
	}{
		{"api", 200, empty},
		{"api?period=current&cursor=", 200, empty},
		{"api?period=previous&cursor=c1", 200, `{"usage":[` +
			`{"key":"a\"\n","used":7,"period_start":"2027-01-17T00:00:00Z","period_end":"2027-01-17T00:00:01.5Z","plan":"","quota":0,"overage":0},` +
			`{"key":"b","used":1,"period_start":"2027-01-17T00:00:00Z","period_end":"2027-01-17T00:00:01Z","plan":"","quota":0,"overage":0}],"next_cursor":"c2",` +
			`"complete":false,"incomplete":[{"reason":"unreachable","node":"n","partitions":2,"message":"why"}],` +
			`"gaps":[{"reason":"crash","from":"2027-01-17T00:00:00Z","to":null,"partitions":3}],"progress":0.5}`},
		{"nobody", 404, `{"error":{"code":"unknown_limit"`},
		{"api?period=last", 400, invalid + `period: \"last\"`},
		{"api?period=current&period=previous", 400, invalid + "period: "},
		{"api?keys=a", 400, invalid + `unknown parameter \"keys\"`},
		{"api?key=", 400, invalid + "key: "},
		{"api?above=0.8", 400, invalid + `above: \"0.8\"`},
		{"api?above=", 400, invalid + `above: \"\"`},
		{"api?cursor=%zz", 400, invalid + "query: "},
	} {
		r, w := httptest.NewRequest("GET", here+"/v1/usage/"+c.path, nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer reads-everything")
		if h.ServeHTTP(w, r); w.Code != c.status || !strings.HasPrefix(w.Body.String(), c.body) {
			t.Errorf("%s: %d %s, expected %d %s", c.path, w.Code, w.Body, c.status, c.body)
		}
		if c.status == 400 && !strings.Contains(c.path, "%zz") { // package url words that error
			golden.Text(t, c.path, w.Body.String())
		}
	}
}

// Parse agrees with encoding/json on all valid JSON, and refuses every truncated page.
func FuzzParseUsage(f *testing.F) {
	const row, end = `{"key":"a,}]é","used":12,"period_start":"s","period_end":"e"}`, `],"next_cursor":"c","complete":true}`
	for _, rows := range []string{"", row, row + "," + row, row + ", " + row, row + `,{"used":1}`, row + "," + strings.Replace(row, "a", `\"\n`, 1)} {
		page := UsageOpening + rows + end
		for i := range len(page) {
			if new(UsagePage).Parse([]byte(page[:i])) == nil {
				f.Errorf("%s is accepted", page[:i])
			}
		}
		f.Add(page)
	}
	f.Fuzz(func(t *testing.T, page string) {
		var got, expected UsagePage
		if !utf8.ValidString(page) || json.Unmarshal([]byte(page), &expected) != nil {
			return
		}
		if err := got.Parse([]byte(page)); err != nil || !reflect.DeepEqual(got, expected) {
			t.Errorf("%s is read as %+v, %v", page, got, err)
		}
	})
}

// A gapPort is the admin port of a node whose reports have some gaps.
type gapPort struct {
	config   Config
	gaps     []usage.Interval
	notSaved bool
	log      bytes.Buffer
}

// newGapPort returns one with the gap g1, of a node that went silent at noon of 2027-01-17. It is an hour later.
func newGapPort(t *testing.T) *gapPort {
	set, err := limits.Parse([]byte("limits: [{name: api, quota: 5/day, keep_usage: 1h}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	tokens, err := identity.ParseTokens([]byte(`tokens:
- {name: operator, token: administrates-all, may: [admin]}
- {name: billing, token: reads-everything, may: [read]}`))
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2027, 1, 17, 13, 0, 0, 0, time.UTC)
	p := &gapPort{gaps: []usage.Interval{{ID: "g1", Reason: usage.Silent, From: now.Add(-time.Hour).UnixNano(), Node: "n", Partitions: 3}}}
	accept := func(_ context.Context, id string, a usage.Acceptance) (usage.Interval, error) {
		g := &p.gaps[0]
		if id != g.ID {
			return usage.Interval{}, usage.ErrNoGap
		}
		a.At = now.UnixNano()
		if g.Accepted.At == 0 {
			g.To, g.Accepted = a.At, a
		}
		if p.notSaved {
			return *g, usage.ErrNotSaved
		}
		return *g, nil
	}
	p.config = Config{
		Metrics: prometheus.NewRegistry(), Tokens: tokens, Audit: slog.New(slog.NewJSONHandler(&p.log, nil)),
		Usage: usage.NewLister(usage.Config{
			Limits: func() *limits.Set { return set }, Now: func() time.Time { return now }, Accept: accept,
			Gaps: func(context.Context, usage.Scope) []usage.Interval { return p.gaps },
		}),
	}
	return p
}

// expect sends "METHOD path body" from another machine, and checks that the response has a status and contains a text.
func (p *gapPort) expect(t *testing.T, token, request string, status int, text string) (body string) {
	t.Helper()
	parts := strings.SplitN(request+" ", " ", 3)
	r, w := httptest.NewRequest(parts[0], here+parts[1], strings.NewReader(parts[2])), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+token)
	if Handler(p.config).ServeHTTP(w, r); w.Code != status || !strings.Contains(w.Body.String(), text) {
		t.Errorf("%.80s: %d %s, expected %d %s", request, w.Code, w.Body, status, text)
	}
	return w.Body.String()
}

const acceptG1 = `PUT /v1/gaps/g1/accepted {"reason":"it is gone"}`

func TestAGapIsListedUntilItIsAccepted(t *testing.T) {
	p := newGapPort(t)
	list := p.expect(t, "reads-everything", "GET /v1/gaps", http.StatusOK,
		`{"gaps":[{"reason":"silent","from":"2027-01-17T12:00:00Z","to":null,"partitions":3,"node":"n","id":"g1","limits":["api"],`+
			`"message":"node n: `)
	golden.Text(t, "", list)
	p.expect(t, "administrates-all", acceptG1, http.StatusOK, `"to":"2027-01-17T13:00:00Z","partitions":3,"node":"n","id":"g1",`+
		`"accepted":true,"accepted_at":"2027-01-17T13:00:00Z","accepted_by":"operator","accepted_for":"it is gone"}`)
	p.expect(t, "reads-everything", "GET /v1/gaps", http.StatusOK, `{"gaps":[]}`)
	for _, field := range []string{
		`"msg":"audit"`, `"action":"gap.accept"`, `"token":"operator"`, `"gap":"g1"`, `"cause":"silent"`, `"node":"n"`,
		`"from":"2027-01-17T12:00:00Z"`, `"to":"2027-01-17T13:00:00Z"`, `"reason":"it is gone"`,
	} {
		if strings.Count(p.log.String(), field) != 1 {
			t.Errorf("the audit log is %s, expected %s once", &p.log, field)
		}
	}
}

func TestTheAuditLogHasOnlyTheReasonThatStands(t *testing.T) {
	p := newGapPort(t)
	p.expect(t, "administrates-all", `PUT /v1/gaps/g1/accepted {"reason":" first "}`, http.StatusOK, `"accepted_for":"first"`)
	p.expect(t, "administrates-all", `PUT /v1/gaps/g1/accepted {"reason":"second"}`, http.StatusOK, `"accepted_for":"first"`)
	if log := p.log.String(); strings.Count(log, "gap.accept") != 1 || !strings.Contains(log, `"reason":"first"`) {
		t.Errorf("the audit log is %s", log)
	}
}

func TestARefusedAcceptanceChangesNothing(t *testing.T) {
	p := newGapPort(t)
	p.gaps = append(p.gaps, usage.Interval{ID: "g2", Reason: usage.Pending})
	p.expect(t, "reads-everything", acceptG1, http.StatusForbidden, "permission_denied")
	p.expect(t, "nobody-has-this-one", acceptG1, http.StatusUnauthorized, "")
	p.expect(t, "administrates-all", `PUT /v1/gaps/g9/accepted {"reason":"why"}`, http.StatusNotFound, `accept gap \"g9\": `+usage.ErrNoGap.Error())
	p.expect(t, "administrates-all", `PUT /v1/gaps/g2/accepted {"reason":"why"}`, http.StatusBadRequest, usage.ErrNotFinal.Error())
	withReason := func(bytes int) string { return `g1/accepted {"reason":"` + strings.Repeat("x", bytes) + `"}` }
	for request, problem := range map[string]string{
		"g1/accepted":                               "reason",
		`g1/accepted {"reason":5}`:                  "reason",
		"g1/accepted {}":                            "reason",
		`g1/accepted {"reason":" "}`:                "reason:",
		`g1/accepted {"reason":"a","dry_run":true}`: `\"dry_run\"`,
		withReason(257):                             "256",
		withReason(maxAcceptance):                   "4 KiB",
		`g1/accepted?force=1 {"reason":"a"}`:        `\"force\"`,
	} {
		body := p.expect(t, "administrates-all", "PUT /v1/gaps/"+request, http.StatusBadRequest, problem)
		golden.Text(t, fmt.Sprintf("%.44s (%d bytes)", request, len(request)), body)
	}
	if p.gaps[0].Accepted.At != 0 || strings.Contains(p.log.String(), "gap.accept") {
		t.Errorf("the gap is %+v, and the audit log is %s", p.gaps[0], &p.log)
	}
}

func TestAnAcceptanceThatIsNotSavedFailsAndIsAudited(t *testing.T) {
	p := newGapPort(t)
	p.notSaved = true
	p.expect(t, "administrates-all", acceptG1, http.StatusServiceUnavailable, usage.ErrNotSaved.Error())
	if !strings.Contains(p.log.String(), "gap.accept") {
		t.Errorf("the audit log is %q", &p.log)
	}
}

type readyCluster struct{ cluster }

func (readyCluster) NotReady() string { return "" }

func TestAdviceOfGaps(t *testing.T) {
	p := newGapPort(t)
	for i := range 6 {
		p.gaps = append(p.gaps, usage.Interval{ID: fmt.Sprint("later-", i), Reason: usage.Lost, From: p.gaps[0].From + 1})
	}
	o := &reportCollector{config: p.config}
	o.config.Ring = cluster{}
	if advice := checkup.OfGaps(o.openGaps(t.Context(), false)); len(advice) > 0 {
		t.Errorf("a node that is not ready advises %+v", advice)
	}
	o.config.Ring = readyCluster{}
	advice := checkup.OfGaps(o.openGaps(t.Context(), false))
	const first, last = "Usage reports of api are incomplete from 2027-01-17T12:00:00Z (gap g1): node n:", "Usage reports have 2 more open gaps."
	if len(advice) != 6 || !strings.HasPrefix(advice[0].Text, first) || advice[5].Text != last {
		t.Errorf("the advice is %+v", advice)
	}
}
