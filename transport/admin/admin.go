// Package admin serves the admin port of a node. Through it, operators and the tokenring CLI inspect metrics, members,
// partitions, limits, keys, usage, events and profiles, and change limits, keys and the gossip keyring.
//
// Processes on the node's machine need no token, so by default the port listens only on loopback. Other machines need a
// token with the admin, support or read permission. The support permission adds changes of single keys to reading.
//
// Start reading at [Handler] and register in admin.go, which wire up all routes. The other files are:
//
//	server.go         the HTTP server: TLS and plain HTTP on one port, draining and shutdown
//	authorize.go      who may call which route
//	http.go           helpers of all handlers: bodies, queries, the audit log and error responses
//	limits.go         /v1/limits: reading and editing limits and overrides, ETags and diffs
//	suggest.go        the limit that recent traffic suggests
//	limits_json.go    the JSON form of limits
//	older_clients.go  guards against older CLIs, which would drop fields that they do not know
//	keys.go           /v1/keys/{limit}: the state of one key, resets and unlocks
//	billed_usage.go   edits and resets that would lose billed usage: refusals and discard_usage
//	pause_queue.go    the reservations that the unlock of a pause clears
//	bans_grants.go    the ban and the grant of a key
//	key_lookup.go     /v1/keys: one key under all limits
//	verdict.go        the sentence that says whether a key is allowed, and which commands change that
//	cluster.go        /v1/members and /v1/ring
//	keyring.go        /v1/keyring: the gossip encryption keys
//	overview.go       /v1/overview and /v1/top: the statistics of all nodes, added up
//	advice.go         problems found in those statistics, with their remedies
//	doctor.go         /v1/doctor: the advice and a production checklist, as checks that pass or fail
//	usage.go          /v1/usage and /v1/gaps: usage reports of quotas
//	events.go         /v1/events: recent events of keys, such as denials
//	page.go           the static files of the admin page
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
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

// A Cluster provides this node's view of the cluster's members.
type Cluster interface {
	View() members.View
}

// Ring reports which node owns each partition, as far as this node knows.
type Ring interface {
	Counts() ownership.Counts
	Places() []replication.Place // the state of each partition, indexed by partition number
	NotReady() string            // why this node is not ready, or ""
}

// Connections reports whether this node has a peer connection to another node. The boot number identifies that node's
// incarnation: one run of its process.
type Connections interface {
	Connected(boot uint64) bool
}

// Envoy gives access to the rules of this node's Envoy rate limit service.
type Envoy interface {
	WriteRules(io.Writer) error                                               // writes one line per rule
	CheckOf(limit, key string, cost int64) (c node.Check, ok bool, err error) // builds the check for a key; ok is false if limit is no Envoy rule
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
	Limiter     request.Limiter // runs the peeks, resets and unlocks that operators request
	Keyring     Keyring
	Reports     Reports
	Usage       UsageLister
	Billing     billingBook             // guards billed usage against resets; may be nil
	Events      eventFeed               // the recent denials, lockouts, pauses and reached quota thresholds; may be nil
	Traffic     trafficAnalyser         // suggests parameters for a limit from its recent checks; may be nil
	Counts      func(limit string) bool // reports whether statistics are kept under this limit name
	Envoy       Envoy                   // nil if the rate limit service for Envoy proxies is off
	// Tokens are the tokens that operators may present. If it is nil, other machines may only read the metrics.
	Tokens *identity.Tokens
	Audit  *slog.Logger // the audit log, with one line per change; may be nil
}

// Handler returns the handler of the admin port.
func Handler(c Config) http.Handler {
	mux := http.NewServeMux()
	register(mux, c)
	return authorize(c.Tokens, c.Billing != nil && c.Billing.Protects(), mux)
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
	limitHandlers{c.Limits, audits}.register(mux, c.Billing)
	keys, _ := c.Usage.(keyLister)
	keyRoutes := keyHandler{c.Limiter, c.Limits, c.Envoy, c.Cluster, c.Connections, keys, c.Events, c.Billing, audits}
	keyRoutes.register(mux)
	mux.HandleFunc("GET /v1/keys", keyRoutes.lookUp)
	keyringHandler{c.Keyring, audits}.register(mux)
	reports := &reportCollector{config: c}
	reports.register(mux)
	mux.HandleFunc("GET /v1/access", reports.access)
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

// MetricsHandler returns a handler that serves the Prometheus metrics, whatever the request's path.
func MetricsHandler(g prometheus.Gatherer) http.Handler {
	return promhttp.HandlerFor(g, promhttp.HandlerOpts{})
}

// MetricsOnly returns a handler that serves the metrics at /metrics and nothing else, for scrapers that must not reach
// the admin port. The arguments in more are additional paths for the metrics.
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
