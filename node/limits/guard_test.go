package limits

import (
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
)

// Each way in which a file can arrive leaves the customers their plan, and refuses or holds back the limit.
func TestNoPathDemotesCustomers(t *testing.T) {
	assign := func(t *testing.T, r *Registry) {
		must(t, r.PutOverride("", ID{"api", "paying"}, []byte(`{"plan":"pro","anchor_day":9}`)))
		must(t, r.PutOverride("", ID{"api", "trying"}, []byte(`{"plan":"max","expires":"2200-01-01"}`)))
	}
	const file = "limits: [{name: api, quota: 1000/month, anchor_day: 1, plans: {pro: {quota: 5000/month}, max: {quota: 9000/month}}}]"
	paths := map[string]func(t *testing.T, next string) *Registry{
		"apply": func(t *testing.T, next string) *Registry {
			r := newNode(t, "a", file).Registry
			if assign(t, r); r.Apply("", []byte(next), false) == nil {
				t.Error("it is accepted")
			}
			return r
		},
		"reload": func(t *testing.T, next string) *Registry {
			r := newNode(t, "a", file).Registry
			digest := r.FileDigest()
			if assign(t, r); r.TryReload(parse(t, next)) == nil || r.FileDigest() != digest {
				t.Error("it is accepted")
			}
			return r
		},
		"restart": func(t *testing.T, next string) *Registry {
			j := disk()
			assign(t, start(t, "a", file, j))
			start(t, "a", next, j)
			return start(t, "a", next, j)
		},
		"restart of a node that has missed the overrides": func(t *testing.T, next string) *Registry {
			j, other := disk(), newNode(t, "b", file)
			start(t, "a", file, j)
			assign(t, other.Registry)
			r := start(t, "a", next, j)
			(&testNode{Registry: r}).hear(t, other)
			for _, m := range r.Messages() {
				_, err := other.Merge(m)
				must(t, err)
			}
			return other.Registry
		},
		"rolling restart without journals": func(t *testing.T, next string) *Registry {
			old, first, last := newNode(t, "a", file), newNode(t, "b", next), newNode(t, "c", next)
			assign(t, old.Registry)
			for _, step := range [][2]*testNode{{old, first}, {first, last}} {
				page, _ := step[0].Page(step[1].ShardDigests(), 0)
				_, err := step[1].Merge(page)
				must(t, err)
			}
			return last.Registry
		},
	}
	for change, next := range map[string]string{
		"renamed plan":        strings.Replace(file, "pro:", "business:", 1),
		"plan of a boost":     strings.Replace(file, "max:", "top:", 1),
		"no billing days":     strings.Replace(file, "anchor_day: 1, ", "", 1),
		"a rate in its place": "limits: [{name: api, rate: 1/s}]",
	} {
		for name, path := range paths {
			t.Run(change+"/"+name, func(t *testing.T) {
				set := path(t, next).Set()
				if got := chosen(set, "paying", "", 0) + "; " + chosen(set, "trying", "", 0); got != "pro: 5000, day 9; max: 9000, day 1" {
					t.Errorf("the customers get %s", got)
				}
			})
		}
	}
}

func TestARefusedFileAppliesOnceItsPlanIsFree(t *testing.T) {
	r, next := newNode(t, "a", customersFile).Registry, strings.NewReplacer("max", "top", "9000", "8000").Replace(customersFile)
	must(t, r.PutOverride("", ID{"api", "k"}, []byte(`{"plan":"max"}`)))
	if err := r.TryReload(parse(t, next)); err == nil || !strings.Contains(err.Error(), `"max" is not defined`) {
		t.Fatalf("the reload: %v", err)
	}
	must(t, r.Delete("", ID{"api", "k"}))
	must(t, r.TryReload(parse(t, next)))
	wantQuotas(t, r, "afterwards", map[string]int64{"10.1.2.3": 8000})
}

func TestAThrottleCannotRefillTheMonth(t *testing.T) {
	const file, throttle = "limits: [{name: api, quota: 1000/month, overrides: []}]", "{key: k, quota: 1/s, expires: 2200-01-01}"
	r, throttled := newNode(t, "a", file).Registry, strings.Replace(file, "[]", "["+throttle+"]", 1)
	for path, err := range map[string]error{
		"PUT":    r.PutOverride("", ID{"api", "k"}, []byte(throttle)),
		"PATCH":  r.PatchOverride("", ID{"api", "k"}, []byte("{quota: 1/s, expires: 2200-01-01}")),
		"apply":  r.Apply("", []byte(throttled), false),
		"reload": r.TryReload(parse(t, throttled)),
	} {
		golden.Error(t, path, err)
	}
	if w := parse(t, throttled).Warnings(); len(w) != 1 {
		t.Errorf("a file at the start has the warnings %v", w)
	}
	boostBy(t, r, "k", 1, time.Hour)
	must(t, r.PutOverride("", ID{"api", "j"}, []byte("{quota: 1/year, expires: 2200-01-01}")))
}

// Also on a node that reads the file later, and after a rollback.
func TestAFileEditKeepsWhatCommandsHaveSet(t *testing.T) {
	const file = "limits: [{name: api, quota: 1000/month, on_failure: deny, plans: {pro: {quota: 5000/month}, old: {burst: 0}}}]"
	next := strings.NewReplacer("deny", "local", "5000", "6000", ", old: {burst: 0}", "").Replace(file)
	a, b := newNode(t, "a", file), newNode(t, "b", file)
	const commanded = "quota: 2000/month, keep_usage: 32d, plans: {team: {unlimited: true}, "
	must(t, a.PutLimit("", "api", []byte("{on_failure: deny, "+commanded+"pro: {quota: 5000/month}, old: {burst: 0}}}")))
	before := a.Set().Find(ID{Limit: "api"}).Describe()
	after := parse(t, "limits: [{name: api, on_failure: local, "+commanded+"pro: {quota: 6000/month}}}]").Find(ID{Limit: "api"}).Describe()
	for _, step := range [][2]string{{next, after}, {file, before}} {
		must(t, a.TryReload(parse(t, step[0])))
		b.hear(t, a)
		var log strings.Builder
		b.config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		must(t, b.TryReload(parse(t, step[0])))
		if strings.Contains(log.String(), "level=WARN") {
			t.Errorf("the node that reads the file later has logged %s", &log)
		}
		a.hear(t, b)
		for _, n := range []*testNode{a, b} {
			if got := n.Set().Find(ID{Limit: "api"}).Describe(); got != step[1] {
				t.Errorf("%s has %s, expected %s", n.config.Node, got, step[1])
			}
		}
	}
}

func TestKeepUsageBeyondOnePeriod(t *testing.T) {
	for fields, warnings := range map[string]int{
		"1000/month, keep_usage: 400d": 1, "1000/month, keep_usage: 60d": 1, "1000/day, keep_usage: 35d": 1, "1000/m, keep_usage: 35d": 1,
		"1000/month, keep_usage: 35d": 0, "1000/day, keep_usage: 25h": 0, "1000/year, keep_usage: 400d": 0,
	} {
		if w := parse(t, "limits: [{name: api, quota: "+fields+"}]").Warnings(); len(w) != warnings {
			t.Errorf("%s: %v", fields, w)
		}
	}
}

func TestFileDigestIgnoresOnlyTheForm(t *testing.T) {
	digest := func(file string) uint32 { return newNode(t, "a", file).FileDigest() }
	same := digest("limits: [{name: a, rate: 60/minute}, {name: b, rate: 1/s, overrides: [{key: k, burst: 2}]}]")
	for file, equal := range map[string]bool{
		"# a comment\nlimits: [{name: b, rate: 1/s, overrides: [{key: k, burst: 2}]}, {name: a, rate: 60/m}]":  true,
		"limits: [{name: a, rate: 60/m}, {name: b, rate: 1/s, overrides: [{key: j, burst: 2}]}]":               false,
		"limits: [{name: a, rate: 60/m, shadow: true}, {name: b, rate: 1/s, overrides: [{key: k, burst: 2}]}]": false,
	} {
		if (digest(file) == same) != equal {
			t.Errorf("%s: expected equal %t", file, equal)
		}
	}
}

func TestWarningOfAZoneThatEndsThePeriod(t *testing.T) {
	for _, c := range []struct {
		fields, zone string
		at           time.Duration // since January 1, in UTC
		ends         bool
	}{
		{"9/day, keep_usage: 1d", "Asia/Tokyo", 15 * time.Hour, true},
		{"9/day, keep_usage: 1d", "Asia/Tokyo", 14 * time.Hour, false},
		{"9/day, keep_usage: 1d", "America/Lima", time.Hour, false},
		{"9/day, keep_usage: 1d", "Pacific/Auckland", 15 * time.Hour, false}, // its next day overlaps most of this one
		{"9/day", "Asia/Tokyo", 15 * time.Hour, false},                       // the usage is carried over
		{"9/month, keep_usage: 32d", "Asia/Tokyo", 15 * time.Hour, false},
		{"9/month, keep_usage: 32d", "Asia/Tokyo", (30*24 + 15) * time.Hour, true},
		{"9/month, anchor_day: 1", "Asia/Tokyo", 15 * time.Hour, true}, // a caller may have named the 2nd
		{"9/month, anchor_day: 1", "Asia/Tokyo", 14 * time.Hour, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(c.at)
			var log strings.Builder
			r := newNode(t, "a", "limits: [{name: api, quota: "+c.fields+"}]")
			r.config.Logger = slog.New(slog.NewTextHandler(&log, nil))
			must(t, r.PutLimit("", "api", []byte("{quota: "+c.fields+", timezone: "+c.zone+"}")))
			warning := regexp.MustCompile(`level=WARN .* field=timezone`).FindString(log.String())
			warned := warning != ""
			if warned != c.ends {
				t.Errorf("%+v: the log is %s", c, &log)
			}
			if warned {
				golden.Text(t, "", warning)
			}
		})
	}
}
