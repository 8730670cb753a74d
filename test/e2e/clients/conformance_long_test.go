//go:build linux && long

package clients

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

func billingDay() int { return time.Now().UTC().AddDate(0, 0, 14).Day() }

func TestConformance(t *testing.T) {
	nodes := harness.Start(t, harness.Config{Nodes: 3, Limits: limits}).Nodes()
	scenarios := map[string]scenario{
		"20 of 100": twentyOfHundred, "plans and costs": plansAndCosts, "dry run": dryRun, "waiting": waiting, "slots": slots,
		"estimates": estimates, "wrong calls": wrongCalls, "renewal": renewal,
	}
	each(t, all, func(t *testing.T, d *driver) {
		c := d.connect("raise", patient, nodes...)
		for name, run := range scenarios {
			t.Run(name, func(t *testing.T) { run(t, c, nodes[0]) })
		}
	})
}

func twentyOfHundred(t *testing.T, c client, _ *harness.Node) {
	for _, limit := range []string{"twenty", "quota", "window", "locking"} {
		replies := together(100, func(int) reply { return c.call("check", check{Limit: limit, Key: "hundred"}) })
		if allowed, degraded := count(t, replies); allowed != 20 || degraded != 0 {
			t.Errorf("%s: %d allowed and %d degraded, expected 20 and none", limit, allowed, degraded)
		}
	}
	if r := c.call("check", check{Limit: "twenty", Key: "hundred"}); r.RetryAfterMS != -1 {
		t.Errorf("a bucket that never refills: %+v", r)
	}
	if r := c.call("check", check{Limit: "locking", Key: "hundred"}); !r.Locked || r.RetryAfterMS <= 0 {
		t.Errorf("a key that is locked out: %+v", r)
	}
}

func plansAndCosts(t *testing.T, c client, n *harness.Node) {
	both := check{Limits: []string{"rps", "monthly"}, Key: `plän "&\`, Costs: []int64{10, 3000}, Plan: "pro", AnchorDay: billingDay()}
	r := c.call("check", both)
	if !r.Allowed || len(r.Results) != 2 || r.Results[0].Remaining != 40 || r.Results[1].Used != 3000 || r.Results[1].Plan != "pro" {
		t.Errorf("the pro plan: %+v", r)
	}
	if days := fixture.Peek(t, n, "monthly", c.key(both.Key)).ResetAfterMS / (24 * time.Hour).Milliseconds(); days < 12 || days > 14 {
		t.Errorf("the period ends in %d days, expected on the billing day in two weeks", days)
	}
	both.Key, both.Keys, both.Costs, both.Plan = "", []string{c.key("a"), c.key("b")}, []int64{1, 1001}, ""
	if r := c.call("check", both); r.Allowed || r.Limit != "monthly" || r.Key != c.key("b") || fixture.Peek(t, n, "rps", c.key("a")).Remaining != 5 {
		t.Errorf("the free plan: %+v, expected a denial that takes nothing", r)
	}
}

func dryRun(t *testing.T, c client, n *harness.Node) {
	for amount, allowed := range map[int64]bool{20: true, 21: false} {
		if r := c.call("check", check{Limit: "locking", Key: "dry", Cost: &amount, DryRun: true}); r.Allowed != allowed || r.Failure != "" {
			t.Errorf("a dry run of %d: %+v", amount, r)
		}
	}
	if a := fixture.Peek(t, n, "locking", c.key("dry")); a.Remaining != 20 || a.Locked {
		t.Errorf("after dry runs: %+v", a)
	}
}

func waiting(t *testing.T, c client, n *harness.Node) {
	for _, limit := range []string{"paced", "polled"} {
		begin := time.Now()
		allowed, _ := count(t, together(5, func(int) reply { return c.call("wait", check{Limit: limit, Key: "wait"}) }))
		if took := time.Since(begin); allowed != 5 || took < 395*time.Millisecond {
			t.Errorf("%s: %d of 5 were allowed in %v, expected 100 ms between them", limit, allowed, took)
		}
	}
	c.call("check", check{Limit: "rps", Key: "wait", Cost: cost(4)})
	for failure, wrong := range map[string][]check{
		"limited":          {{Limit: "rps", Cost: cost(6)}, {Limit: "rps", Cost: cost(2), MaxWaitMS: 60_000}},
		"invalid_argument": {{Limit: "quota"}, {Limit: "rps", Cost: cost(-1)}},
	} {
		for _, w := range wrong {
			if w.Key = "wait"; c.call("wait", w).Failure != failure {
				t.Errorf("a wait for %+v has not failed with %s", w, failure)
			}
		}
	}
	if a := fixture.Peek(t, n, "rps", c.key("wait")); a.Remaining != 1 {
		t.Errorf("waits that failed have left %d tokens, expected 1", a.Remaining)
	}
}

func slots(t *testing.T, c client, n *harness.Node) {
	replies := together(50, func(int) reply { return c.call("enter", check{Limit: "slots", Key: "slots"}) })
	inside := slices.DeleteFunc(replies, func(r reply) bool { return r.Failure == "limited" })
	if allowed, _ := count(t, inside); allowed != 40 || len(inside) != 40 {
		t.Errorf("%d of 50 have entered, expected 40", len(inside))
	}
	for _, r := range inside {
		c.leave(r)
	}
	awaitFree(t, n, "slots", c.key("slots"))
}

// The slot that expires first sets the pace, although the quota describes the result.
func renewal(t *testing.T, c client, n *harness.Node) {
	r := c.call("enter", check{Limits: []string{"quota", "one", "brief"}, Costs: []int64{20, 1, 1}, Key: "renewal"})
	time.Sleep(4500 * time.Millisecond) // longer than the hold
	if a := fixture.Peek(t, n, "brief", c.key("renewal")); !r.Allowed || a.Remaining != 0 {
		t.Errorf("the slot was not kept: %+v, then %+v", r, a)
	}
	c.leave(r)
	awaitFree(t, n, "one", c.key("renewal"))
}

func estimates(t *testing.T, c client, n *harness.Node) {
	take := check{Limits: []string{"monthly", "tokens"}, Costs: []int64{1, 100}, Key: "llm", Plan: "pro", AnchorDay: billingDay()}
	var total int64
	var last reply
	for _, used := range []int64{100, 30, 0, 2000} {
		last = c.call("check", take)
		r := c.settle(last, "tokens", used)
		total += used
		if r.Failure != "" || fixture.Peek(t, n, "tokens", c.key("llm")).Used != total {
			t.Fatalf("settling at %d: %+v, expected %d used in all", used, r, total)
		}
	}
	if c.name != "go" && c.settle(last, "tokens", 2000).Failure != "invalid_argument" { // an Answer of Go is a value, and has no state
		t.Error("an estimate was settled twice")
	}
	c.call("refund", check{Limit: "tokens", Key: "llm", Cost: cost(130)})
	if r := c.call("charge", check{Limit: "tokens", Key: "llm", Cost: cost(5)}); r.Used != 2005 || fixture.Peek(t, n, "monthly", c.key("llm")).Used != 4 {
		t.Errorf("after a refund and a charge: %+v, expected 2005 tokens and 4 requests", r)
	}
}

func wrongCalls(t *testing.T, c client, n *harness.Node) {
	c = c.connect("allow", patient, n) // which must hide none
	for failure, wrong := range map[string][]check{
		"unknown_limit": {{Limit: "apo", Key: "k"}, {Limits: []string{"rps", "apo"}, Key: "k"}},
		"invalid_argument": {
			{Limit: "rps", Key: strings.Repeat("k", 1025)}, {Limit: "rps", Key: strings.Repeat("k", 5<<20)}, {Limit: "no name", Key: "k"},
			{Limit: "rps", Key: "k", Plan: strings.Repeat("é", 33_000)},
			{Limit: "rps", Key: "k", Plan: strings.Repeat("p", 5<<20)}, {Limit: "monthly", Key: "k", AnchorDay: 32},
			{Limits: []string{"rps", "tokens"}, Key: "k", Costs: []int64{1, 2, 3}}, {Limit: "one", Key: "k", Cost: cost(2)},
		},
	} {
		for i, w := range wrong {
			if r := c.call("check", w); r.Failure != failure {
				t.Errorf("call %d: %.200v, expected %s", i, r, failure)
			}
		}
	}
}
