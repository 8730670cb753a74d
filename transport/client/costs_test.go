package client

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

func withCosts(limits string, costs ...int64) Check {
	return Check{Limits: strings.Split(limits, ","), Key: "k", Costs: costs}
}

func hasCode(err error, code string) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Code == code
}

func verdicts(answers []Answer) (allowed []bool) {
	for _, a := range answers {
		allowed = append(allowed, a.Allowed)
	}
	return allowed
}

// Decide makes a fakeNode a node in this process.
func (n *fakeNode) Decide(_ context.Context, checks []*tokenringv1.CheckRequest) []*tokenringv1.CheckResponse {
	results := n.answerAll(&tokenringv1.CheckBatchRequest{Checks: checks}).Results
	slices.Reverse(results)
	return results
}

// A node that ignores costs takes nothing, and the caller learns why. No policy hides that.
func TestCostsAtAnOlderNode(t *testing.T) {
	old := &fakeNode{name: "old"}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), old)
	config := patient(addr)
	config.Logger = slog.New(slog.DiscardHandler)
	for name, c := range map[string]*Client{"remote": start(t, config), "local": NewLocal(old, config)} {
		charge := withCosts("api,quota", 1, 500)
		charge.Charge = true
		answers, err := c.CheckAll(t.Context(), []Check{withCosts("api,quota", 1, 500), {Cost: 7}, withCosts("api,quota", 0, -5), charge})
		if err != nil {
			t.Fatal(err)
		}
		for i, a := range answers {
			if refused := i != 1; hasCode(a.Err, unimplemented) != refused || a.Allowed == refused {
				t.Errorf("%s: answer %d is %+v", name, i, a)
			}
		}
		w := httptest.NewRecorder()
		choose := func(_ *http.Request, check *Check) bool { *check = withCosts("api,quota", 1, 500); return true }
		c.Middleware(HTTPConfig{Choose: choose})(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		if w.Code != http.StatusNotFound || c.Unchecked() != 1 {
			t.Errorf("%s: status %d and %d unchecked requests, expected that the handler runs unchecked", name, w.Code, c.Unchecked())
		}
		if spent := old.spent.Swap(0); spent != 7 {
			t.Errorf("%s: the node took %d tokens, expected only the 7 of the check without costs", name, spent)
		}
	}
}

// During an upgrade, a check with costs finds a node that knows them, and counts once.
func TestCostsDuringAnUpgrade(t *testing.T) {
	old, upgraded := &fakeNode{name: "old"}, &fakeNode{name: "new", itemizes: true}
	addrOld, _ := serve(t, listen(t, "127.0.0.1:0"), old)
	addrNew, _ := serve(t, listen(t, "127.0.0.1:0"), upgraded)
	c := start(t, patient(addrOld, addrNew))
	awaitUse(t, c, "old")
	awaitUse(t, c, "new")
	for _, cost := range []int64{5, -5} {
		old.spent.Store(0)
		upgraded.spent.Store(0)
		before := old.messages.Load()
		for range 10 {
			c.next.Store(1) // it is the turn of the older node
			if a, err := c.Check(t.Context(), withCosts("api,quota", 0, cost)); err != nil || a.Node != "new" || a.Degraded {
				t.Fatalf("%+v, %v", a, err)
			}
		}
		if asked := old.messages.Load() - before; asked != 10 || old.spent.Load() != 0 || upgraded.spent.Load() != 10*cost {
			t.Errorf("cost %d: the older node got %d checks and took %d tokens, the other took %d", cost, asked, old.spent.Load(), upgraded.spent.Load())
		}
	}
}

// A node applies some checks, and its stream ends before the answers. The limits quota and half have 10 tokens left.
func TestLostAnswersWithCosts(t *testing.T) {
	for name, test := range map[string]struct {
		checks  []Check
		policy  Policy
		sent    int64
		allowed []bool
		last    []bool // verdicts of the limits of the last check
		limit   string // of the last answer
	}{
		"each limit has room":  {[]Check{withCosts("quota,half", 10, 2)}, Allow, 1, []bool{true}, []bool{true, true}, "half"},
		"the first lacks room": {[]Check{withCosts("quota,half", 11, 2)}, Allow, 1, []bool{false}, []bool{false, true}, "quota"},
		"costs add up": {
			[]Check{withCosts("quota,half", 6, 1), withCosts("quota,half", 6, 1)}, Allow, 1, []bool{true, false}, []bool{false, true}, "quota",
		},
		"a denial takes nothing": {
			[]Check{withCosts("quota,half", 6, 11), withCosts("quota,half", 6, 1)}, Allow, 1, []bool{false, true}, []bool{true, true}, "half",
		},
		"failing closed":            {[]Check{withCosts("half,quota", 0, 1)}, Deny, 1, []bool{false}, []bool{true, false}, "quota"},
		"an unlimited, counted key": {[]Check{withCosts("partners,counted", 1, 99)}, Deny, 1, []bool{true}, []bool{true, true}, "counted"},
		"a refund":                  {[]Check{withCosts("api,half", 0, -5)}, Allow, 1, []bool{true}, []bool{true, true}, ""},
		"rates":                     {[]Check{withCosts("api,half", 1, 5)}, Allow, 2, []bool{true}, []bool{true, true}, "half"},
	} {
		n := &fakeNode{name: "a", itemizes: true}
		addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
		c := start(t, Config{Addrs: []string{addr}, Timeout: time.Minute, OnFailure: test.policy, Logger: slog.New(slog.DiscardHandler)})
		if _, err := c.CheckAll(t.Context(), test.checks); err != nil {
			t.Fatal(err)
		}
		costs := n.spent.Swap(0)
		n.restarts.Store(1)
		answers, err := c.CheckAll(t.Context(), test.checks)
		if err != nil {
			t.Fatal(err)
		}
		last := answers[len(answers)-1]
		if n.spent.Load() != test.sent*costs || !slices.Equal(verdicts(answers), test.allowed) {
			t.Errorf("%s: the node took %d tokens, expected %d times %d; allowed: %v", name, n.spent.Load(), test.sent, costs, verdicts(answers))
		}
		if !slices.Equal(verdicts(last.Results()), test.last) || last.Limit != test.limit || last.Degraded != (test.sent == 1) {
			t.Errorf("%s: %+v with the results %+v", name, last, last.Results())
		}
	}
}

// Callers may index the results without looking at Degraded first.
func TestPolicyAnswersForEachLimit(t *testing.T) {
	a := Deny.answer(&Check{Limits: []string{"user", "tenant"}, Keys: []string{"u", "t"}})
	expected := []Answer{
		{Limit: "user", Key: "u", Degraded: true, RetryAfter: time.Second}, {Limit: "tenant", Key: "t", Degraded: true, RetryAfter: time.Second},
	}
	if !slices.Equal(a.Results(), expected) {
		t.Errorf("%+v, expected %+v", a.Results(), expected)
	}
}

// The route follows the first limit, also if the answers are about another one.
func TestRouteOfSeveralLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, b := twoNodes(t, true)
		a.itemizes, b.itemizes = true, true
		check := Check{Limits: []string{"counted", "api"}, Keys: []string{"a1", "b1"}, Costs: []int64{500, 1}}
		if atA, atB := asked(t, c, a, b, check); atA < 150 {
			t.Errorf("of 200 checks, the owner of the first limit got %d and the other node %d", atA, atB)
		}
	})
}
