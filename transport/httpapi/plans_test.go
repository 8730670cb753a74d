package httpapi

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

const saas = `limits:
  - {name: requests, rate: 0, burst: 5}
  - {name: tokens, quota: 1000/876000h, plans: {pro: {quota: 9000/876000h}, top: {unlimited: true}}}
  - {name: slots, concurrent: 3, hold: 1h}`

// A decision is a response, or an entry of its results.
type decision struct {
	Allowed                    bool
	Limit, Plan, Period, Lease string
	Remaining, Used            int64
	Results                    []decision
	Error                      *struct{ Code string }
}

func (d decision) String() string {
	if d.Error != nil {
		return d.Error.Code
	}
	s := fmt.Sprintf("%s/%s %t %d left %d used", d.Limit, d.Plan, d.Allowed, d.Remaining, d.Used)
	if d.Results != nil {
		s += fmt.Sprint(" ", d.Results)
	}
	return s
}

func decide(t *testing.T, method, url, body string) (d decision) {
	t.Helper()
	if _, text := ask(t, method, url, body); json.Unmarshal([]byte(text), &d) != nil {
		t.Fatalf("%s is not a response", text)
	}
	return d
}

func TestResults(t *testing.T) {
	url := alone(t, saas)
	const all = `"limits":["requests","tokens","slots"],"key":"k"`
	for _, c := range []struct{ method, target, body, expected string }{
		{"POST", "/v1/check", `{` + all + `,"costs":[1,500,1]}`,
			"slots/ true 2 left 0 used [requests/ true 4 left 0 used tokens/ true 500 left 500 used slots/ true 2 left 0 used]"},
		{"POST", "/v1/check", `{` + all + `,"costs":[1,501,1]}`,
			"tokens/ false 500 left 500 used [requests/ true 4 left 0 used tokens/ false 500 left 500 used slots/ true 2 left 0 used]"},
		{"GET", "/v1/check?limits=tokens,requests&key=k&costs=501,0&plan=pro", "",
			"requests/ true 4 left 0 used [tokens/pro true 7999 left 1001 used requests/ true 4 left 0 used]"},
		{"GET", "/v1/check?limit=tokens&key=k&plan=top", "", "tokens/top true -1 left 1002 used"},
		{"GET", "/v1/check?limits=tokens&key=k&plan=gone", "", "tokens/ false 0 left 1002 used [tokens/ false 0 left 1002 used]"},
		{"POST", "/v1/checks", `{"checks":[{"limits":["requests","nobody"]},{"costs":[1]},` +
			`{"limits":["requests","tokens"],"key":"b","costs":[2,7],"plan":"pro"},{"limit":"tokens","key":"c"}]}`,
			"/ false 0 left 0 used [unknown_limit invalid_argument " +
				"requests/ true 3 left 0 used [requests/ true 3 left 0 used tokens/pro true 8993 left 7 used] tokens/ true 999 left 1 used]"},
	} {
		if got := decide(t, c.method, url+c.target, c.body).String(); got != c.expected {
			t.Errorf("%s %s:\n     got %s\nexpected %s", c.target, c.body, got, c.expected)
		}
	}
}

func TestPeriodAndLeaseOfSeveralLimits(t *testing.T) {
	url := alone(t, saas)
	check := url + "/v1/check?key=k&plan=top&limits="
	first := decide(t, "GET", check+"tokens,slots&costs=500,1", "")
	if first.Period == "" || first.Results[0].Period != first.Period || first.Lease == "" {
		t.Fatalf("%#v: expected the period of the unlimited quota, and a lease", first)
	}
	if denied := decide(t, "GET", check+"requests,slots&costs=6,1", ""); denied.Lease != "" || denied.Results[1].Lease != "" {
		t.Errorf("a denied check has a lease: %#v", denied)
	}
	decide(t, "GET", check+"tokens,requests&costs=-200,0&period="+first.Period, "")
	ask(t, "DELETE", url+"/v1/leases/"+first.Lease, "")
	if got := decide(t, "GET", check+"tokens,slots&cost=0", "").Results; got[0].Used != 300 || got[1].Remaining != 3 {
		t.Errorf("after a refund and a release: %v", got)
	}
}

func TestBadPlansAndCosts(t *testing.T) {
	url := alone(t, saas) + "/v1/check"
	miscounted := refusalOf(request.Request{Limits: []string{"tokens"}, Costs: []int64{}})
	for _, c := range []struct {
		query, body, prefix string
		recorded            bool // the message is this package's own
	}{
		{"", `{"plan":7}`, "plan: ", true},
		{"", `{"anchor_day":"17"}`, "anchor_day: ", true},
		{"", `{"limits":["tokens"],"costs":1}`, "costs: ", true},
		{"", `{"limits":["tokens"],"costs":[null]}`, "costs: ", true},
		{"", `{"limits":["tokens"],"costs":[1.5]}`, `costs: \"1.5\"`, true},
		{"", `{"limits":["tokens"],"costs":[]}`, miscounted, false},
		{"", `{"limits":["tokens"],"costs":[` + strings.Repeat("1,", 99) + `1]}`, miscounted, false},
		{"?limits=tokens,requests&costs=1,", "", `costs: \"\"`, true},
		{"?limit=tokens&plan=%ff", "", "plan: ", false},
		{"?limit=tokens&plan=a&plan=pro", "", "parameter plan", true},
		{"?limit=tokens&anchor_day=17", "", "anchor_day: ", false},
		{"?limits=tokens,requests&anchor_day=17", "", "anchor_day: ", false},
	} {
		method := "POST"
		if c.body == "" {
			method = "GET"
		}
		res, body := ask(t, method, url+c.query, c.body)
		if res.StatusCode != 400 || !strings.Contains(body, `"invalid_argument","message":"`+c.prefix) {
			t.Errorf("%s%s: %d %s, expected 400 %s", c.query, c.body, res.StatusCode, body, c.prefix)
		}
		if c.recorded {
			golden.Text(t, c.query+c.body, body)
		}
	}
	if got := decide(t, "GET", url+"?limits=tokens,requests&cost=0", "").Results; got[0].Used != 0 || got[1].Remaining != 5 {
		t.Errorf("refused checks have taken tokens: %v", got)
	}
}

func TestHeadersListAllLimits(t *testing.T) {
	// The key chooses the answer, so that one limit can have several. The first limit decides.
	_, addr := start(t, Config{Limiter: &limiter{answer: func(c node.Check) node.Answer {
		a := byName(node.Check{Limit: c.Key, Key: c.Key})
		a.Limit = c.Limit
		return a
	}}})
	const policyA, policyB, policyC = `"a";q=20;w=12`, `"b";q=20;w=12`, `"c";q=20;w=12`
	for _, c := range []struct{ limits, keys, remaining, policy, rateLimit string }{
		{"b a c", "half api api", "10", policyB + ", " + policyA + ", " + policyC, `"b";r=10;t=1, "a";r=19;t=1, "c";r=19;t=1`},
		{"c a b", "soon denied api", "0", policyC + ", " + policyA + ", " + policyB, `"c";r=0;t=1, "a";r=0;t=2, "b";r=19;t=1`},
		{"a b", "denied never", "0", policyA + `, "b";q=20`, `"a";r=0;t=2, "b";r=3`},
		{"a a", "half api", "10", policyA, `"a";r=10;t=1`},
		{"b a a a a", "denied partners api half huge", "0", policyB + ", " + policyA, `"b";r=0;t=2, "a";r=10;t=1`},
		{"b a", "api partners", "19", policyB, `"b";r=19;t=1`},
		{"a b", "lost api", "", policyB, `"b";r=19;t=1`},
		{"b a", "denied lost", "0", policyB, `"b";r=0;t=2`},
		{"a b", "lost partners", "", "", ""},
	} {
		body, err := json.Marshal(map[string][]string{"limits": strings.Fields(c.limits), "keys": strings.Fields(c.keys)})
		if err != nil {
			t.Fatal(err)
		}
		res, _ := ask(t, "POST", "http://"+addr+"/v1/check", string(body))
		for name, expected := range map[string]string{"X-RateLimit-Remaining": c.remaining, "RateLimit-Policy": c.policy, "RateLimit": c.rateLimit} {
			if got := res.Header.Values(name); strings.Join(got, "\n") != expected || expected == "" && got != nil {
				t.Errorf("%s: %s is %q, expected %q", body, name, got, expected)
			}
		}
	}
}

func TestAuthorizeListsAllLimits(t *testing.T) {
	res, body := ask(t, "GET", alone(t, saas)+"/v1/authorize/requests,slots", "")
	const policy, rateLimit = `"slots";q=3;qu="concurrent-requests", "requests";q=5`, `"slots";r=2, "requests";r=4`
	if h := res.Header; body != "" || h.Get("RateLimit-Policy") != policy || h.Get("RateLimit") != rateLimit || h.Get("X-RateLimit-Limit") != "3" {
		t.Errorf("%v %s", h, body)
	}
}

func TestPlanFrom(t *testing.T) {
	planFrom := func(limit string) string { return map[string]string{"api": "X-Plan", "llm": "X-Model-Plan"}[limit] }
	const api, unknown = "/v1/authorize/api", "?"
	for _, c := range []struct {
		name, raw string
		plans     string // of each limit, from a trusted proxy
	}{
		{"header", get(api, "x-plan: pro"), "pro"},
		{"a header for each limit", get(api+",other,llm", "X-Plan: pro", "X-Model-Plan: top"), "pro,,top"},
		{"no header", get(api), ""},
		{"empty header", get(api, "X-Plan: "), ""},
		{"underscore", get(api, "X_Plan: pro"), ""},
		{"repeated", get(api, "X-Plan: pro", "X-Plan: free"), unknown},
		{"repeated, the gateway's is empty", get(api, "X-Plan: pro", "X-Plan:"), unknown},
		{"repeated, the first is empty", get(api, "X-Plan:", "x-plan: pro"), unknown},
		{"too long", get(api, "X-Plan: "+strings.Repeat("p", 65)), unknown},
		{"not UTF-8", get(api, "X-Plan: \xff"), unknown},
		{"query and body", post(api+"?plan=pro", `{"plan":"pro"}`), ""},
		{"trailer", "POST " + api + " HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nTrailer: X-Plan\r\n\r\n0\r\nX-Plan: pro\r\n\r\n", ""},
		{"check", get("/v1/check?limit=api", "X-Plan: pro"), ""},
		{"batch", post("/v1/checks", `{"checks":[{"limit":"api"}]}`, "X-Plan: pro"), ""},
	} {
		for _, proxies := range []string{"127.0.0.0/8", "192.0.2.0/24"} {
			l := &limiter{answer: byName}
			who := identity.New(identity.Config{TrustedProxies: prefixes(t, proxies), TrustClientID: true})
			_, addr := start(t, Config{Limiter: l, PlanFrom: planFrom, Identity: who})
			conn := dial(t, addr)
			conn.send(c.raw)
			status, expected := conn.receive("GET").StatusCode, c.plans
			if proxies != "127.0.0.0/8" {
				expected = strings.Repeat(",", strings.Count(expected, ","))
			}
			var plans []string
			for _, check := range l.checks() {
				plans = append(plans, check.Plan)
			}
			if got := strings.Join(plans, ","); status != 200 || got != expected {
				t.Errorf("%s with the proxies %s: status %d and plans %q, expected %q", c.name, proxies, status, got, expected)
			}
		}
	}
}
