package admin

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/internal/events"
)

func TestBanLastsFromTheTimeOfTheCluster(t *testing.T) {
	corrected := time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
	registry := limits.NewRegistry(limits.RegistryConfig{Node: "a", Now: func() time.Time { return corrected }})
	r, w := httptest.NewRequest(http.MethodPut, here+"/v1/keys/default/ban?key=k&for=1h", nil), httptest.NewRecorder()
	r.RemoteAddr = "127.0.0.1:1"
	Handler(Config{Metrics: prometheus.NewRegistry(), Limits: registry}).ServeHTTP(w, r)
	if !strings.Contains(w.Body.String(), `"expires":"2200-01-01T01:00:00Z"`) {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// alone is a cluster without other members.
type alone struct{}

func (alone) View() members.View { return nil }

// handlerWithUsage returns the admin API of a node with these limits, after some checks.
func handlerWithUsage(t *testing.T, file string, checks ...node.Check) http.Handler {
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(node.Config{ID: "a", Limits: set, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
	n.Check(t.Context(), 0, checks, make([]node.Answer, len(checks)))
	registry := limits.NewRegistry(limits.RegistryConfig{Node: "a", Read: set, OnChange: n.SetLimits})
	return Handler(Config{Metrics: prometheus.NewRegistry(), Limits: registry, Limiter: n, Envoy: oneEnvoyRule{}, Cluster: alone{}})
}

// expectWarning sends a request that must succeed. One of its warnings must contain a text, or it must have none if that is "".
func expectWarning(t *testing.T, h http.Handler, method, path, body, want string) {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, here+path, strings.NewReader(body)))
	var response struct{ Warnings []string }
	err := json.Unmarshal(w.Body.Bytes(), &response)
	got := strings.Join(response.Warnings, "\n")
	if err != nil || w.Code != http.StatusOK || !strings.Contains(got, want) || (got == "") != (want == "") {
		t.Errorf("%s %s: %d %s, expected the warning %q", method, path, w.Code, w.Body, want)
	}
}

func TestLayersWarn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := handlerWithUsage(t, `limits: [{name: api, rate: 9/h, overrides: [{key: idle, burst: 2}]}, {name: open, unlimited: true},
  {name: paid, quota: 9/day, identify: header:Authorization, secret: true}]`,
			node.Check{Limit: "api", Key: "acme", Cost: 1}, node.Check{Limit: "api", Key: "::ffff:192.0.2.1", Cost: 1},
			node.Check{Limit: "api", Key: "2001:db8::/64", Cost: 1}, node.Check{Limit: "paid", Key: "Bearer leaked", Cost: 1},
			node.Check{Limit: "paid", Key: "Bearer greedy", Cost: 20, Charge: true})
		const unknown = "check its spelling"
		for _, c := range []struct{ route, key, body, warning string }{
			{"api/ban", "acme", "", ""},
			{"api/ban", "acme", `{"for":"1h"}`, "has a longer ban"},
			{"api/ban", "acne", "", unknown},
			{"api/ban", "idle", "", ""},
			{"open/ban", "anybody", "", ""},
			{"api/ban", "192.0.2.1", "", ""},
			{"api/ban", "192.0.2.2", "", unknown},
			{"api/ban", "2001:DB8::7", "", ""},
			{"api/ban", "10.0.0.0/8", "", ""},
			{"api/ban", "198.51.100.1\r", "", "a line end"},
			{"api/ban", "203.0.113.1-203.0.113.9", "", "IP address"},
			{"paid/ban", "leaked", "", ""},
			{"paid/ban", "leeked", "", unknown},
			{"paid/grant", "greedy", `{"amount":1,"for":"1h"}`, "still exhausted"},
			{"paid/grant", "pro:*", `{"amount":1,"for":"1h"}`, "no wildcards"},
		} {
			expectWarning(t, h, http.MethodPut, "/v1/keys/"+c.route+"?key="+url.QueryEscape(c.key), c.body, c.warning)
		}
	})
}

// askedFeed keeps the last query.
type askedFeed struct{ query events.Query }

func (f *askedFeed) Read(_ context.Context, q events.Query) (events.Page, error) {
	f.query = q
	return events.Page{}, nil
}

func TestEventsOfAnAddressIncludeItsMappedSpelling(t *testing.T) {
	feed := new(askedFeed)
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Limits: limits.NewRegistry(limits.RegistryConfig{}), Events: feed})
	for typed, counted := range map[string]string{"192.0.2.1": "::ffff:192.0.2.1", "::ffff:192.0.2.1": "192.0.2.1"} {
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, here+"/v1/events?key="+typed, nil))
		if !slices.Contains(feed.query.Keys, counted) {
			t.Errorf("the events of %s are sought under %q", typed, feed.query.Keys)
		}
	}
}

func TestEnvoyRulesRefuseLayers(t *testing.T) {
	h := handlerWithUsage(t, "limits: []")
	for request, want := range map[string]string{
		"PUT ban?key=k": "requests_per_unit: 0", "DELETE ban?key=k": "rule for Envoy", "PUT grant?key=k&amount=1": "a higher requests_per_unit",
	} {
		method, path, _ := strings.Cut(request, " ")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, here+"/v1/keys/shop/"+path, nil))
		if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: %d %s, expected 400 and %q", request, w.Code, w.Body, want)
		}
	}
}
