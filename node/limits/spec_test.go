package limits

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/test/support/golden"
)

func kind(t *testing.T, text string, burst int64) bucket.Limit {
	t.Helper()
	l, err := bucket.LimitOf(text, 0, 0, burst)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestQuotasAndPlacesInAFile(t *testing.T) {
	for text, want := range map[string]struct {
		limit bucket.Limit
		terms string
	}{
		"quota: 10000/day":                        {kind(t, "quota day UTC", 10000), "quota 10000/day"},
		"quota: 10000/d, timezone: Europe/Berlin": {kind(t, "quota day Europe/Berlin", 10000), "quota 10000/day Europe/Berlin"},
		`quota: "007/month", timezone: UTC`:       {kind(t, "quota month UTC", 7), "quota 7/month"},
		"quota: 5/w":                              {kind(t, "quota week UTC", 5), "quota 5/week"},
		"quota: 5/year":                           {kind(t, "quota year UTC", 5), "quota 5/year"},
		"quota: 5/s":                              {kind(t, "quota 1s", 5), "quota 5/second"},
		"quota: 5/minute":                         {kind(t, "quota 1m0s", 5), "quota 5/minute"},
		"quota: 5/h, timezone: Asia/Kolkata":      {kind(t, "quota 1h0m0s", 5), "quota 5/hour Asia/Kolkata"},
		"quota: 5/15m":                            {kind(t, "quota 15m0s", 5), "quota 5/15m"},
		"quota: 5/720h":                           {kind(t, "quota 720h0m0s", 5), "quota 5/720h"},
		"quota: 5/1d, timezone: Asia/Tokyo":       {kind(t, "quota day Asia/Tokyo", 5), "quota 5/day Asia/Tokyo"},
		"quota: 5/1w":                             {kind(t, "quota week UTC", 5), "quota 5/week"},
		"quota: 5/30d":                            {kind(t, "quota 720h0m0s", 5), "quota 5/720h"},
		"concurrent: 4":                           {kind(t, "hold 1m0s", 4), "concurrent 4, hold 1m"},
		"concurrent: 4.0, hold: 60s":              {kind(t, "hold 1m0s", 4), "concurrent 4, hold 1m"},
		`concurrent: "10000", hold: 90s, on_failure: local`: {kind(t, "hold 1m30s", 10000), "concurrent 10000, hold 1m30s"},
	} {
		set, err := Parse([]byte("limits: [{name: a, "+text+"}]"), Allow)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		e := set.Find(ID{Limit: "a"})
		if r := set.Resolve("a", "k"); r.Limit != want.limit || e.Terms.String() != want.terms {
			t.Errorf("%s: %s %+v, want %s %+v", text, e.Terms.String(), r.Limit.Kind(), want.terms, want.limit.Kind())
		}
		// What is shown can be written into a file again.
		again := Terms{Quota: e.Quota, Timezone: e.Timezone, Concurrent: e.Concurrent, Hold: e.Hold}
		if l, err := again.parseLimit(&again); err != nil || l != want.limit {
			t.Errorf("%s: read again it is %+v, %v", text, l, err)
		}
	}
}

func TestQuotasAndPlacesThatCannotBe(t *testing.T) {
	for fields, field := range map[string]string{
		"quota: 5":                                       "quota",
		"quota: [5]":                                     "quota",
		"quota: -1/day":                                  "quota",
		"quota: 5/fortnight":                             "quota",
		"quota: -5/day":                                  "quota",
		"quota: 5/1us":                                   "quota",
		"quota: 99999999999999999999/day":                "quota",
		"quota: 5/day, timezone: Mars":                   "timezone",
		"quota: 5/day, timezone: europe/berlin":          "timezone",
		"quota: 5/day, timezone: america/new york":       "timezone",
		`quota: 5/day, timezone: ""`:                     "timezone",
		"quota: 5/day, overrides: [{key: k, burst: 9}]":  "overrides[0].burst",
		"quota: 5/day, timezone: local":                  "timezone",
		"quota: 5/day, timezone: Local":                  "timezone",
		"quota: 5/day, timezone: ../passwd":              "timezone",
		"quota: 5/day, rate: 1/s":                        "quota",
		"quota: 5/day, burst: 5":                         "quota",
		"quota: 5/day, unlimited: true":                  "unlimited",
		"quota: 5/day, hold: 5s":                         "hold",
		"rate: 5/s, timezone: UTC":                       "timezone",
		"concurrent: 0":                                  "concurrent",
		"concurrent: 10001":                              "concurrent",
		"concurrent: many":                               "concurrent",
		"concurrent: 4, hold: 60":                        "hold",
		"concurrent: 4, hold: 0s":                        "hold",
		"concurrent: 4, quota: 5/day":                    "concurrent",
		"quota: 5/day, overrides: [{key: k, rate: 1/s}]": "overrides[0]",
		"quota: 5/day, overrides: [{key: k, quota: 9/day, timezone: UTC}]": "overrides[0]",
		"rate: 5/s, overrides: [{key: k, concurrent: 3}]":                  "overrides[0]",
	} {
		wantFault(t, fields, field)
	}
}

func TestOverridesOfQuotasAndPlaces(t *testing.T) {
	set, err := Parse([]byte(`limits:
  - {name: daily, quota: 5/day, timezone: Asia/Tokyo, overrides: [{key: vip, quota: 50/week}, {key: free, unlimited: true}, {key: banned, burst: 0}]}
  - {name: reports, concurrent: 2, hold: 1h, overrides: [{key: vip, concurrent: 9}]}
  - {name: open, unlimited: true, overrides: [{key: slow, concurrent: 1}]}`), Allow)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		limit, key string
		want       bucket.Limit
	}{
		{"daily", "any", kind(t, "quota day Asia/Tokyo", 5)}, {"daily", "vip", kind(t, "quota week Asia/Tokyo", 50)},
		{"reports", "vip", kind(t, "hold 1h0m0s", 9)}, {"open", "slow", kind(t, "hold 1m0s", 1)},
	} {
		if got := set.Resolve(c.limit, c.key).Limit; got != c.want {
			t.Errorf("%s for %s is %q with %d, want %q with %d", c.limit, c.key, got.Kind(), got.Burst(), c.want.Kind(), c.want.Burst())
		}
	}
	if r := set.Resolve("daily", "banned"); r.Limit.Burst() != 0 || r.Unlimited {
		t.Errorf("an override with a burst of 0: %+v", r)
	}
}

// A command cannot leave an override of another kind behind. If edits meet that do, the limit itself counts.
func TestChangeOfTheKind(t *testing.T) {
	r := NewRegistry(RegistryConfig{Node: "a"})
	put := func(id ID, body string) error {
		if id.Key == "" {
			return r.PutLimit("", id.Limit, []byte(body))
		}
		return r.PutOverride("", id, []byte(body))
	}
	if err := errors.Join(put(ID{Limit: "api"}, `{"rate":"1/s"}`), put(ID{"api", "vip"}, `{"rate":"9/s"}`)); err != nil {
		t.Fatal(err)
	}
	err := put(ID{Limit: "api"}, `{"quota":"5/day"}`)
	golden.Error(t, "another kind than that of an override", err)
	if err := put(ID{Limit: "api"}, `{"quota":"5/day","overrides":[{"key":"vip","quota":"7/day"}]}`); err != nil {
		t.Error(err)
	}
	if got := r.Set().Resolve("api", "vip").Limit.Burst(); got != 7 {
		t.Errorf("the override has %d tokens, want 7", got)
	}
	golden.Error(t, "an override of another kind", put(ID{"api", "other"}, `{"rate":"9/s"}`))
	late := fmt.Sprintf(`{"edits":[{"limit":"api","key":"late","rate":"9/s","burst":9,"version":%d,"node":"b"}]}`, r.version+1)
	if _, err := r.Merge([]byte(late)); err != nil {
		t.Fatal(err)
	}
	if rule := r.Set().Resolve("api", "late"); rule.Limit.Burst() != 5 || r.Set().Override("api", "late") != "" {
		t.Errorf("an override of another kind counts: %+v", rule)
	}
	// It is not shown either, so what is shown is a valid file.
	if r.Set().Find(ID{"api", "late"}) != nil || slices.ContainsFunc(slices.Collect(r.Set().Entries()), func(e *Entry) bool { return e.Key == "late" }) {
		t.Error("an override of another kind is shown")
	}
	if err := put(ID{Limit: "api"}, `{"quota":"6/day"}`); err != nil {
		t.Errorf("an override that does not count is in the way: %v", err)
	}
}

// Older members would take a quota for a limit that denies everything. So a command waits for their upgrade.
func TestKindsNeedNewMembers(t *testing.T) {
	required := 0
	older := []string{"old"}
	r := NewRegistry(RegistryConfig{
		Node: "a", Older: func(version int) []string {
			if version < protocol.Quotas {
				return nil
			}
			return older
		}, Require: func(version int) { required = version },
	})
	for _, body := range []string{`{"quota":"5/day"}`, `{"concurrent":5}`} {
		err := r.PutLimit("", "new", []byte(body))
		if _, ok := errors.AsType[*OlderNodesError](err); !ok || !strings.Contains(err.Error(), "upgrade old first") || required != 0 {
			t.Errorf("%s: %v, and version %d is required", body, err, required)
		}
	}
	older = nil
	if err := r.PutLimit("", "new", []byte(`{"quota":"5/day"}`)); err != nil || required != protocol.Quotas || r.Set().Needs() != protocol.Quotas {
		t.Errorf("%v, version %d is required and %d needed, want %d", err, required, r.Set().Needs(), protocol.Quotas)
	}
	if got := Default(Allow).Needs(); got != protocol.Rates {
		t.Errorf("limits with a rate need version %d", got)
	}
}

func TestShortDurations(t *testing.T) {
	for d, want := range map[time.Duration]string{
		time.Minute: "1m", time.Hour: "1h", 90 * time.Second: "1m30s", 10 * time.Second: "10s", 20 * time.Minute: "20m", 600 * time.Hour: "600h", 10 * time.Hour: "10h", 61 * time.Minute: "1h1m",
	} {
		if got := shortDuration(d); got != want {
			t.Errorf("%v is written as %s, want %s", d, got, want)
		}
	}
}

func TestSpellingsOfWindows(t *testing.T) {
	for written, want := range map[string]string{
		"5/15m": "5/15m", "5/minute": "5/1m", "5 per 15 minutes": "5/15m", " 1k / Hour": "1000/1h", "5r/s": "5/1s", "5/900s": "5/15m",
		"5/day": "5/24h", "5/week": "5/7d", "100/30 days": "100/30d", "5/1.5d": "5/36h", "1/500ms": "1/500ms",
	} {
		s, err := Spec{Amount: Amount{Window: &written}}.Canonical()
		if err != nil || *s.Window != want {
			t.Fatalf("%q is %+v, %v, expected %s", written, s, err, want)
		}
		l, err := Amount{Window: &written}.Limit()
		if again, _ := s.Limit(); err != nil || !l.IsWindow() || again != l {
			t.Errorf("%q is %v, %v, and %s is %v", written, l, err, want, again)
		}
	}
}

func TestSenselessCombinationsAreRefused(t *testing.T) {
	for fields, field := range map[string]string{
		"window: 100/month":            "window",
		"window: 100/y":                "window",
		"window: 0/1m":                 "window",
		"window: 1001/1m":              "window",
		"window: 5":                    "window",
		"window: 5/1us":                "window",
		"window: 5/m, rate: 5/m":       "window",
		"window: 5/m, burst: 5":        "window",
		"window: 5/m, quota: 5/m":      "window",
		"window: 5/m, unlimited: true": "unlimited",
		"window: 5/d, timezone: UTC":   "timezone",
		"window: 5/m, hold: 1m":        "hold",
		"window: 5/m, keep_usage: 1d":  "keep_usage",
		"window: 5/30d, anchor_day: 1": "anchor_day",

		"window: 5/m, plans: {pro: {window: 9/h}}":                  "plans.pro.window",
		"window: 5/m, plans: {pro: {rate: 9/m}}":                    "plans.pro.rate",
		"rate: 5/m, plans: {pro: {window: 9/m}}":                    "plans.pro.window",
		"window: 5/m, overrides: [{key: k, quota: 9/m}]":            "overrides[0]",
		"window: 5/m, overrides: [{key: k, burst: 9}]":              "overrides[0].burst",
		"window: 5/m, overrides: [{key: k, burst: 0, lockout: 1m}]": "overrides[0]",
		"rate: 5/m, plans: {pro: {rate: 9/m, max_wait: 1s}}":        "plans.pro",

		"window: 5/m, max_wait: 1s":       "max_wait",
		"quota: 5/m, max_wait: 1s":        "max_wait",
		"concurrent: 5, max_wait: 1s":     "max_wait",
		"rate: 0, burst: 5, max_wait: 1s": "max_wait",
		"unlimited: true, max_wait: 1s":   "max_wait",
		"rate: 5/s, max_wait: 25h":        "max_wait",
		"rate: 5/s, max_wait: 500":        "max_wait",
		"rate: 5/s, max_wait: 0s":         "max_wait",
		"rate: 5/s, max_wait: [1s]":       "max_wait",
		"concurrent: 5, lockout: 1m":      "lockout",
		"unlimited: true, lockout: 1m":    "lockout",
		"burst: 0, lockout: 1m":           "lockout",
		"rate: 5/s, lockout: 0":           "lockout",
		"rate: 5/s, lockout: -1m":         "lockout",
		"rate: 5/s, lockout: 1 moon":      "lockout",
	} {
		want := field + ": " + wantFault(t, fields, field)
		if err := NewRegistry(RegistryConfig{}).PutLimit("", "a", []byte("{"+fields+"}")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s in a command: %v, expected %q", fields, err, want)
		}
	}
}

const waitsAndLocks = `limits:
- name: login
  window: 5/15m
  lockout: 30m
  plans: {pro: {window: 20/900s}, staff: {unlimited: true}}
  overrides:
  - {key: own, window: 50/1h}
  - {key: paying, plan: pro}
  - {key: banned, burst: 0, expires: 2000-01-02, then: {window: 2/day}}
- name: vendor
  rate: 50/s
  max_wait: 5s
  lockout: 1s
  plans: {pro: {rate: 500/s}}
  overrides: [{key: own, burst: 1}, {key: once, rate: 0, burst: 3}]
- {name: paused, rate: 50/s, burst: 0, max_wait: 5s, lockout: 1m, overrides: [{key: own, burst: 2}]}
- {name: monthly, quota: 9/month, anchor_day: 3, lockout: 1h, plans: {pro: {quota: 90/month}}}
- {name: open, unlimited: true, overrides: [{key: own, window: 997/90d}]}
`

// The node that has read the limits, another that has received them and a later run all have the same rules.
func TestOptionsReachOverridesAndPlans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is 2000-01-01
		journals := disk()
		first := start(t, "a", "limits: []", journals)
		must(t, first.Apply("", []byte(waitsAndLocks), false))
		other := start(t, "b", "limits: []", disk())
		exchange(t, first, other)
		all := []*Registry{first, other, start(t, "a", "limits: []", journals)}
		expect := func(limit, key, plan, want string) {
			t.Helper()
			for i, r := range all {
				rule, _ := r.Set().Resolve(limit, key).Choose(plan, 0)
				l := rule.Limit
				if got := fmt.Sprintf("%d %q %v", l.Burst(), l.Kind(), l.Options()); got != want || rule.Needs != protocol.Windows {
					t.Errorf("registry %d: %s for %s, plan %q is %s and needs %d, expected %s", i, limit, key, plan, got, rule.Needs, want)
				}
			}
		}
		expect("login", "k", "", `5 "window 15m0s" {0s 30m0s}`)
		expect("login", "k", "pro", `20 "window 15m0s" {0s 30m0s}`)
		expect("login", "paying", "", `20 "window 15m0s" {0s 30m0s}`)
		expect("login", "own", "pro", `50 "window 1h0m0s" {0s 30m0s}`)
		expect("login", "banned", "", `0 "" {0s 0s}`)
		expect("vendor", "k", "", `50 "" {5s 1s}`)
		expect("vendor", "k", "pro", `500 "" {5s 1s}`)
		expect("vendor", "own", "", `1 "" {5s 1s}`)
		expect("vendor", "once", "", `3 "" {0s 1s}`)
		expect("paused", "k", "", `0 "" {0s 0s}`)
		expect("paused", "own", "", `2 "" {5s 1m0s}`)
		expect("open", "own", "", `997 "window 2160h0m0s" {0s 0s}`)
		time.Sleep(24 * time.Hour)
		expect("login", "banned", "", `2 "window 24h0m0s" {0s 30m0s}`)
		for i, r := range all {
			if billed, _ := r.Set().Resolve("monthly", "k").Choose("pro", 17); billed.Limit.Options().Lockout != time.Hour {
				t.Errorf("registry %d: a billing day leaves the options %v", i, billed.Limit.Options())
			}
			if changes, err := r.Preview([]byte(waitsAndLocks), true); len(changes) > 0 || err != nil || r.Digest() != first.Digest() {
				t.Errorf("registry %d differs from the file or from the first: %+v, %v", i, changes, err)
			}
		}
	})
}

func TestWindowsAndOptionsWaitForOlderNodes(t *testing.T) {
	for _, fields := range []string{
		"window: 5/m", "rate: 5/m, max_wait: 1s", "quota: 5/m, lockout: 1m", "unlimited: true, overrides: [{key: k, window: 5/m}]",
	} {
		r := NewRegistry(RegistryConfig{Node: "a", Older: func(version int) []string {
			if version > protocol.Quotas {
				return []string{"old-1", "old-2"}
			}
			return nil
		}})
		file := "limits: [{name: a, " + fields + "}]"
		_, previewed := r.Preview([]byte(file), false)
		for _, err := range []error{r.PutLimit("", "a", []byte("{"+fields+"}")), r.Apply("", []byte(file), false), previewed} {
			if err == nil || !strings.Contains(err.Error(), "upgrade old-1, old-2 first") {
				t.Errorf("%s: %v", fields, err)
			}
		}
		if r.Reload(parse(t, file)); r.Set().Find(ID{Limit: "a"}) != nil || parse(t, file).Needs() != protocol.Windows {
			t.Errorf("%s is reloaded, or its file needs version %d", fields, parse(t, file).Needs())
		}
	}
	if l, _ := (Amount{Window: new("5/m")}).Limit(); KindNeeds(l) != protocol.Windows {
		t.Errorf("an inline window needs version %d", KindNeeds(l))
	}
}

// A release without windows keeps an edit with its version, but only with the fields that it knows.
func TestWindowReturnsAfterARollback(t *testing.T) {
	a, b := newNode(t, "a", "limits: []"), newNode(t, "b", "limits: []")
	must(t, a.PutLimit("", "login", []byte(`{"window":"5/15m","lockout":"1h"}`)))
	stripped := bytes.Replace(a.told[0], []byte(`,"window":"5/15m","extras":{"lockout":"1h"}`), nil, 1)
	_, err := b.Merge(stripped)
	if must(t, err); b.Set().Find(ID{Limit: "login"}).Describe() != "quota 5/15m" {
		t.Errorf("an older release has %s", stripped)
	}
	exchange(t, a.Registry, b.Registry)
	for _, n := range []*testNode{a, b} {
		if got := n.Set().Find(ID{Limit: "login"}).Describe(); got != "window 5/15m, lockout 1h" {
			t.Errorf("after the upgrade, a node has %s", got)
		}
	}
}

func TestInvalidWindowsAndOptionsOfPeers(t *testing.T) {
	for _, fields := range []string{
		`"window":"5000/1m","quota":"5/1m"`, `"rate":"1/s","burst":1,"extras":{"max_wait":"48h"}`, `"key":"k","window":"5/1m","extras":{"lockout":"1m"}`,
		`"window":"5/1m","extras":{"plans":"{\"pro\":{\"window\":\"5/1h\"}}"}`,
	} {
		if _, err := newNode(t, "a", "limits: []").Merge([]byte(`{"edits":[{"limit":"a","version":9,` + fields + `}]}`)); err == nil {
			t.Errorf("%s is adopted", fields)
		}
	}
}
