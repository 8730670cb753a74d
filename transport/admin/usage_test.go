package admin

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/identity"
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
		{"api?period=last", 400, invalid + `period: \"last\" is not a period: expected current or previous`},
		{"api?period=current&period=previous", 400, invalid + "period: given 2 times"},
		{"api?keys=a", 400, invalid + `unknown parameter \"keys\": expected period, above, key or cursor`},
		{"api?key=", 400, invalid + "key: it is empty"},
		{"api?above=0.8", 400, invalid + `above: \"0.8\" is not a whole percentage`},
		{"api?above=", 400, invalid + `above: \"\" is not a whole percentage`},
		{"api?cursor=%zz", 400, invalid + "query: "},
	} {
		r, w := httptest.NewRequest("GET", here+"/v1/usage/"+c.path, nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer reads-everything")
		if h.ServeHTTP(w, r); w.Code != c.status || !strings.HasPrefix(w.Body.String(), c.body) {
			t.Errorf("%s: %d %s, expected %d %s", c.path, w.Code, w.Body, c.status, c.body)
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
