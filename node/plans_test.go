package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

const plansFile = `
limits:
  - name: monthly
    quota: 10/month
    anchor_day: 1
    keep_usage: 7d
    plans: {pro: {quota: 1000/month}, vip: {unlimited: true}}
  - {name: trial, quota: 3/month, shadow: true}
  - {name: calls, rate: 0, burst: 2}
  - {name: slots, concurrent: 1, plans: {pro: {concurrent: 2}}}
  - {name: rate, rate: 1/m, burst: 10, plans: {pro: {rate: 100/s, burst: 10}}, overrides: [{key: boost, burst: 50, expires: 2000-01-01T00:00:05Z}]}
`

func setLimits(t *testing.T, n *Node, file string) *Node {
	t.Helper()
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n.SetLimits(set)
	return n
}

func brief(a Answer) string {
	return strings.TrimSpace(fmt.Sprintf("%v, %d left, %d used %s", a.Allowed, a.Remaining, a.Used, a.Plan))
}

// onVirtualClock runs a test from 2000-01-01, with a function that makes a check and compares its answer.
func onVirtualClock(t *testing.T, test func(n *Node, expect func(Check, string))) {
	synctest.Test(t, func(t *testing.T) {
		n := setLimits(t, cluster(t, Config{}), plansFile)
		test(n, func(c Check, want string) {
			t.Helper()
			if a := n.one(t.Context(), c); brief(a) != want || a.Err != nil {
				t.Errorf("%d of %s on plan %q: %s (%v), want %s", c.Cost, c.Limit, c.Plan, brief(a), a.Err, want)
			}
		})
	})
}

func TestPlansShareTheirUsage(t *testing.T) {
	onVirtualClock(t, func(_ *Node, expect func(Check, string)) {
		monthly := func(plan string, cost int64) Check { return Check{Limit: "monthly", Key: "k", Plan: plan, Cost: cost} }
		expect(monthly("", 9), "true, 1 left, 9 used")
		expect(monthly("pro", 91), "true, 900 left, 100 used pro")
		expect(monthly("", 0), "true, 0 left, 100 used")
		expect(monthly("gold", 1), "false, 0 left, 100 used")
		expect(monthly("vip", 5000), "true, 0 left, 5100 used vip")
		expect(monthly("pro", 1), "false, 0 left, 5100 used pro")
		expect(monthly("", -5000), "true, 0 left, 100 used")
		expect(monthly("pro", 1), "true, 899 left, 101 used pro")

		slot := func(plan string) Check { return Check{Limit: "slots", Key: "k", Plan: plan, Cost: 1} }
		expect(slot(""), "true, 0 left, 0 used")
		expect(slot("pro"), "true, 0 left, 0 used pro")
		expect(slot("pro"), "false, 0 left, 0 used pro")

		expect(Check{Limit: "trial", Key: "k", Cost: 3}, "true, 0 left, 3 used")
		expect(Check{Limit: "trial", Key: "k", Cost: 4}, "true, 0 left, 7 used")
	})
}

func TestRatesChangeAtOnce(t *testing.T) {
	onVirtualClock(t, func(_ *Node, expect func(Check, string)) {
		rate := func(key, plan string, cost int64) Check {
			return Check{Limit: "rate", Key: key, Plan: plan, Cost: cost}
		}
		expect(rate("boost", "", 30), "true, 20 left, 0 used")
		expect(rate("k", "", 10), "true, 0 left, 0 used")
		time.Sleep(time.Second)
		expect(rate("k", "pro", 1), "false, 0 left, 0 used pro")
		time.Sleep(100 * time.Millisecond)
		expect(rate("k", "pro", 10), "true, 0 left, 0 used pro")
		expect(rate("k", "", 1), "false, 0 left, 0 used")
		time.Sleep(5 * time.Second)
		expect(rate("k", "", 1), "false, 0 left, 0 used")
		expect(rate("boost", "", 1), "false, 0 left, 0 used")
	})
}

func TestBillingDayNeedsALimitWithOne(t *testing.T) {
	n := setLimits(t, cluster(t, Config{}), plansFile)
	for names, valid := range map[string]bool{"monthly": true, "calls,monthly": true, "trial": false, "calls,trial": false} {
		checks := jointly(names, 1, strings.Split(names, ",")...)
		for i := range checks {
			checks[i].AnchorDay = 17
		}
		a := n.all(t.Context(), checks)[0]
		if _, refused := errors.AsType[*AnchorError](a.Err); refused == valid || a.Allowed != valid && !refused {
			t.Errorf("%s: %+v", names, a)
		}
		if left := n.lefts(t, names, "calls", "trial"); !valid && (left[0] != 2 || left[1] != 3) {
			t.Errorf("%s has taken tokens: %v are left", names, left)
		}
	}
}

func TestEachLimitHasItsCostAndResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		n := setLimits(t, cluster(t, Config{Metrics: registry}), plansFile)
		check := func(plan string, tokens int64, want ...string) Answer {
			t.Helper()
			checks := jointly("k", 1, "calls", "monthly", "trial", "slots")
			checks[1].Cost, checks[2].Cost = tokens, 2
			for i := range checks {
				checks[i].Itemized, checks[i].Plan = true, plan
			}
			answers := n.all(t.Context(), checks)
			for i, a := range answers {
				if brief(a) != want[i] {
					t.Errorf("%s: %s, want %s", a.Limit, brief(a), want[i])
				}
			}
			return Verdict(answers)
		}
		a := check("pro", 500, "true, 1 left, 0 used", "true, 500 left, 500 used pro", "true, 1 left, 2 used", "true, 1 left, 0 used pro")
		if !a.Allowed || a.Limit != "calls" || a.Lease == "" || a.Period == 0 {
			t.Errorf("allowed as %+v", a)
		}
		a = check("pro", 501, "true, 1 left, 0 used", "false, 500 left, 500 used pro", "true, 1 left, 2 used", "true, 1 left, 0 used pro")
		if a.Allowed || a.Limit != "monthly" || a.Lease != "" {
			t.Errorf("denied as %+v", a)
		}
		check("vip", 7, "true, 1 left, 0 used", "true, 0 left, 500 used vip", "true, 1 left, 2 used", "false, 0 left, 0 used")

		wantCounters(t, registry, "tokenring_unknown_plan_total", map[string]float64{"limit=monthly": 0, "limit=rate": 0, "limit=slots": 1})
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		counts := map[string]string{}
		for _, f := range families {
			for _, m := range f.Metric {
				if l := m.Label; len(l) == 2 && m.Counter.GetValue() > 0 {
					counts[f.GetName()] += fmt.Sprint(l[0].GetValue(), " ", l[1].GetValue(), " ", m.Counter.GetValue(), "; ")
				}
			}
		}
		if got := counts["tokenring_checks_total"]; got != "calls allowed 1; monthly denied 1; slots denied 1; " {
			t.Errorf("checks: %s", got)
		}
		if got := counts["tokenring_limit_checks_total"]; !strings.Contains(got, "monthly allowed 1; monthly denied 1; monthly denied_by_other 1; ") {
			t.Errorf("checks by limit: %s", got)
		}
	})
}

// The owner has a newer price than the node that forwards, and then fails for a while.
func TestPlansAtAnotherOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers, owner := newPeers(), setLimits(t, cluster(t, Config{}), strings.Replace(plansFile, "1000/month", "2000/month", 1))
		n := setLimits(t, cluster(t, Config{Peers: peers}, "other"), plansFile)
		peers.set("other", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			owner.Take(ctx, append([]bucket.Take(nil), takes...), outs)
		})
		key := n.keyWhere(map[string]string{"monthly": "other", "calls": "self"})
		c := Check{Limit: "monthly", Key: key, Plan: "pro", Cost: 100}
		if a := n.one(t.Context(), c); brief(a) != "true, 1900 left, 100 used pro" {
			t.Errorf("forwarded: %s", brief(a))
		}
		working := peers.do["other"]
		peers.set("other", failing(errors.New("broken")))
		for _, plan := range []string{"pro", "vip"} {
			if c.Plan = plan; !n.one(t.Context(), c).Allowed {
				t.Errorf("%s has not failed open", plan)
			}
			denied := jointly(key, 3, "monthly", "calls")
			if denied[0].Plan = plan; n.all(t.Context(), denied)[0].Allowed {
				t.Errorf("%s has got 3 of 2 calls", plan)
			}
		}
		peers.set("other", working)
		n.Settle(t.Context())
		if c.Cost = 0; n.one(t.Context(), c).Used != 300 {
			t.Errorf("after the failure: %s, want 300 used", brief(n.one(t.Context(), c)))
		}
	})
}
