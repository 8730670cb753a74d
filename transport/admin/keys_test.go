package admin

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

// oneEnvoyRule has a rule called shop.
type oneEnvoyRule struct{}

func (oneEnvoyRule) WriteRules(io.Writer) error { return nil }

func (oneEnvoyRule) CheckOf(limit, key string, cost int64) (node.Check, bool, error) {
	return node.Check{Limit: "api", Key: key, Cost: cost}, limit == "shop", nil
}

func TestKeysWithPlans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is midnight on January 1
		set, err := limits.Parse([]byte(`limits: [{name: api, rate: 1/s}, {name: monthly, quota: 10/month, anchor_day: 1,
  plans: {pro: {quota: 100/month}, vip: {unlimited: true}}, overrides: [{key: big, plan: vip}]}]`), limits.Allow)
		if err != nil {
			t.Fatal(err)
		}
		n := node.New(node.Config{ID: "a", Limits: set, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
		h := Handler(Config{Metrics: prometheus.NewRegistry(), Limits: limits.NewRegistry(limits.RegistryConfig{Read: set}), Limiter: n, Envoy: oneEnvoyRule{}})
		n.Check(t.Context(), 0, []node.Check{
			{Limit: "monthly", Key: "k", Cost: 40, Plan: "pro"}, {Limit: "monthly", Key: "big", Cost: 500}, {Limit: "monthly", Key: "2001:db8::1", Cost: 7, Plan: "vip"},
		}, make([]node.Answer, 3))
		for _, c := range []struct {
			request string
			status  int
			parts   string // of the body, separated by spaces; ! in front of one that must be missing
		}{
			{"GET monthly?key=k", 200, `"burst":100, "remaining":60, "used":40, "plan":"pro"`},
			{"GET monthly?key=k&plan=pro", 200, `"burst":100, "remaining":60, "used":40, "plan":"pro"`},
			{"GET monthly?key=k&plan=gold", 200, `"burst":10, "used":40, !"plan"`},
			{"GET monthly?key=k&plan=", 200, `"burst":100, "plan":"pro"`},
			{"GET monthly?key=big&plan=pro", 200, `"burst":-1, "used":500, "plan":"vip" "override":"big"`},
			{"GET monthly?key=2001:db8::1&plan=vip", 200, `"key":"2001:db8::1" "used":7,`},
			{"GET monthly?key=k&anchor_day=17", 200, `"reset_after_ms":2678400000,`}, // a period with usage keeps its end
			{"DELETE monthly?key=k&plan=pro", 200, `"remaining":100, "used":0, "plan":"pro"`},
			{"DELETE monthly?key=big", 200, `"burst":-1, "used":0,`},
			{"GET monthly?key=k", 200, `"remaining":100, "used":0,`},
			{"GET monthly?key=big", 200, `"used":0,`},

			{"GET monthly?plan=pro", 400, `"key:`},
			{"GET monthly?key=k&plan=a&plan=b", 400, `plan twice`},
			{"GET monthly?key=k&plan=%ff", 400, `"plan:`},
			{"GET monthly?key=k&tier=pro", 400, `tier anchor_day`},
			{"GET monthly?key=k&anchor_day=0", 400, `"anchor_day:`},
			{"GET monthly?key=k&anchor_day=x", 400, `"anchor_day:`},
			{"GET api?key=k&anchor_day=17", 400, `"anchor_day:`},
			{"GET shop?key=k&plan=pro", 400, `plan Envoy`},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(method, here+"/v1/keys/"+path, nil))
			for part := range strings.FieldsSeq(c.parts) {
				if text, missing := strings.CutPrefix(part, "!"); w.Code != c.status || strings.Contains(w.Body.String(), text) == missing {
					t.Errorf("%s: %d %s, expected %d and %s", c.request, w.Code, w.Body, c.status, part)
				}
			}
		}
	})
}

const guardedLimits = `limits:
- {name: login, window: 2/15m, lockout: 30m, overrides: [{key: own, window: 9/1h}]}
- {name: vendor, rate: 1/s, burst: 2, max_wait: 10s}
- {name: strict, rate: 1/s, max_wait: 10s, lockout: 1m}
- {name: plain, rate: 1/s, burst: 2}
- {name: daily, quota: 9/day, lockout: 1m}
`

// allowedInAPI ends the state of a key that has tokens left in api, a rate that never refills.
const allowedInAPI = `,"verdict":{"state":"allowed","summary":"Allowed in api"},"kind":"rate"}`

func TestKeyStateOfWindowsReservationsAndLockouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAudited(t, slog.LevelInfo, guardedLimits)
		send := func(times int, c node.Check) {
			for range times {
				a.node.Check(t.Context(), 0, []node.Check{c}, make([]node.Answer, 1))
			}
		}
		shows := func(path, parts string) { // ! in front of a part that must be missing
			t.Helper()
			_, body := a.request("GET", "/v1/keys/"+path, "", http.Header{})
			for part := range strings.FieldsSeq(parts) {
				if text, missing := strings.CutPrefix(part, "!"); strings.Contains(body, text) == missing {
					t.Errorf("%s: %s, expected %s", path, body, part)
				}
			}
		}
		send(1, node.Check{Limit: "login", Key: "once", Cost: 1})
		send(3, node.Check{Limit: "login", Key: "k", Cost: 1})
		send(2, node.Check{Limit: "login", Key: "2001:db8::/64", Cost: 1})
		send(3, node.Check{Limit: "login", Key: "2001:db8::1", Cost: 1})
		send(6, node.Check{Limit: "vendor", Key: "k", Cost: 1, MaxWait: time.Minute})
		send(2, node.Check{Limit: "strict", Key: "k", Cost: 1})
		send(1, node.Check{Limit: "plain", Key: "k", Cost: 4, Charge: true})
		send(2, node.Check{Limit: "daily", Key: "k", Cost: 5})
		time.Sleep(time.Second)

		shows("login?key=once", `"remaining":1, "window_ms":900000, !locked`)
		shows("login?key=own", `"window_ms":3600000,`)
		shows("login?key=k", `"locked":true "locked_for_ms":1799000,`)
		shows("login?key=2001:db8::1", `"key":"2001:db8::1" "locked":true`)
		shows("vendor?key=k", `"reserved_for_ms":3000, !window_ms`)
		shows("vendor?key=idle", `!reserved`)
		shows("strict?key=k", `"locked_for_ms":59000, !reserved`)
		shows("plain?key=k", `"remaining":0, !reserved`)

		for limit, want := range map[string]string{
			"login": "locked out for 29m59s -> used 0 of 2", "daily": "used 5 of 9, locked out for 59s -> used 0 of 9",
		} {
			if line := strings.Join(a.send("DELETE /v1/keys/"+limit+"?key=k"), "\n"); !strings.Contains(line, want) {
				t.Errorf("the audit log has %q, expected %q", line, want)
			}
			shows(limit+"?key=k", `!locked !"remaining":0`)
		}
	})
}

func TestReleasedCLIDropsNoWindowsOrOptions(t *testing.T) {
	released := http.Header{"User-Agent": {"Go-http-client/1.1"}, "Content-Type": {"application/json"}}
	const export = "limits:\n  - name: daily\n    quota: 10/day\n"
	for _, c := range []struct{ path, body, lost string }{
		{"/login", "name: login\nrate: 5/m\n", "window, lockout"},
		{"/login/overrides?key=own", "key: own\nburst: 0\n", "window"},
		{"/vendor", "name: vendor\nrate: 5/s\n", "max_wait"},
		{"", export, `lockout in limit "daily"`},
		{"", export + "    lockout: 2m\n", ""},
		{"", `{"limits":[{"name":"daily","quota":"10/day"}]}`, ""},
		{"?prune=true", "limits:\n  - name: plain\n    rate: 5/s\n", ""},
	} {
		a := newAudited(t, slog.LevelInfo, guardedLimits)
		before := a.limits.Set()
		_, got := a.request("PUT", "/v1/limits"+c.path, c.body, released)
		if refused := c.lost != ""; (a.limits.Set() == before) != refused ||
			strings.Contains(strings.ReplaceAll(got, `\`, ""), "would remove "+c.lost+", so") != refused {
			t.Errorf("%s %q: %s, expected a refusal for %q", c.path, c.body, got, c.lost)
		}
	}
}
