package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/httpapi"
)

const saasLimits = `limits:
  - {name: hourly, rate: 4/h, plans: {pro: {rate: 40/h}, vip: {unlimited: true}}}
  - {name: monthly, quota: 100/month, anchor_day: 1, plans: {pro: {quota: 1000/month}, vip: {unlimited: true}}}
  - {name: slots, concurrent: 9, hold: 30s}
  - {name: trial, quota: 10/day, shadow: true}
`

// guarded returns the response of a handler behind the middleware, for a request that is given this check.
func guarded(c *client.Client, check client.Check, handler func()) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	choose := func(_ *http.Request, to *client.Check) bool { *to = check; return true }
	next := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { handler() })
	c.Middleware(client.HTTPConfig{Choose: choose})(next).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
	return w
}

func TestPlansAndResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is midnight on January 1
		_, port := nodeWith(t, saasLimits)
		c := client.NewLocal(port, client.Config{})
		type result struct {
			allowed         bool
			plan            string
			remaining, used int64
		}
		for i, step := range []struct {
			plan     string
			costs    []int64
			expected [2]result
		}{
			{"", []int64{1, 60}, [2]result{{true, "", 3, 0}, {true, "", 40, 60}}},
			{"gold", []int64{1, 60}, [2]result{{true, "", 3, 0}, {false, "", 40, 60}}},
			{"pro", []int64{1, 60}, [2]result{{true, "pro", 38, 0}, {true, "pro", 880, 120}}},
			{"pro", []int64{0, -20}, [2]result{{true, "pro", 38, 0}, {true, "pro", 900, 100}}},
			{"", []int64{1, 0}, [2]result{{true, "", 1, 0}, {true, "", 0, 100}}},
			{"vip", []int64{1, 5000}, [2]result{{true, "vip", -1, 0}, {true, "vip", -1, 5100}}},
		} {
			a, err := c.Check(t.Context(), client.Check{Limits: []string{"hourly", "monthly"}, Costs: step.costs, Key: "k", Plan: step.plan, AnchorDay: 17})
			if err != nil || len(a.Results()) != 2 || a.Allowed != step.expected[1].allowed || a.Plan != step.expected[1].plan {
				t.Fatalf("step %d: %+v, %v", i, a, err)
			}
			for at, r := range a.Results() {
				if got := (result{r.Allowed, r.Plan, r.Remaining, r.Used}); got != step.expected[at] {
					t.Errorf("step %d, %s: %+v, expected %+v", i, r.Limit, got, step.expected[at])
				}
			}
			if monthly := a.Results()[1]; monthly.Burst > 0 && monthly.ResetAfter != 16*24*time.Hour {
				t.Errorf("step %d: the period ends in %v, expected on the 17th", i, monthly.ResetAfter)
			}
		}
	})
}

// An invalid check names its field, takes nothing, and does not disturb the checks on the same stream.
func TestInvalidPlansAndCosts(t *testing.T) {
	c, stop := connect()
	defer stop()
	both := []string{"api", "monthly"}
	for _, test := range []struct {
		field string
		check client.Check
	}{
		{"costs", client.Check{Limits: both, Costs: []int64{1}}},
		{"costs", client.Check{Limits: both, Costs: []int64{1, -1}}},
		{"costs", client.Check{Limits: both, Costs: []int64{1, 1}, Cost: 1}},
		{"costs", client.Check{Limit: "monthly", Costs: []int64{1}}},
		{"costs", client.Check{Limits: both, Costs: make([]int64, 1<<20)}},
		{"plan", client.Check{Limit: "monthly", Plan: strings.Repeat("p", 65)}},
		{"plan", client.Check{Limit: "monthly", Plan: strings.Repeat("p", 2<<20)}},
		{"plan", client.Check{Limit: "monthly", Plan: "\xff"}},
		{"anchor_day", client.Check{Limit: "monthly", AnchorDay: 32}},
		{"anchor_day", client.Check{Limit: "monthly", AnchorDay: -1}},
		{"anchor_day", client.Check{Limit: "api", AnchorDay: 17}},
	} {
		answers, err := c.CheckAll(t.Context(), []client.Check{test.check, {Limits: both, Look: true}})
		if err != nil {
			t.Fatal(err)
		}
		if e, ok := errors.AsType[*client.Error](answers[0].Err); !ok || e.Code != "invalid_argument" || !strings.Contains(e.Message, test.field) {
			t.Errorf("error %v, expected one about %s", answers[0].Err, test.field)
		}
		if r := answers[1].Results(); len(r) != 2 || r[0].Remaining != 20 || r[1].Remaining != 2 {
			t.Errorf("after %v, the limits are %+v", answers[0].Err, r)
		}
	}
}

// Each check goes through the middleware for one key, and to the node's HTTP port for another.
func TestHeadersAreThoseOfANode(t *testing.T) {
	n, port := nodeWith(t, saasLimits)
	c := client.NewLocal(port, client.Config{})
	defer c.Close(context.Background())
	server, ln := httpapi.New(httpapi.Config{Limiter: n, Identity: trustLoopback}), listen()
	server.Start(ln)
	defer server.Close(context.Background())
	defer http.DefaultClient.CloseIdleConnections()
	wait := regexp.MustCompile(`;t=\d+`) // a second may pass between the two checks
	for _, test := range []struct {
		limits, keys string // keys are endings
		costs        []int64
		plan         string
		items        int
	}{
		{"monthly hourly", "1 1", []int64{50, 1}, "", 2},
		{"hourly slots monthly", "1 1 1", []int64{1, 1, 60}, "", 3},
		{"hourly trial", "1 1", []int64{1, 11}, "", 1},
		{"trial hourly", "4 4", []int64{9, 1}, "", 1},
		{"monthly hourly monthly hourly", "2 2 3 3", []int64{1, 1, 9, 2}, "", 2},
		{"monthly hourly", "1 1", nil, "pro", 2},
		{"monthly slots", "1 1", nil, "vip", 1},
		{"monthly hourly", "1 1", nil, "vip", 0},
	} {
		names := strings.Fields(test.limits)
		keys := func(prefix string) []string {
			return strings.Fields(prefix + strings.ReplaceAll(test.keys, " ", " "+prefix))
		}
		got := guarded(c, client.Check{Limits: names, Keys: keys("a"), Costs: test.costs, Plan: test.plan}, func() {})
		body, _ := json.Marshal(map[string]any{"limits": names, "keys": keys("b"), "costs": test.costs, "plan": test.plan})
		expected, err := http.Post("http://"+ln.Addr().String()+"/v1/check", "application/json", bytes.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		expected.Body.Close()
		if got.Code != expected.StatusCode || strings.Count(got.Header().Get("RateLimit"), ";r=") != test.items {
			t.Errorf("%s: %d %v, expected %d and %d limits", body, got.Code, got.Header(), expected.StatusCode, test.items)
		}
		for _, name := range []string{"RateLimit", "RateLimit-Policy", "X-RateLimit-Limit", "X-RateLimit-Remaining", "X-RateLimit-Shadow-Denied"} {
			if a, b := got.Header().Get(name), expected.Header.Get(name); wait.ReplaceAllString(a, ";t") != wait.ReplaceAllString(b, ";t") {
				t.Errorf("%s: %s is %q, and that of the node %q", body, name, a, b)
			}
		}
	}
}

// The answer is about the quota, whose FillTime is a month. The slot is renewed by its own hold time all the same.
func TestSlotBesideAQuotaIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, port := nodeWith(t, saasLimits)
		c := client.NewLocal(port, client.Config{})
		taken := func() int64 {
			a, err := c.Check(t.Context(), client.Check{Limit: "slots", Key: "k", Look: true})
			if err != nil {
				t.Fatal(err)
			}
			return a.Burst - a.Remaining
		}
		w := guarded(c, client.Check{Limits: []string{"slots", "monthly"}, Costs: []int64{1, 99}, Key: "k"}, func() {
			time.Sleep(5 * time.Minute)
			if n := taken(); n != 1 {
				t.Errorf("%d slots are taken while the handler runs, expected 1", n)
			}
		})
		if got, expected := w.Header().Get("RateLimit"), `"monthly";r=1;t=2678400, "slots";r=8`; got != expected {
			t.Errorf("RateLimit is %s, expected %s", got, expected)
		}
		if err := c.Close(t.Context()); err != nil || taken() != 0 {
			t.Errorf("%d slots are taken after the handler: %v", taken(), err)
		}
	})
}
