// Package admin serves the admin port of a node. Operators, and the commands of the program tokenring, look
// at metrics, members, partitions, limits, single buckets, usage, events and profiles there, and change limits, buckets and
// gossip keys.
//
// Processes on the machine of the node may use everything without a token, so the port is only open on
// loopback by default. Other machines need a token with the permission admin, support or read.
package admin

import (
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/pprof"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/openapi"
	"github.com/tokenring/tokenring/transport/request"
)

// A Cluster shows its members.
type Cluster interface {
	View() members.View
}

// Ring shows which node holds which partition, as far as this node knows.
type Ring interface {
	Counts() ownership.Counts
	Places() []replication.Place // by partition
	NotReady() string            // why this node is not ready, or ""
}

// Connections shows whether this node is connected to the run of another node that has this boot number.
type Connections interface {
	Connected(boot uint64) bool
}

// Envoy knows the rules of Envoy's rate limit service.
type Envoy interface {
	WriteRules(io.Writer) error                                               // a line for each
	CheckOf(limit, key string, cost int64) (c node.Check, ok bool, err error) // of one bucket
}

// Config has the parts of a node that the admin port shows and changes.
type Config struct {
	Metrics     prometheus.Gatherer
	Cluster     Cluster
	ClusterName string
	Redis       bool // the buckets are in Redis, and no node owns any
	Ring        Ring
	Connections Connections
	Limits      *limits.Registry
	Limiter     request.Limiter // reads and fills single buckets
	Keyring     Keyring
	Reports     Reports
	Usage       UsageLister
	Events      eventFeed               // may be nil
	Traffic     trafficAnalyser         // may be nil
	Counts      func(limit string) bool // whether checks are counted under this name
	Envoy       Envoy                   // nil if Envoy's service is off
	// Tokens are the tokens that operators may show. With nil, other machines may only read the metrics.
	Tokens *identity.Tokens
	Audit  *slog.Logger // gets a line for each change; may be nil
}

// Handler returns the handler of the admin port.
func Handler(c Config) http.Handler {
	mux := http.NewServeMux()
	register(mux, c)
	return authorize(c.Tokens, mux)
}

// A router is the part of http.ServeMux that registers routes.
type router interface {
	Handle(pattern string, h http.Handler)
	HandleFunc(pattern string, h func(http.ResponseWriter, *http.Request))
}

// register adds all routes of the admin port. A new one needs the admin permission unless permissionFor says otherwise.
func register(mux router, c Config) {
	mux.Handle("GET /metrics", MetricsHandler(c.Metrics))
	mux.HandleFunc("GET /v1/ring", func(w http.ResponseWriter, _ *http.Request) {
		respond(w, http.StatusOK, showRing(c))
	})
	audits := auditor{c.Tokens, c.Audit}
	limitHandlers{c.Limits, audits}.register(mux)
	keys, _ := c.Usage.(keyLister)
	keyRoutes := keyHandler{c.Limiter, c.Limits, c.Envoy, c.Cluster, c.Connections, keys, c.Events, audits}
	keyRoutes.register(mux)
	mux.HandleFunc("GET /v1/keys", keyRoutes.lookUp)
	keyringHandler{c.Keyring, audits}.register(mux)
	reports := &reportCollector{config: c}
	reports.register(mux)
	mux.HandleFunc("GET /v1/members", reports.members)
	mux.Handle("GET /v1/usage/{name}", usageHandler{c.Usage, c.Limits})
	gaps, _ := c.Usage.(gapStore)
	gapHandler{gaps, audits}.register(mux)
	mux.Handle("GET /v1/events", eventsHandler{c.Events, c.Limits, c.Counts})
	mux.Handle("GET /v1/limits/{name}/suggest", suggestHandler{c.Traffic, c.Counts})
	registerPage(mux)
	mux.HandleFunc("GET "+openapi.Path, func(w http.ResponseWriter, _ *http.Request) {
		respond(w, http.StatusOK, json.RawMessage(openapi.JSON()))
	})
	if c.Envoy != nil {
		mux.HandleFunc("GET /rlconfig", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			_ = c.Envoy.WriteRules(w) // fails only if the connection is broken
		})
	}
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
}

// MetricsHandler returns a handler that answers every request with the metrics.
func MetricsHandler(g prometheus.Gatherer) http.Handler {
	return promhttp.HandlerFor(g, promhttp.HandlerOpts{})
}

// MetricsOnly returns a handler that serves the metrics at /metrics and nothing else, for scrapers that must
// not reach the admin port. It can serve them at more paths.
func MetricsOnly(g prometheus.Gatherer, more ...string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", MetricsHandler(g))
	for _, path := range more {
		if path != "" && path != "/metrics" {
			mux.Handle("GET "+path, MetricsHandler(g))
		}
	}
	return withJSONErrors(mux)
}
