// Package admin serves the admin port of a node. Operators, and the commands of the program tokenring, look
// at metrics, members, partitions, limits, single buckets, usage, events and profiles there, and change limits, buckets and
// gossip keys.
//
// Processes on the machine of the node may use everything without a token, so the port is only open on
// loopback by default. Other machines need a token with the permission admin, support or read.
package admin

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/openapi"
	"github.com/tokenring/tokenring/transport/internal/turns"
	"github.com/tokenring/tokenring/transport/request"
	"github.com/tokenring/tokenring/transport/sockets"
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
	who := auditor{c.Tokens, c.Audit}
	limitHandlers{c.Limits, who}.register(mux)
	keys, _ := c.Usage.(keyLister)
	oneKey := keyHandler{c.Limiter, c.Limits, c.Envoy, c.Cluster, c.Connections, keys, c.Events, who}
	oneKey.register(mux)
	mux.HandleFunc("GET /v1/keys", oneKey.lookUp)
	keyringHandler{c.Keyring, who}.register(mux)
	overviews := &overviewer{config: c}
	overviews.register(mux)
	mux.HandleFunc("GET /v1/members", overviews.members)
	mux.Handle("GET /v1/usage/{name}", usageHandler{c.Usage, c.Limits})
	gaps, _ := c.Usage.(gapKeeper)
	gapHandler{gaps, who}.register(mux)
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

func respond(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	// An error means that the connection is broken, so it cannot be reported to the client.
	_ = json.NewEncoder(w).Encode(body)
}

// withJSONErrors answers requests that no pattern of the mux matches with an error in JSON, as all other
// errors are.
func withJSONErrors(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := mux.Handler(r); pattern != "" {
			mux.ServeHTTP(w, r)
			return
		}
		probe := &statusProbe{header: http.Header{}}
		mux.ServeHTTP(probe, r)
		if probe.status != http.StatusMethodNotAllowed {
			respondNoRoute(w, r)
			return
		}
		w.Header().Set("Allow", probe.header.Get("Allow"))
		respond(w, probe.status, errorBody("method_not_allowed", fmt.Sprintf("%s is not allowed here, but %s", r.Method, probe.header.Get("Allow"))))
	})
}

func respondNoRoute(w http.ResponseWriter, r *http.Request) {
	respond(w, http.StatusNotFound, errorBody("not_found", fmt.Sprintf("there is nothing at %q", r.URL.Path)))
}

func errorBody(code, message string) any {
	return map[string]any{"error": map[string]string{"code": code, "message": message}}
}

// respondError answers with an error, and with the status and the code that belong to it.
func respondError(w http.ResponseWriter, err error) {
	missing, isMissing := errors.AsType[*limits.NotDefinedError](err)
	_, isUnknown := errors.AsType[*node.UnknownLimitError](err)
	status, code := http.StatusBadRequest, "invalid_argument"
	switch {
	case isUnknown || isMissing && missing.Key == "":
		status, code = http.StatusNotFound, "unknown_limit"
	case isMissing, errors.Is(err, usage.ErrNoGap):
		status, code = http.StatusNotFound, "not_found"
	case errors.Is(err, errTooLarge):
		status, code = http.StatusRequestEntityTooLarge, "body_too_large"
	case errors.Is(err, errChanged):
		status, code = http.StatusPreconditionFailed, "precondition_failed"
	case errors.Is(err, errUnreachable), errors.Is(err, members.ErrMissing), errors.Is(err, turns.ErrBusy), errors.Is(err, usage.ErrNotSaved):
		status, code = http.StatusServiceUnavailable, "unavailable"
	}
	respond(w, status, errorBody(code, err.Error()))
}

// A statusProbe finds out with which status and headers the mux would answer. It drops the body.
type statusProbe struct {
	header http.Header
	status int
}

func (p *statusProbe) Header() http.Header         { return p.header }
func (p *statusProbe) WriteHeader(status int)      { p.status = status }
func (p *statusProbe) Write(b []byte) (int, error) { return len(b), nil }

// Server serves one handler on one listener.
type Server struct {
	tls     *tls.Config // with nil, all requests come in plain text
	http    *http.Server
	silent  *sync.Map // has each net.Conn on which no request has arrived
	running sync.WaitGroup

	draining atomic.Bool
}

// NewServer returns a server that does not run yet. If it has settings for TLS, it accepts plain text from
// this machine alone.
func NewServer(h http.Handler, settings *tls.Config, l *slog.Logger) *Server {
	s := &Server{tls: settings, silent: new(sync.Map), http: &http.Server{
		ConnContext:       func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       2 * time.Minute,
		ErrorLog:          slog.NewLogLogger(l.Handler(), slog.LevelWarn),
	}}
	s.http.Handler = s.endingConnections(receive(h))
	s.http.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateNew {
			s.silent.Store(c, nil)
		} else {
			s.silent.Delete(c)
		}
	}
	return s
}

// bodyTimeout is how long the body of a request may take to arrive. A read timeout of the whole server would
// also end requests for profiles, which last longer.
const bodyTimeout = 10 * time.Second

// receive refuses requests that should have come over TLS, and sets the timeout of bodies. Bodies that no
// handler reads need it too, since net/http reads them to their end.
func receive(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			// This fails only in tests, which have no connection.
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
		}
		if lacksTLS(r) {
			respond(w, http.StatusBadRequest, errorBody("tls_required", "this port speaks TLS with other machines: expected https"))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Start serves requests in the background, until Close. The server closes the listener.
func (s *Server) Start(l net.Listener) {
	if s.tls != nil {
		l = listener{l, s.tls}
	}
	s.running.Go(func() {
		// Serve returns after Close. If the listener fails before, operators notice it, since the port does
		// not answer.
		_ = s.http.Serve(l)
	})
}

// Close waits for open requests until ctx ends, and then closes their connections. It may be called twice.
func (s *Server) Close(ctx context.Context) error {
	defer time.AfterFunc(sockets.SilentGrace, s.dropSilent).Stop()
	err := s.http.Shutdown(ctx)
	if err != nil {
		err = errors.Join(fmt.Errorf("wait for open requests: %w", err), s.http.Close())
	}
	s.running.Wait()
	return err
}

// dropSilent closes the connections without a request. During a shutdown, net/http would not serve one any more.
func (s *Server) dropSilent() {
	for c := range s.silent.Range {
		_ = c.(net.Conn).Close() // it was not used
	}
}
