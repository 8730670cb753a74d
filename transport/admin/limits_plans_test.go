package admin

import (
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/report"
)

// Two plans have the names of read-only members.
const paidLimits = `limits:
- name: saas
  quota: 1000/month
  plans: {pro: {quota: 100000/month}, origin: {unlimited: true}, expired: {burst: 0}}
  plan_from: header:x-plan
  anchor_day: 1
  keep_usage: 7d
  overrides:
  - {key: acme, plan: pro, anchor_day: 17}
  - {key: billed, anchor_day: 5}
  - {key: boosted, quota: 5000/month, expires: 2099-01-01}
  - {key: early, plan: pro, expires: "2098-01-01T01:00:00+01:00"}
  - {key: forgiven, burst: 0, expires: 2020-01-01}
- {name: keys, rate: 1/s, secret: true}
- {name: plain, rate: 1/s}
`

func (a *audited) request(method, path, body string, header http.Header) (int, string) {
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, here+path, strings.NewReader(body))
	maps.Copy(r.Header, header)
	r.Header.Set("Authorization", "Bearer administrates-all")
	a.handler.ServeHTTP(w, r)
	return w.Code, strings.TrimSpace(w.Body.String())
}

func TestPlansAndExpiryInResponses(t *testing.T) {
	const file = `"version":0,"origin":"file"`
	_, got := newAudited(t, slog.LevelInfo, paidLimits).request("GET", "/v1/limits/saas", "", nil)
	want := `{"name":"saas","quota":"1000/month","anchor_day":1,` + file +
		`,"plans":{"expired":{"burst":0},"origin":{"unlimited":true},"pro":{"quota":"100000/month"}},"plan_from":"header:X-Plan","keep_usage":"7d","overrides":[` +
		`{"key":"acme","plan":"pro","anchor_day":17,` + file + `},` +
		`{"key":"billed","anchor_day":5,` + file + `},` +
		`{"key":"boosted","quota":"5000/month","expires":"2099-01-01T00:00:00Z",` + file + `},` +
		`{"key":"early","plan":"pro","expires":"2098-01-01T00:00:00Z",` + file + `},` +
		`{"key":"forgiven","burst":0,"expires":"2020-01-01T00:00:00Z","expired":true,` + file + `}]}`
	if got != want {
		t.Errorf("got\n%s\nexpected\n%s", got, want)
	}
}

func TestResponsesCanBePutBack(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, paidLimits)
	original := a.limits.Set()
	// The second round has the members of an edit: its node and time.
	for range 2 {
		for _, path := range []string{"", "/saas", "/keys", "/saas/overrides?key=acme", "/saas/overrides?key=billed", "/saas/overrides?key=boosted"} {
			_, body := a.request("GET", "/v1/limits"+path, "", nil)
			if status, got := a.request("PUT", "/v1/limits"+path, body, nil); status != http.StatusOK {
				t.Errorf("%s: %d %s", path, status, got)
			}
		}
	}
	for e := range original.Entries() {
		if now := a.limits.Set().Find(e.ID); (now == nil) != e.Expired(time.Now()) || now != nil && now.Terms != e.Terms {
			t.Errorf("%v was %s, and is %+v", e.ID, e.Describe(), now)
		}
	}
	for body, want := range map[string]string{
		`{"rate":"2/s","version":3}`:                     `\"version\" is not a field`,
		`{"rate":"2/s","origin":"file","brust":3}`:       `\"brust\" is not a field`,
		`{"rate":"2/s","origin":"file","rate":"3/s"}`:    `\"rate\" is given twice`,
		`{"rate":"2/s","origin":"file","overrides":[7]}`: `overrides[0]: `,
	} {
		if status, got := a.request("PUT", "/v1/limits/plain", body, nil); status != http.StatusBadRequest || !strings.Contains(got, want) {
			t.Errorf("%s: %d %s, expected %s", body, status, got, want)
		}
	}
}

// A released CLI writes back only the fields that it knows.
func TestReleasedCLIDropsNoFields(t *testing.T) {
	cli := http.Header{"User-Agent": {"Go-http-client/1.1"}, "Content-Type": {"application/json"}}
	for _, c := range []struct {
		path, body string
		header     http.Header
		lost       string
	}{
		{"saas", "name: saas\nquota: 5/month\n", cli, "plans, plan_from, anchor_day, keep_usage"},
		{"keys", "name: keys\nrate: 5/s\n", cli, "secret"},
		{"saas/overrides?key=acme", "key: acme\nquota: 5/month\n", cli, "plan, anchor_day"},
		{"saas/overrides?key=boosted", "key: boosted\nquota: 5/month\n", cli, "expires"},
		{"saas/overrides?key=new", "key: new\nquota: 5/month\n", cli, ""},
		{"plain", "name: plain\nrate: 5/s\n", cli, ""},
		{"keys", `{"rate":"5/s"}`, cli, ""},
		{"keys", "name: keys\nrate: 5/s\n", http.Header{"User-Agent": {"curl/8.5.0"}, "Content-Type": {"application/json"}}, ""},
	} {
		a := newAudited(t, slog.LevelInfo, paidLimits)
		before := a.limits.Set()
		_, got := a.request("PUT", "/v1/limits/"+c.path, c.body, c.header)
		if refused := c.lost != ""; (a.limits.Set() == before) != refused || strings.Contains(got, "would remove "+c.lost+", so") != refused {
			t.Errorf("%s %q: %s, expected a refusal for %q", c.path, c.body, got, c.lost)
		}
	}
}

func TestAuditOfPlansAndExpiry(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, "limits: [{name: a, quota: 5/month, anchor_day: 1, plans: {pro: {quota: 70/month}}}]")
	for _, c := range []struct {
		request       string
		before, after []string
	}{
		{`PUT /v1/limits/a {"quota":"5/month","anchor_day":2,"keep_usage":"7d","plan_from":"header:X-Plan","plans":{"pro":{"quota":"90/month"}}}`,
			[]string{"pro", "70/month", "anchor_day 1"}, []string{"pro", "90/month", "anchor_day 2", "keep_usage 7d", "header:X-Plan"}},
		{`PUT /v1/limits/a/overrides?key=k {"plan":"pro","expires":"2099-01-01"}`, []string{"none"}, []string{"plan pro", "2099-01-01T00:00:00Z"}},
		{`PUT /v1/limits/a/overrides?key=k {"anchor_day":9}`, []string{"plan pro"}, []string{"anchor_day 9"}},
	} {
		line := strings.Join(a.send(c.request), "\n")
		before, after, _ := strings.Cut(line, " -> ")
		for text, parts := range map[string][]string{before: c.before, after: c.after} {
			for _, part := range parts {
				if !strings.Contains(text, part) || strings.Contains(text, "burst 0") {
					t.Errorf("%s logs %q, expected %q and no burst", c.request, line, part)
				}
			}
		}
	}
}

func TestOverviewShowsPlansAndExpiry(t *testing.T) {
	set, err := limits.Parse([]byte(paidLimits), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	c := cluster{}
	unknown := func(n int) report.Report {
		return report.Report{Troubles: map[string]int{report.UnknownPlan + "saas": n, report.Lost + "plain": 1}}
	}
	var o Overview
	read(t, Handler(Config{
		Metrics: prometheus.NewRegistry(), Cluster: c, Ring: c, Connections: c, Reports: reporting{"a": unknown(2), "b": unknown(3)},
		Limits: limits.NewRegistry(limits.RegistryConfig{Read: set}),
	}), "/v1/overview", &o)
	l := o.Limits[len(o.Limits)-1]
	if l.Plans["pro"].Quota != "100000/month" || l.PlanFrom != "header:X-Plan" || l.KeepUsage != "7d" || l.Terms.AnchorDay != 1 ||
		l.Expiring != 2 || l.Expired != 1 || l.NextExpiry != "2098-01-01T00:00:00Z" {
		t.Errorf("saas is %+v", l)
	}
	onPlans := slices.DeleteFunc(o.Advice, func(a Advice) bool { return !strings.Contains(a.Text, "saas") })
	wantAdvice(t, "unknown plans", onPlans, "warning callers (5 ")
	// An override expires without an edit.
	later := (&reportCollector{}).cachedLimitOf(set, "saas").at(time.Date(2098, 6, 1, 0, 0, 0, 0, time.UTC))
	if later.Expiring != 1 || later.Expired != 2 || later.NextExpiry != "2099-01-01T00:00:00Z" {
		t.Errorf("later it is %+v", later)
	}
}

// The report of a has the form of v0.2.0, which counts a check under one limit and has no denied_by_other.
func TestOverviewAddsUpLimitsOfOneCheck(t *testing.T) {
	checks := func(name string, allowed, denied int, byOther []int) report.Limit {
		return report.Limit{Name: name, Allowed: history(allowed, 0), Denied: history(denied, 0), DeniedByOther: byOther}
	}
	var o Overview
	read(t, overviewOf(t, reporting{
		"a": {Total: checks("", 2, 1, nil), Limits: []report.Limit{checks("api", 2, 1, nil)}},
		"b": {Total: checks("", 5, 3, nil), Limits: []report.Limit{checks("api", 5, 3, nil), checks("idle", 5, 0, history(3, 0))}},
	}), "/v1/overview", &o)
	for i, l := range []report.Limit{o.Total, o.Limits[0].Limit, o.Limits[1].Limit} {
		if got, want := [3]int{sum(l.Allowed), sum(l.Denied), sum(l.DeniedByOther)}, [][3]int{{7, 4, 0}, {7, 4, 0}, {5, 0, 3}}[i]; got != want {
			t.Errorf("%q has %v allowed, denied and denied by another limit, expected %v", l.Name, got, want)
		}
	}
}

// The CLIs of v0.3.0 and v0.4.0 name only themselves, and later ones also the fields that they know.
func TestLaterCLIsDropNoFields(t *testing.T) {
	const file = "limits: [{name: a, quota: 5/day, notify_at: [80], max_pause: 1m, colocate_with: default}]"
	knowing := func(fields string) http.Header {
		return http.Header{"User-Agent": {"tokenring"}, "If-Match": {"*"}, "X-Ratelimit-Known-Fields": {fields}}
	}
	v3, v4 := http.Header{"User-Agent": {"tokenring"}}, http.Header{"User-Agent": {"tokenring"}, "If-Match": {"*"}}
	for _, c := range []struct {
		path, body string
		header     http.Header
		lost       string
	}{
		{"/a", `{"quota":"6/day"}`, v3, "max_pause, colocate_with, notify_at"},
		{"/a", `{"quota":"6/day"}`, v4, "max_pause, colocate_with"},
		{"/a", `{"quota":"6/day"}`, knowing("quota,notify_at,max_pause"), "colocate_with"},
		{"/a", `{"quota":"6/day"}`, knowing("quota,notify_at,max_pause,colocate_with"), ""},
		{"/a/overrides?key=k", `{"quota":"6/day"}`, v3, ""},
		{"", "limits: [{name: a, quota: 6/day}]", v3, `max_pause, colocate_with in limit \"a\"`},
		{"", "limits: [{name: b, quota: 6/day}]", v3, ""},
		{"", "limits: [{name: a, quota: 6/day}]", knowing("quota,notify_at,max_pause,colocate_with"), ""},
	} {
		a := newAudited(t, slog.LevelInfo, file)
		before := a.limits.Set()
		_, got := a.request("PUT", "/v1/limits"+c.path, c.body, c.header)
		if refused := c.lost != ""; (a.limits.Set() == before) != refused || strings.Contains(got, "would remove "+c.lost+", so") != refused {
			t.Errorf("%s %q with %v: %s, expected a refusal for %q", c.path, c.body, c.header, got, c.lost)
		}
	}
}
