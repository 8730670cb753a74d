package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
)

// reporting has the reports of a few nodes, by id.
type reporting map[string]report.Report

func (r reporting) Report(string) report.Report { return r["b"] }

func (r reporting) Inquire(_ context.Context, of members.Member, _ string) (report.Report, error) {
	switch of.ID {
	case "c":
		return report.Report{}, report.ErrTooOld
	case "f":
		return report.Report{}, errors.New("connect: refused")
	}
	return r[of.ID], nil
}

// history returns a history of a minute that ends with these figures.
func history(last ...int) []int {
	return append(make([]int, report.Steps-len(last)), last...)
}

func overviewOf(t *testing.T, r reporting) http.Handler {
	t.Helper()
	set, err := limits.Parse([]byte("limits: [{name: api, rate: 5/s, overrides: [{key: vip, burst: 50}]}, {name: idle, rate: 1/s, shadow: true}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	c := cluster{connected: map[uint64]bool{2: true}}
	return Handler(Config{
		Metrics: prometheus.NewRegistry(), Cluster: c, Ring: c, Connections: c, Reports: r,
		Limits: limits.NewRegistry(limits.RegistryConfig{Read: set}),
		Counts: func(limit string) bool { return limit != "apo" },
	})
}

func read(t *testing.T, h http.Handler, path string, into any) {
	t.Helper()
	w := ask(h, http.MethodGet, path)
	if err := json.Unmarshal(w.Body.Bytes(), into); err != nil || w.Code != http.StatusOK {
		t.Fatalf("%s: %d %s, %v", path, w.Code, w.Body, err)
	}
}

func TestOverviewAddsUpAllNodes(t *testing.T) {
	at := time.Date(2026, 12, 18, 12, 0, 0, 0, time.UTC)
	dead := report.Event{Time: at, Level: "WARN", Text: "member is dead", About: "member=e", Count: 1}
	later := dead
	later.Time = at.Add(time.Second)
	api := func(allowed, denied int) report.Limit {
		return report.Limit{Name: "api", Allowed: history(allowed, 0), Denied: history(denied, 0), Degraded: history(0, 0)}
	}
	fast, slow := make([]int, len(node.DurationBounds)+1), make([]int, len(node.DurationBounds)+1)
	fast[0], slow[9] = 99, 1 // up to 1 µs, and from 0.5 to 1 ms
	h := overviewOf(t, reporting{
		"b": {
			Partitions: 10, Copied: 10, Limits: []report.Limit{api(5, 1)}, Total: api(5, 1), Latency: [][]int{fast},
			Denied: []node.DeniedKey{{Limit: "api", Key: "x", Denied: 3}, {Limit: "api", Key: "y", Denied: 4}}, Events: []report.Event{dead},
		},
		"a": {
			Partitions: 10, Copied: 10, Limits: []report.Limit{api(7, 2)}, Total: api(7, 2), Latency: [][]int{slow},
			Denied: []node.DeniedKey{{Limit: "api", Key: "x", Denied: 2}}, Events: []report.Event{later},
		},
	})
	var o Overview
	read(t, h, "/v1/overview", &o)
	if got := o.Total.Allowed[report.Steps-2]; got != 12 {
		t.Errorf("%d checks were allowed in the last whole step, want 12", got)
	}
	var names []string
	for _, l := range o.Limits {
		names = append(names, l.Name)
	}
	if want := []string{"api", "default", "idle"}; !slices.Equal(names, want) {
		t.Errorf("the limits are %v, want %v", names, want)
	} else if l := o.Limits[0]; l.Allowed[report.Steps-2] != 12 || l.Denied[report.Steps-2] != 3 || l.Terms.Rate != "5/s" || !l.Overridden || !o.Limits[2].Shadow {
		t.Errorf("api has %+v with %+v", l, l.Terms)
	}
	if want := []node.DeniedKey{{Limit: "api", Key: "x", Denied: 5}, {Limit: "api", Key: "y", Denied: 4}}; !reflect.DeepEqual(o.Denied, want) {
		t.Errorf("denied most are %v, want %v", o.Denied, want)
	}
	if len(o.Events) != 1 || !slices.Equal(o.Events[0].Nodes, []string{"b", "a"}) || !o.Events[0].Time.Equal(later.Time) {
		t.Errorf("the events are %+v, want one of both nodes", o.Events)
	}
	if half, slowest := o.Median[0], o.Slowest[0]; half > 1e-6 || slowest > 1e-6 {
		t.Errorf("half took %v and 99 of 100 took %v, want 1 µs at most", half, slowest)
	}
	if got, want := o.Missing, []Missing{{"c", report.ErrTooOld.Error()}, {"f", "connect: refused"}}; !reflect.DeepEqual(got, want) {
		t.Errorf("missing are %v, want %v", got, want)
	}
	var top Top
	read(t, h, "/v1/top?limit=api", &top)
	if len(top.Keys) != 2 || top.Keys[0] != (node.DeniedKey{Limit: "api", Key: "x", Denied: 5}) || !slices.Contains(top.Missing, Missing{"e", "it is dead"}) {
		t.Errorf("the top of api is %+v", top)
	}
}

// Shadow denials are added up apart from real ones, and a node that is too old to report them is named.
func TestShadowDenials(t *testing.T) {
	keys := func(key string, n int64) []node.DeniedKey {
		return []node.DeniedKey{{Limit: "idle", Key: key, Denied: n}}
	}
	idle := func(n int) []report.Limit {
		return []report.Limit{{Name: "idle", Allowed: history(n, 0), Denied: history(0), ShadowDenied: history(n, 0)}}
	}
	r := reporting{"a": {ShadowDenied: keys("x", 2), Limits: idle(2)}, "b": {ShadowDenied: keys("x", 3), Denied: keys("x", 1), Limits: idle(3)}}
	var top Top
	var o Overview
	read(t, overviewOf(t, r), "/v1/top?limit=idle", &top)
	read(t, overviewOf(t, r), "/v1/overview", &o)
	if !slices.Equal(top.ShadowKeys, keys("x", 5)) || !slices.Equal(top.Keys, keys("x", 1)) || slices.Contains(top.ShadowMissing, "a") {
		t.Errorf("top is %+v", top)
	}
	if !slices.Equal(o.ShadowDenied, keys("x", 5)) || !slices.Equal(o.Denied, keys("x", 1)) || sum(o.Limits[0].ShadowDenied) != 5 {
		t.Errorf("the overview has %v in shadow mode, %v denied, and %+v", o.ShadowDenied, o.Denied, o.Limits[0])
	}
	r["a"] = report.Report{}
	read(t, overviewOf(t, r), "/v1/top?limit=idle", &top)
	read(t, overviewOf(t, r), "/v1/overview", &o)
	if !slices.Contains(top.ShadowMissing, "a") {
		t.Errorf("beside an older node, top is %+v", top)
	}
	onShadow := slices.DeleteFunc(o.Advice, func(a Advice) bool { return !strings.Contains(a.Text, "shadow") })
	wantAdvice(t, "beside an older node", onShadow, "ok versions")
}

func TestDeletedLimitIsMarked(t *testing.T) {
	var o Overview
	read(t, overviewOf(t, reporting{"b": {Limits: []report.Limit{{Name: "apo"}, {Name: "inline"}, {Name: "api"}}}}), "/v1/overview", &o)
	for _, l := range o.Limits {
		if l.Deleted != (l.Name == "apo") {
			t.Errorf("%s: deleted is %t", l.Name, l.Deleted)
		}
	}
}

// With Redis, nodes own no buckets, so advice speaks neither of owners nor of replicas.
func TestAdviceWithRedis(t *testing.T) {
	all := []nodeReport{{"a", report.Report{Total: report.Limit{Degraded: history(1, 1, 1, 1, 1)}}, nil}}
	got := advise(all, []NodeFigures{{Member: Member{ID: "a", State: "active"}}, {Member: Member{ID: "b", State: "dead"}}}, true)
	if len(got) != 2 || !strings.Contains(got[0].Text, "buckets are in Redis") || !strings.Contains(got[1].Text, "Redis did not respond") {
		t.Errorf("the advice is %+v", got)
	}
}

func TestTopRefusals(t *testing.T) {
	h := overviewOf(t, reporting{})
	for path, want := range map[string]string{
		"/v1/top":                      `400 {"error":{"code":"invalid_argument"}}`,
		"/v1/top?limit=api&key=x":      `400 {"error":{"code":"invalid_argument","reason":"invalid_fields","unknown_fields":["key"]}}`,
		"/v1/top?limit=api&by=x":       `400 {"error":{"code":"invalid_argument"}}`,
		"/v1/top?limit=api&limit=idle": `400 {"error":{"code":"invalid_argument"}}`,
		"/v1/top?limit=apo":            `404 {"error":{"code":"unknown_limit"}}`,
		"/v1/top?limit=inline":         `200 {"limit":"inline","keys":[],"missing":[{"node":"c","why":"` + report.ErrTooOld.Error() + `"},{"node":"f","why":"connect: refused"},{"node":"e","why":"it is dead"}],"shadow_keys":[]}`,
	} {
		w := ask(h, http.MethodGet, path)
		if got := fmt.Sprintf("%d %s", w.Code, strings.TrimSpace(cutMessage(t, path, w.Body.String()))); got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
}

func TestPercentile(t *testing.T) {
	counts := func(at map[int]int) []int {
		all := make([]int, len(node.DurationBounds)+1)
		for i, n := range at {
			all[i] = n
		}
		return all
	}
	last := len(node.DurationBounds) - 1
	for _, c := range []struct {
		counts []int
		part   float64
		want   float64
	}{
		{nil, 0.5, 0},
		{counts(map[int]int{0: 10}), 0.5, 0.5e-6},
		{counts(map[int]int{0: 10, 2: 10}), 0.75, 3.75e-6}, // in the middle from 2.5 to 5 µs
		{counts(map[int]int{last + 1: 3}), 0.5, node.DurationBounds[last]},
	} {
		if got := percentile(c.counts, c.part); math.Abs(got-c.want) > 1e-12 {
			t.Errorf("percentile %v of %v is %v, want %v", c.part, c.counts, got, c.want)
		}
	}
}

// Warnings come first, and a planned or harmless event is none.
func TestAdvice(t *testing.T) {
	with := func(change func(*report.Report)) report.Report {
		r := report.Report{Version: "v1.0.0", Up: 3600, Partitions: 10, Copied: 10}
		change(&r)
		return r
	}
	well := with(func(*report.Report) {})
	unready := func(up int64) report.Report {
		return with(func(r *report.Report) { r.Up, r.NotReady = up, "waiting for 3 of 10 partitions" })
	}
	trouble := func(kind string, n int) report.Report {
		return with(func(r *report.Report) { r.Troubles = map[string]int{kind: n} })
	}
	degraded := func(last ...int) report.Report {
		return with(func(r *report.Report) { r.Total.Degraded = history(last...) })
	}
	silent := errors.New("no answer")
	node := func(id, state string) NodeFigures {
		return NodeFigures{Member: Member{ID: id, State: state, Addr: id + ":7947"}}
	}
	a, b, c := node("a", "active"), node("b", "active"), node("c", "active")
	longSilent := node("b", "suspect")
	longSilent.SilentS = 60
	for _, test := range []struct {
		what  string
		all   []nodeReport
		nodes []NodeFigures
		want  []string // see wantAdvice
	}{
		{"all well", []nodeReport{{"a", well, nil}, {"b", well, nil}}, []NodeFigures{a, b}, nil},
		{"one node alone", []nodeReport{{"a", with(func(r *report.Report) { r.Copied = 0 }), nil}}, []NodeFigures{a}, nil},

		{"killed a moment ago", []nodeReport{{"a", well, nil}, {"b", report.Report{}, silent}, {"c", well, nil}}, []NodeFigures{a, node("b", "suspect"), c},
			[]string{"ok members b is"}},
		{"killed", []nodeReport{{"a", well, nil}, {"c", well, nil}}, []NodeFigures{a, node("b", "dead"), c}, []string{"warning dead-members b."}},
		{"killed while it was asked", []nodeReport{{"a", well, nil}, {"b", report.Report{}, silent}, {"c", well, nil}}, []NodeFigures{a, node("b", "dead"), c},
			[]string{"warning dead-members b."}},
		{"stopped while it was asked", []nodeReport{{"a", well, nil}, {"b", report.Report{}, silent}}, []NodeFigures{a}, nil},
		{"one is left", []nodeReport{{"a", well, nil}}, []NodeFigures{a, node("b", "dead")}, []string{"warning dead-members b.", "warning dead-members Only a"}},
		{"not reached", []nodeReport{{"a", well, nil}, {"b", report.Report{}, silent}}, []NodeFigures{a, longSilent},
			[]string{"warning members no answer"}},
		{"starting", []nodeReport{{"a", well, nil}, {"b", unready(3), nil}, {"c", unready(3), nil}}, []NodeFigures{a, node("b", "joining"), c},
			[]string{"ok members b is", "ok members c is"}},
		{"does not get ready", []nodeReport{{"a", well, nil}, {"b", unready(90), nil}}, []NodeFigures{a, node("b", "joining")}, []string{"warning members waiting for 3 of 10"}},
		{"leaving", []nodeReport{{"a", well, nil}, {"b", unready(3600), nil}}, []NodeFigures{a, node("b", "leaving")}, []string{"ok members b is"}},
		{"connections", []nodeReport{{"a", with(func(r *report.Report) { r.Warning = "b cannot connect" }), nil}}, []NodeFigures{a}, []string{"warning links a: b cannot connect"}},
		{"connections of two", []nodeReport{{"a", with(func(r *report.Report) { r.Warning = "c is not reached" }), nil}, {"b", with(func(r *report.Report) { r.Warning = "c is not reached" }), nil}},
			[]NodeFigures{a, b}, []string{"warning links a, b: c is not reached"}},
		{"no UDP", []nodeReport{{"a", with(func(r *report.Report) { r.OverTCP = 1 }), nil}}, []NodeFigures{a}, []string{"ok links TCP"}},

		{"upgrade", []nodeReport{{"a", well, nil}, {"b", with(func(r *report.Report) { r.Version = "v1.1.0" }), nil}, {"c", report.Report{}, report.ErrTooOld}},
			[]NodeFigures{a, b, c}, []string{"ok versions on c", "ok versions v1.0.0 on a; v1.1.0 on b"}},
		{"copies", []nodeReport{{"a", with(func(r *report.Report) { r.Copied = 4 }), nil}}, []NodeFigures{a}, []string{"ok replication 40%"}},
		{"late copies", []nodeReport{{"a", with(func(r *report.Report) { r.Lag = 12 }), nil}}, []NodeFigures{a}, []string{"ok replication 12 seconds"}},

		{"degraded for a moment", []nodeReport{{"a", degraded(7, 3, 0), nil}}, []NodeFigures{a}, []string{"ok degraded 10"}},
		{"degraded by two nodes", []nodeReport{{"a", degraded(1, 0, 1, 0, 1, 0), nil}, {"b", degraded(0, 1, 0, 1, 0, 0), nil}}, []NodeFigures{a, b},
			[]string{"warning degraded 5"}},
		{"degraded long ago", []nodeReport{{"a", degraded(append([]int{9}, make([]int, time.Minute/report.Step)...)...), nil}}, []NodeFigures{a}, nil},

		{"no room", []nodeReport{{"a", trouble(report.Dropped, 5), nil}, {"b", trouble(report.Dropped, 2), nil}}, []NodeFigures{a, b},
			[]string{"warning capacity (7"}},
		{"limits file", []nodeReport{{"a", trouble(report.FileRefused, 1), nil}}, []NodeFigures{a},
			[]string{"warning files (on a)"}},
		{"limits for Envoy", []nodeReport{{"a", trouble(report.EnvoyRefused, 1), nil}}, []NodeFigures{a},
			[]string{"warning files (on a)"}},
		{"invalid Envoy rules from the start", []nodeReport{{"a", with(func(r *report.Report) {
			r.Troubles, r.EnvoyRules = map[string]int{report.EnvoyRefused: 1}, report.RulesMissing
		}), nil}}, []NodeFigures{a}, []string{"warning files on a"}},
		{"unready without Envoy rules", []nodeReport{{"a", with(func(r *report.Report) { r.Up, r.NotReady, r.EnvoyRules = 3, "no domain", report.RulesEmpty }), nil}},
			[]NodeFigures{a}, []string{"warning members no domain", "warning files on a"}},
		{"undefined limits", []nodeReport{{"a", with(func(r *report.Report) {
			r.Troubles, r.Undefined = map[string]int{report.UnknownLimit: 3}, map[string]int{"a\nb": 1, "lgin": 2}
		}), nil}}, []NodeFigures{a}, []string{`warning callers "lgin", "a\nb" (3`}},
	} {
		wantAdvice(t, test.what, advise(test.all, test.nodes, false), test.want...)
	}
}

// The page may load nothing from elsewhere, and run no script but its own.
func TestPage(t *testing.T) {
	h := overviewOf(t, reporting{})
	for path, kind := range map[string]string{"/": "text/html", "/page.js": "text/javascript", "/page.css": "text/css", "/favicon.ico": "image/svg+xml"} {
		w := ask(h, http.MethodGet, path)
		if w.Code != http.StatusOK || !strings.HasPrefix(w.Header().Get("Content-Type"), kind) {
			t.Errorf("%s: %d, %s, want %s", path, w.Code, w.Header().Get("Content-Type"), kind)
		}
		if got := w.Header().Get("Content-Security-Policy"); !strings.HasPrefix(got, "default-src 'none'; script-src 'self';") || strings.Contains(got, "unsafe") {
			t.Errorf("%s has the policy %q", path, got)
		}
	}
}
