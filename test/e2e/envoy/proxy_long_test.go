//go:build long

package envoy

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/tokenring/tokenring/test/support/harness"
)

// proxy stands in for an Envoy with the filter of the manual. It asks about the header x-user, refuses the requests
// that are over a limit, and lets through those that it gets no answer for. It waits longer than Envoy's 20 ms, which a
// busy machine can miss: TestAnswersInTimeWhileANodeDies measures those.
func proxy(t *testing.T, nodes *callers) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m, err := nodes.call(requestOf(t, 0, "user="+r.Header.Get("x-user")))
		if err == nil && m.GetOverallCode() == rlsv3.RateLimitResponse_OVER_LIMIT {
			w.Header().Set("x-envoy-ratelimited", "true")
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		_, _ = io.WriteString(w, "the site")
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// Case 30: five requests pass and the sixth does not. Without the nodes, all pass.
func TestBehindEnvoy(t *testing.T) {
	c := startCluster(t, configFile(t, config))
	url := proxy(t, callersOf(t, c.Nodes()...))
	visit := func(want int) {
		t.Helper()
		got, err := harness.Do(t.Context(), "GET", url, nil, http.Header{"X-User": {"u1"}})
		if err != nil || got.Status != want || (got.Header.Get("x-envoy-ratelimited") == "true") != (want == 429) {
			t.Errorf("%d %v, %v, want %d", got.Status, got.Header, err, want)
		}
	}
	for range 5 {
		visit(200)
	}
	visit(429)
	for _, n := range c.Nodes() {
		n.Leave()
	}
	for range 3 {
		visit(200)
	}
}
