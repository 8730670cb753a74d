//go:build linux

package clients

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	goclient "github.com/tokenring/tokenring/transport/client"
)

func startNode(t *testing.T) *harness.Node {
	return harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
}

// startRoutes starts an application of testdata/routes.py or routes.js, or the same in Go.
func startRoutes(t *testing.T, name string, n *harness.Node, policy string, timeout time.Duration) service {
	if name != "go" {
		return startApp(t, name, "routes", n, policy, timeout)
	}
	config := goclient.Config{Addrs: []string{n.GRPC}, Timeout: timeout}
	if policy == "deny" {
		config.OnFailure = goclient.Deny
	}
	c, err := goclient.New(config)
	must(t, err)
	c.Start()
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	s, routes := service{name: name, node: n, dir: t.TempDir()}, http.NewServeMux()
	limited := func(limits string, counts func(int) bool, handler http.HandlerFunc) http.HandlerFunc {
		byUser := func(r *http.Request, check *goclient.Check) bool {
			check.Limits, check.Key = strings.Split(limits, ","), r.Header.Get("X-User")
			return true
		}
		return c.Middleware(goclient.HTTPConfig{Choose: byUser, Counts: counts})(handler).ServeHTTP
	}
	route := func(path, limits string, counts func(int) bool, handler http.HandlerFunc) {
		routes.Handle(path, limited(limits, counts, handler))
	}
	work := func() {
		_ = os.WriteFile(filepath.Join(s.dir, "working"), nil, 0o600) // the test waits for it
		_ = wait.Until(harness.Slow, func() bool { return s.has("end") })
	}
	route("/export", "default", nil, func(http.ResponseWriter, *http.Request) {})
	route("/work", "one", nil, func(http.ResponseWriter, *http.Request) { work() })
	route("/login", "locking", func(status int) bool { return status == http.StatusUnauthorized }, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Password") == "slow" {
			work()
		}
		if r.Header.Get("X-Password") != "right" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	route("/fail", "quota", func(status int) bool { return status < 500 }, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	route("/download", "slots,quota", nil, limited("one", nil, func(http.ResponseWriter, *http.Request) { work() }))
	route("/stacked/plain", "quota,window", nil, limited("tokens", func(status int) bool { return status != 429 }, innerRoute(c).ServeHTTP))
	route("/stacked/fallback", "quota,window", nil, afterSubrequest(innerRoute(c)))
	route("/stacked/begun", "quota,window", nil, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusOK)
		innerRoute(c).ServeHTTP(w, r)
	})
	route("/stacked/refunding", "quota,window", nil, func(w http.ResponseWriter, r *http.Request) {
		innerRoute(c).ServeHTTP(w, r)
		_, _ = c.Check(r.Context(), goclient.Check{Limit: "quota", Key: r.Header.Get("X-User"), Cost: -1}) // the test reads the usage
	})
	route("/", "large", nil, func(http.ResponseWriter, *http.Request) {})
	server := httptest.NewServer(routes)
	t.Cleanup(server.Close)
	s.addr = server.Listener.Addr().String()
	return s
}

func (s service) has(file string) bool {
	_, err := os.Stat(filepath.Join(s.dir, file))
	return err == nil
}

// innerRoute has the check and the status that the headers of a request name.
func innerRoute(c *goclient.Client) http.Handler {
	choose := func(r *http.Request, check *goclient.Check) bool {
		check.Limit, check.Key = r.Header.Get("X-Inner"), r.Header.Get("X-User")
		check.Cost, _ = strconv.ParseInt(r.Header.Get("X-Cost"), 10, 64) // the test sends numbers
		return true
	}
	return c.Middleware(goclient.HTTPConfig{Choose: choose})(http.HandlerFunc(respondAsAsked))
}

func respondAsAsked(w http.ResponseWriter, r *http.Request) {
	status, _ := strconv.Atoi(r.Header.Get("X-Status"))
	w.WriteHeader(status)
}

// afterSubrequest calls inner and discards its response. Like a batch endpoint, it then sends a status of its own.
func afterSubrequest(inner http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		inner.ServeHTTP(httptest.NewRecorder(), r)
		respondAsAsked(w, r)
	}
}
