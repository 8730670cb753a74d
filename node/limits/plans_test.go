package limits

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/tokenring/tokenring/test/support/golden"
)

const plansFile = `
limits:
  - name: api
    quota: 1000/month
    plans:
      pro: {quota: 100k/month}
      vip: {unlimited: true}
      suspended: {burst: 0}
    plan_from: header:x-plan
    anchor_day: 1
    keep_usage: 1 week
    overrides:
      - {key: acme, plan: pro, anchor_day: 17}
      - {key: day, anchor_day: 5}
      - {key: own, quota: 7/month}
      - {key: 10.0.0.0/8, plan: vip}
`

// chosen describes the rule that a check gets.
func chosen(s *Set, key, plan string, day int) string {
	r, as := s.Resolve("api", key).Choose(plan, day)
	text := fmt.Sprintf("%s: %d, day %d", as.Plan, r.Limit.Burst(), r.Limit.Billing().AnchorDay)
	for word, is := range map[string]bool{" unlimited": r.Unlimited && r.Metered, " unknown": as.Unknown} {
		if is {
			text += word
		}
	}
	return text
}

func TestChoiceOfPlanAndDay(t *testing.T) {
	set := parse(t, plansFile)
	for _, c := range []struct {
		key, plan string
		day       int
		want      string
	}{
		{"k", "", 0, ": 1000, day 1"},
		{"k", "pro", 31, "pro: 100000, day 31"},
		{"k", "Pro", 0, ": 1000, day 1 unknown"},
		{"k", "vip", 3, "vip: 1000, day 3 unlimited"},
		{"k", "suspended", 3, "suspended: 0, day 0"},
		{"acme", "vip", 3, "pro: 100000, day 17"},
		{"acme", "gold", 0, "pro: 100000, day 17"},
		{"day", "pro", 3, "pro: 100000, day 5"},
		{"own", "vip", 3, ": 7, day 3"},
		{"10.1.2.3", "pro", 0, "vip: 1000, day 1 unlimited"},
	} {
		if got := chosen(set, c.key, c.plan, c.day); got != c.want {
			t.Errorf("%s with plan %q and day %d gets %q, want %q", c.key, c.plan, c.day, got, c.want)
		}
	}
	r := set.Resolve("api", "own")
	if r.PlanFrom() != "X-Plan" || r.Limit.Billing().Keep != 7*24*time.Hour || r.Needs != 5 {
		t.Errorf("rule %+v reads the plan from %q and has %+v", r, r.PlanFrom(), r.Limit.Billing())
	}
}

func TestInvalidPlans(t *testing.T) {
	for fields, field := range map[string]string{
		"quota: 5/month, plans: [pro]":                                                                           "plans",
		"quota: 5/month, plans: {pro: 7}":                                                                        "plans.pro",
		"quota: 5/month, plans: {pro: {}}":                                                                       "plans.pro",
		"quota: 5/month, plans: {a b: {quota: 9/month}}":                                                         "plans",
		"quota: 5/month, plans: {pro: {quota: 9/day}}":                                                           "plans.pro.quota",
		"quota: 5/month, plans: {pro: {quota: many}}":                                                            "plans.pro.quota",
		"quota: 5/month, plans: {pro: {rate: 9/s}}":                                                              "plans.pro.rate",
		"quota: 5/month, plans: {pro: {burst: 9}}":                                                               "plans.pro.burst",
		"quota: 5/month, plans: {pro: {quota: 9/month, timezone: UTC}}":                                          "plans.pro",
		"unlimited: true, plans: {pro: {rate: 9/s}}":                                                             "plans",
		"rate: 5/s, plan_from: header:X-Plan":                                                                    "plan_from",
		"rate: 5/s, plans: {pro: {burst: 9}}, plan_from: X-Plan":                                                 "plan_from",
		"rate: 5/s, plans: {pro: {burst: 9}}, plan_from: header:x, identify: header:X":                           "plan_from",
		"quota: 5/month, plan: pro":                                                                              "",
		"quota: 5/month, anchor_day: 32":                                                                         "anchor_day",
		"quota: 5/month, anchor_day: 0":                                                                          "anchor_day",
		"quota: 5/month, anchor_day: 17th":                                                                       "anchor_day",
		"quota: 5/30d, anchor_day: 2":                                                                            "anchor_day",
		"rate: 5/s, keep_usage: 7d":                                                                              "keep_usage",
		"quota: 5/day, keep_usage: 7":                                                                            "keep_usage",
		"quota: 5/day, keep_usage: -1d":                                                                          "keep_usage",
		"quota: 5/month, overrides: [{key: k, anchor_day: 2}]":                                                   "overrides[0].anchor_day",
		"quota: 5/month, anchor_day: 1, overrides: [{key: k, quota: 1/day}]":                                     "overrides[0].quota",
		"rate: 5/s, overrides: [{key: k, plan: null}]":                                                           "overrides[0].plan",
		"rate: 5/s, overrides: [{key: k, burst: 0, then: {burst: 1}}]":                                           "overrides[0].then",
		"rate: 5/s, overrides: [{key: k, burst: 0, expires: 2200-01-01, then: {plan: pro}}]":                     "overrides[0].then.plan",
		"rate: 5/s, overrides: [{key: k, burst: 0, expires: 2200-01-01, then: {}}]":                              "overrides[0].then",
		"rate: 5/s, overrides: [{key: k, burst: 0, expires: 2200-01-01, then: pro}]":                             "overrides[0].then",
		"rate: 5/s, overrides: [{key: k, burst: 0, expires: 2200-01-01, then: {burst: 1, expires: 2201-01-01}}]": "overrides[0].then",
		"rate: 5/s, overrides: [{key: k, plan: pro}]":                                                            "overrides[0].plan",
		"rate: 5/s, plans: {pro: {burst: 9}}, overrides: [{key: k, plan: Pro}]":                                  "overrides[0].plan",
		"rate: 5/s, plans: {pro: {burst: 9}}, overrides: [{key: k, plan: pro, burst: 0}]":                        "overrides[0].plan",
		"rate: 5/s, overrides: [{key: k, expires: 2200-01-01}]":                                                  "overrides[0]",
		"rate: 5/s, overrides: [{key: k, burst: 0, expires: 24h}]":                                               "overrides[0].expires",
		"rate: 5/s, overrides: [{key: k, burst: 0, expires: 2200-01-01T10:00:00}]":                               "overrides[0].expires",
		"rate: 5/s, overrides: [{key: k, burst: 0, expires: 9999-12-31}]":                                        "overrides[0].expires",
	} {
		wantFault(t, fields, field)
	}
}

func TestRepricingIsOneEdit(t *testing.T) {
	a, b := newNode(t, "a", plansFile), newNode(t, "b", plansFile)
	a.Reload(parse(t, strings.Replace(plansFile, "100k", "200k", 1)))
	if m, err := b.readMessage(a.told[0]); len(m.Edits) != 1 || len(a.told) != 1 {
		t.Fatalf("%d edits in %d messages: %v", len(m.Edits), len(a.told), err)
	}
	b.hear(t, a)
	if got := chosen(b.Set(), "acme", "", 0); got != "pro: 200000, day 17" {
		t.Errorf("acme gets %q", got)
	}
	// The error begins with any one of the affected keys, so only the rest is compared.
	wantConflict := func(field string, err error) {
		t.Helper()
		_, cause, found := strings.Cut(fmt.Sprint(err), ": "+field+": ")
		if !found {
			t.Errorf("removal of %s while it is in use: %v", field, err)
		}
		golden.Text(t, field, cause)
	}
	err := b.PutLimit("", "api", []byte(`{"quota":"5/month","anchor_day":1,"plans":{"vip":{"unlimited":true}}}`))
	wantConflict("plan", err)
	err = b.PutLimit("", "api", []byte(`{"quota":"5/month","plans":{"pro":{"burst":0},"vip":{"unlimited":true}}}`))
	wantConflict("anchor_day", err)
}

func TestOverridesWithoutNumbersAreStored(t *testing.T) {
	journals := disk()
	must(t, start(t, "a", plansFile, journals).PutOverride("", ID{"api", "k"}, []byte(`{"plan":"pro"}`)))
	restarted, other := start(t, "a", plansFile, journals), newNode(t, "b", plansFile)
	exchange(t, restarted, other.Registry)
	for _, r := range []*Registry{restarted, other.Registry} {
		if got := chosen(r.Set(), "k", "", 0); got != "pro: 100000, day 1" || r.Digest() != restarted.Digest() {
			t.Errorf("k gets %q", got)
		}
	}
}

func TestOverridesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is 2000-01-01 00:00 UTC
		n := newNode(t, "a", `limits: [{name: api, rate: 5/s, overrides: [
			{key: 10.0.0.0/8, burst: 8, expires: 2000-01-03},
			{key: 10.0.0.1, burst: 0, expires: "2000-01-02T01:00:00+01:00"},
			{key: 10.0.0.2, burst: 2, expires: 2000-01-04T00:00:00Z}]}]`)
		for _, want := range []string{"0 2 8 by 10.0.0.1", "8 2 8 by 10.0.0.0/8", "5 2 5 by ", "5 5 5 by "} {
			for _, wait := range []time.Duration{24*time.Hour - 1, 1} {
				burst := func(key string) int64 { return burstOf(n.Registry, "api", key) }
				got := fmt.Sprint(burst("10.0.0.1"), burst("10.0.0.2"), burst("10.0.0.3"), " by ", n.Set().Override("api", "10.0.0.1"))
				if got != want {
					t.Errorf("at %v: %s, want %s", time.Now().UTC(), got, want)
				}
				time.Sleep(wait)
			}
		}
		err := n.PutOverride("", ID{"api", "k"}, []byte(`{"burst":0,"expires":"2000-01-02"}`))
		if err == nil || !strings.HasPrefix(err.Error(), "expires: 2000-01-02T00:00:00Z has passed") {
			t.Errorf("an override that has expired: %v", err)
		}
		set := parse(t, "limits: [{name: api, rate: 5/s, overrides: [{key: k, plan: gone, expires: 2000-01-02}]}]")
		if w := set.Warnings(); len(w) != 1 || w[0].Field != "limits[0].overrides[0].expires" {
			t.Errorf("warnings %v", w)
		}
	})
}

func TestTheEarlierOverrideFollowsABoost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newNode(t, "a", plansFile), newNode(t, "b", plansFile)
		must(t, a.PutOverride("", ID{"api", "k"}, []byte(`{"burst":0,"expires":"2000-01-02","then":{"plan":"suspended","anchor_day":17}}`)))
		must(t, a.PutOverride("", ID{"api", "j"}, []byte(`{"plan":"vip","expires":"2000-01-02","then":{"quota":"1k/Month","anchor_day":9}}`)))
		b.hear(t, a)
		for _, want := range []string{": 0, day 0; vip: 1000, day 9 unlimited", "suspended: 0, day 0; : 1000, day 9"} {
			if got := chosen(b.Set(), "k", "pro", 0) + "; " + chosen(b.Set(), "j", "pro", 0); got != want || b.Set().Override("api", "j") != "j" {
				t.Errorf("at %v: %s, want %s", time.Now().UTC(), got, want)
			}
			err := b.PutLimit("", "api", []byte(`{"quota":"5/month","anchor_day":1,"plans":{"pro":{"burst":0},"vip":{"burst":0}}}`))
			if err == nil || !strings.Contains(err.Error(), `"suspended" is not defined`) {
				t.Errorf("removal of a plan that follows: %v", err)
			}
			time.Sleep(24 * time.Hour)
		}
	})
}

func TestPlansCanBeMerged(t *testing.T) {
	set := parse(t, `limits:
  - {name: a, quota: 1/month, plans: &p {pro: {quota: 9/month}, x-large: {quota: 20/month}}}
  - {name: api, quota: 1/month, keep_usage: 1m, plans: {<<: *p, pro: {quota: 8/month}}}`)
	if got := chosen(set, "k", "pro", 0) + "; " + chosen(set, "k", "x-large", 0); got != "pro: 8, day 0; x-large: 20, day 0" {
		t.Error(got)
	}
	if w := set.Warnings(); len(w) != 1 || w[0].Field != "limits[1].keep_usage" {
		t.Errorf("warnings %v", w)
	}
}

func TestPlainOverridesKeepTheirSizeClass(t *testing.T) {
	if size := unsafe.Sizeof(override{}); size > 384 {
		t.Errorf("an override takes %d bytes: put new terms into ExtraTerms", size)
	}
}
