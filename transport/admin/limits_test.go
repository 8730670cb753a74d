package admin

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"regexp"
	"runtime"
	"slices"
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

// Requests to one node, one after another. Each sees the changes of those before it.
func TestLimitsAndKeys(t *testing.T) {
	n := node.New(node.Config{ID: "node-1", Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
	set, err := limits.Parse([]byte("limits: [{name: api, rate: 0, burst: 20, overrides: [{key: vip, burst: 50}]}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n.SetLimits(set)
	r := limits.NewRegistry(limits.RegistryConfig{Node: "node-1", Read: set, OnChange: n.SetLimits})
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Limits: r, Limiter: n})
	n.Check(t.Context(), 0, []node.Check{{Limit: "api", Key: "k", Cost: 15}}, make([]node.Answer, 1))

	edited := regexp.MustCompile(`"version":[1-9]\d*,"origin":"command","node":"node-1","changed":"[^"]+"`)
	const (
		vip     = `{"key":"vip","rate":"0","burst":50,"version":0,"origin":"file"}`
		builtIn = `{"name":"default","rate":"1/s","burst":10,"version":0,"origin":"built-in"}`
		left    = `,"retry_after_ms":0,"reset_after_ms":-1,"degraded":false,"node":"node-1"}`
	)
	manyFaults := "{" + strings.Repeat("[],", 23) + "}"
	for _, c := range []struct {
		method, path, body string
		status             int
		want               string // "edited" stands for the version, origin, node and time of an edit. The golden file has the messages of errors
	}{
		{"GET", "/v1/limits", "", 200, `{"limits":[{"name":"api","rate":"0","burst":20,"version":0,"origin":"file","overrides":[` + vip + `]},` + builtIn + `]}`},
		{"GET", "/v1/limits/default", "", 200, builtIn},
		{"PUT", "/v1/limits/api", `{"rate":"10/h","burst":15,"on_failure":"deny","identify":"header:x-key","shadow":true}`, 200,
			`{"name":"api","rate":"10/h","burst":15,edited,"on_failure":"deny","identify":"header:X-Key","shadow":true,"overrides":[` + vip + `]}`},
		{"PUT", "/v1/limits/api", `{"rate":"0","burst":30}`, 200, `{"name":"api","rate":"0","burst":30,edited,"overrides":[` + vip +
			`],"dropped":["on_failure deny","identify header:X-Key","shadow"]}`},
		{"GET", "/v1/keys/api?key=k", "", 200, `{"allowed":true,"limit":"api","key":"k","burst":30,"remaining":15` + strings.TrimSuffix(left, "}") +
			`,"rule":{"parameters":"rate 0, burst 30","limit":{"rate":"0","burst":30,edited}}` + allowedInAPI},
		{"PUT", "/v1/limits/api/overrides?key=k", `{"burst":100}`, 200, `{"key":"k","rate":"0","burst":100,edited}`},
		{"GET", "/v1/limits/api/overrides?key=k", "", 200, `{"key":"k","rate":"0","burst":100,edited}`},
		{"GET", "/v1/keys/api?key=k", "", 200, `{"allowed":true,"limit":"api","key":"k","burst":100,"remaining":85` + strings.TrimSuffix(left, "}") +
			`,"override":"k","rule":{"parameters":"rate 0, burst 100, by an override","limit":{"rate":"0","burst":30,edited},"override":{"key":"k","rate":"0","burst":100,edited}}` + allowedInAPI},
		{"DELETE", "/v1/keys/api?key=k", "", 200, `{"allowed":true,"limit":"api","key":"k","burst":100,"remaining":100,"retry_after_ms":0,"reset_after_ms":0,"degraded":false,"node":"node-1","override":"k","count":1,"unlocked":0,"erased":15}`},
		{"DELETE", "/v1/limits/api/overrides?key=k", "", 200, `{"name":"api","key":"k","deleted":true,"dropped":["0, burst 100"]}`},
		{"DELETE", "/v1/limits/api/overrides?key=k", "", 404, `{"error":{"code":"not_found"}}`},
		{"DELETE", "/v1/limits/api", "", 200, `{"name":"api","deleted":true,"dropped":["0, burst 30","key \"vip\": 0, burst 50"]}`},
		{"GET", "/v1/limits/api", "", 404, `{"error":{"code":"unknown_limit"}}`},
		{"GET", "/v1/keys/api?key=k", "", 404, `{"error":{"code":"unknown_limit"}}`},
		{"PUT", "/v1/limits", "limits:\n- name: new\n  rate: 1/s\n", 200, `{"limits":[` + builtIn + `,{"name":"new","rate":"1/s","burst":1,edited}]}`},
		{"PUT", "/v1/limits?prune=true", `{"limits":[]}`, 200, `{"limits":[` + builtIn + `],"dropped":["new: 1/s, burst 1"]}`},

		{"PUT", "/v1/limits/api", `{"rate":"fast"}`, 400, `{"error":{"code":"invalid_argument","reason":"invalid_fields","fields":["rate"]}}`},
		{"PUT", "/v1/limits?prun=true", `{"limits":[]}`, 400, `{"error":{"code":"invalid_argument"}}`},
		{"PUT", "/v1/limits?prune=yes", `{"limits":[]}`, 400, `{"error":{"code":"invalid_argument"}}`},
		{"PUT", "/v1/limits/default?key=k", `{"rate":"1/s"}`, 400, `{"error":{"code":"invalid_argument"}}`},
		{"GET", "/v1/keys/default", "", 400, `{"error":{"code":"invalid_argument"}}`},
		{"DELETE", "/v1/keys/default?key=a&key=%zz", "", 400, `{"error":{"code":"invalid_argument"}}`},
		{"PUT", "/v1/limits/default", "\n", 400, `{"error":{"code":"invalid_argument"}}`},
		{"PUT", "/v1/limits/default", strings.Repeat(" ", maxLimitsBody+1), 413, `{"error":{"code":"body_too_large"}}`},
		{"PUT", "/v1/limits/default", manyFaults, 400, `{"error":{"code":"invalid_argument"}}`},
		{"DELETE", "/v1/limits", "", 405, `{"error":{"code":"method_not_allowed"}}`},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(c.method, here+c.path, strings.NewReader(c.body)))
		label := fmt.Sprintf("%s %s %.20s", c.method, c.path, c.body)
		got := edited.ReplaceAllString(strings.TrimSpace(cutMessage(t, label, w.Body.String())), "edited")
		if w.Code != c.status || got != c.want {
			t.Errorf("%s %s %.200s: %d\n%s\nwant %d\n%s", c.method, c.path, c.body, w.Code, got, c.status, c.want)
		}
		if listed := strings.Count(w.Body.String(), "; "); c.body == manyFaults && listed != 20 {
			t.Errorf("%d of 24 faults are listed, want 20", listed)
		}
	}
}

// The time to show one limit or override does not grow with the number of others. Each edit shows its result,
// and there may be a million overrides.
func TestOneOfManyOverrides(t *testing.T) {
	const many = 10_000
	var file strings.Builder
	file.WriteString("limits:\n- name: api\n  rate: 1/s\n  overrides:\n")
	for i := range many {
		fmt.Fprintf(&file, "  - {key: user:%d, burst: 5}\n", i)
	}
	set, err := limits.Parse([]byte(file.String()), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Limits: limits.NewRegistry(limits.RegistryConfig{Read: set})})
	for _, path := range []string{"/v1/limits/default", "/v1/limits/api/overrides?key=user:7"} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, here+path, nil))
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		if allocated > 8*many {
			t.Errorf("%s: %d bytes are allocated, want less than one pointer for each override", path, allocated)
		}
	}
}

// A lost limiter cannot reach the holder of any key.
type lost struct{}

func (lost) Check(_ context.Context, _ time.Duration, checks []node.Check, answers []node.Answer) {
	for i, c := range checks {
		answers[i] = node.Answer{Limit: c.Limit, Key: c.Key, Degraded: true, Node: "node-1"}
		answers[i].Allowed = true
	}
}

// If the holder of a key cannot be reached, its bucket may not have been filled, and the operator has to know
// that.
func TestResetThatIsNone(t *testing.T) {
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Limits: limits.NewRegistry(limits.RegistryConfig{}), Limiter: lost{}})
	for method, want := range map[string]int{http.MethodGet: http.StatusOK, http.MethodDelete: http.StatusServiceUnavailable} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, here+"/v1/keys/default?key=k", nil))
		if w.Code != want {
			t.Errorf("%s: %d %s, want %d", method, w.Code, w.Body, want)
		}
	}
}

func TestEditsWarn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := handlerWithUsage(t, `limits: [{name: api, quota: 9/day, lockout: 1h, plans: {pro: {quota: 99/day}}},
  {name: paid, rate: 9/s, identify: header:Authorization, secret: true}]`, node.Check{Limit: "api", Key: "spent", Cost: 9})
		for _, c := range []struct{ request, body, warning string }{
			{"PUT limits/api/overrides?key=acme", `{"quota":"5/day"}`, ""},
			{"PUT limits/api/overrides?key=pro:*", `{"quota":"5/day"}`, "key: contains *"},
			{"PATCH limits/paid/overrides?key=abc", `{"burst":2}`, "write Bearer before it"},
			{"PUT limits/paid/overrides?key=Bearer+abc", `{"origin":"command","warnings":["as it was read"],"burst":2}`, ""},
			{"PUT keys/api/ban?key=10.0.0.0/8", "", ""},
			{"PUT limits/api/overrides?key=::ffff:10.0.0.1", `{"quota":"5/day"}`, "stays banned"},
			{"DELETE keys/api/lock?key=spent", "", "was not locked"},
			{"DELETE keys/api/lock?key=spent", "", "locks it again"},
			{"DELETE keys/api?key=spent", "", ""},
			{"DELETE keys/api?key=spelt", "", "check its spelling"},
			{"PUT limits/api", `{"quota":"9/day"}`, "plans: checks that still name pro"},
			{"PUT limits", "limits: [{name: other, quota: 9/hour, timezone: Europe/Berlin}]", "other: timezone: has no effect"},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			expectWarning(t, h, method, "/v1/"+path, c.body, c.warning)
		}
	})
}

func TestUndecodableStoredFieldIsLogged(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged) // the default logger of slog writes there
	e := &limits.Entry{ID: limits.ID{Limit: "api"}}
	var thresholds []int
	decodeStored(e, "notify_at", "[80,100]", &thresholds)
	if logged.Len() > 0 || !slices.Equal(thresholds, []int{80, 100}) {
		t.Errorf("valid text gives %v, and logs %q", thresholds, logged.String())
	}
	decodeStored(e, "notify_at", "80%", &thresholds)
	if !strings.Contains(logged.String(), "limit=api field=notify_at error=") {
		t.Errorf("invalid text logs %q", logged.String())
	}
}

// An edit whose caller has given up while it waited for its turn changes nothing.
func TestAbandonedEditIsDropped(t *testing.T) {
	for _, c := range []struct {
		name            string
		wait            time.Duration
		closed, applied bool
	}{
		{"patient caller", time.Minute, false, true},
		{"half-closed connection", 0, true, true},
		{"interrupted caller", time.Minute, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				registry := limits.NewRegistry(limits.RegistryConfig{Turn: func(limits.ID) ([][]byte, func(), error) {
					time.Sleep(c.wait)
					return nil, func() {}, nil
				}})
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if c.closed {
					cancel()
				}
				w := httptest.NewRecorder()
				r := httptest.NewRequestWithContext(ctx, "PUT", here+"/v1/limits/api", strings.NewReader(`{"rate":"1/s"}`))
				Handler(Config{Metrics: prometheus.NewRegistry(), Limits: registry}).ServeHTTP(w, r)
				exists := registry.Set().Resolve("api", "") != nil
				if exists != c.applied || (w.Code == http.StatusOK) != c.applied {
					t.Errorf("the limit exists: %v, want %v; the response is %d %s", exists, c.applied, w.Code, w.Body)
				}
			})
		})
	}
}
