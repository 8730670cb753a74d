// Package httpapi is the HTTP API of a node. Clients and gateways call it to check whether a request may continue,
// and load balancers call it for the health of the node. docs/api.md lists the paths, fields and headers.
//
//	connection ─ fasthttp ─> exchange ─ route ─ decode ─ request.Check ─> admission
//	                          reply  <─ headers, JSON ─ request.NewFigures ─┘
//
// Only server.go and body.go call fasthttp, the library that speaks HTTP. The rest of the package turns the
// bytes of a request into a reply. To follow a check, start at Server.check in handler.go.
//
// System calls take about 60 % of the time of a check, fasthttp 20 %, and this package with the decision
// itself 20 %. So requests are decoded and replies are written in buffers that are reused, and a
// connection's deadline is updated only when necessary (see conn).
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package httpapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"
	"go.opentelemetry.io/otel/trace"

	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/drain"
	"github.com/tokenring/tokenring/transport/internal/gateway"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/internal/tracing"
	"github.com/tokenring/tokenring/transport/request"
	"github.com/tokenring/tokenring/transport/sockets"
)

// maxHeader bounds the request line and the headers, in bytes. It leaves room for gateways, which forward the
// headers of browsers, cookies and tokens included.
const maxHeader = 16 << 10

// DefaultMaxSleepers is the default of Config.MaxSleepers.
const DefaultMaxSleepers = 5000

// Config says how a Server is built. Zero values stand for the defaults.
type Config struct {
	Limiter  request.Limiter
	Leases   request.Leaser     // nil if leases are not supported
	Identity *identity.Resolver // finds out who a client is; nil trusts no client and no proxy
	// Identify returns the header by which the clients of a limit are told apart when a gateway asks, or ""
	// if their IP address is the key. If nil, the address always is.
	Identify func(limit string) (header string)
	// MissingHeader is called for each request of a gateway that lacks that header. It may be nil.
	MissingHeader func(limit, header string)
	// PlanFrom returns the header in which a gateway names its client's plan for a limit, or "". It may be nil.
	PlanFrom func(limit string) (header string)
	// Reserves reports whether a limit has max_wait, which lets requests wait for tokens. If nil, all limits are assumed to have it.
	Reserves func(limit string) bool
	// Defined reports whether a limit exists. It may be nil.
	Defined func(limit string) bool
	// MaxSleepers bounds the requests of gateways that wait at once. One key or address may take a tenth of them.
	MaxSleepers int
	Metrics     prometheus.Registerer // may be nil
	// Ready returns why the node is not ready, or "" if it is. If nil, the node is always ready.
	Ready func() (reason string)
	// Warning returns a problem that does not keep the node from being ready, or "". If nil, there is none.
	Warning func() string
	Envoy   Envoy       // nil if Envoy's service is off
	TLS     *tls.Config // nil is plain text
	// Queue is where large batches wait for their turn. If nil, all are worked on at once.
	Queue *fairqueue.Queue
	// TracerProvider receives a span for each check, batch and lease request. If nil, tracing is off.
	TracerProvider trace.TracerProvider

	ReadTimeout  time.Duration // for a whole request, from its first byte; 10 s
	WriteTimeout time.Duration // for a whole reply; 10 s
	IdleTimeout  time.Duration // between two requests; 2 min
	Logger       *slog.Logger

	// Refusals records refused callers. Only package embedded sets it.
	Refusals *refused.Monitor
}

func (c Config) withDefaults() Config {
	c.ReadTimeout = cmp.Or(c.ReadTimeout, 10*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 10*time.Second)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 2*time.Minute)
	if c.Identity == nil {
		c.Identity = identity.New(identity.Config{})
	}
	if c.Identify == nil {
		c.Identify = func(string) string { return "" }
	}
	c.MaxSleepers = cmp.Or(c.MaxSleepers, DefaultMaxSleepers)
	if c.Reserves == nil {
		c.Reserves = func(string) bool { return true }
	}
	if c.Ready == nil {
		c.Ready = func() string { return "" }
	}
	if c.Warning == nil {
		c.Warning = func() string { return "" }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Server answers checks over HTTP.
type Server struct {
	gate     *admission.Gate
	routes   []route
	tracer   *tracing.Tracer // nil if tracing is off
	identity *identity.Resolver
	notReady func() string
	warning  func() string
	envoy    Envoy
	refunder refunder         // may be nil
	bodies   *fairqueue.Queue // where large bodies wait to be read
	gateways gateway.Decider
	defined  func(limit string) bool // may be nil
	sleepers *gateway.Sleepers
	log      *slog.Logger

	tls        *tls.Config
	complaints gateway.Complaints

	http fasthttp.Server
	// ctx is the context of all checks, since fasthttp has none that ends with a request. It ends when Close
	// stops waiting for the open requests.
	ctx       context.Context
	cancel    context.CancelFunc
	exchanges sync.Pool
	conns     conns
	drain     drain.Drain
	running   sync.WaitGroup // the goroutines that accept connections, and each open connection
}

// New returns a server. Start makes it listen.
func New(c Config) *Server {
	c = c.withDefaults()
	tracer := tracing.New(c.TracerProvider)
	s := &Server{
		gate: admission.New(admission.Config{
			Limiter: c.Limiter, Leases: c.Leases, Identity: c.Identity, Refusals: c.Refusals, Queue: c.Queue, Logger: c.Logger,
			Identify: c.Identify, MissingHeader: c.MissingHeader, PlanFrom: c.PlanFrom, Tracer: tracer,
		}),
		routes:   routesOf(c),
		tracer:   tracer,
		identity: c.Identity,
		notReady: c.Ready,
		warning:  c.Warning,
		envoy:    c.Envoy,
		bodies:   fairqueue.New(fairqueue.Config{Room: largeBodies, Longest: time.Second}),
		defined:  c.Defined,
		sleepers: gateway.NewSleepers(c.MaxSleepers, c.Metrics),
		log:      c.Logger,
		tls:      c.TLS,
	}
	s.complaints.Log = c.Logger
	s.gateways = gateway.Decider{Gate: s.gate, Sleepers: s.sleepers, Reserves: c.Reserves, DidNotWait: func(reason string, about ...any) {
		s.complaints.Warn("a gateway sent max_wait_ms, but its request did not wait"+reason, about...)
	}}
	s.refunder, _ = c.Limiter.(refunder)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.exchanges.New = func() any { return new(exchange) }
	s.http = fasthttp.Server{
		Handler:            s.serve,
		ErrorHandler:       s.refuse,
		Logger:             slog.NewLogLogger(c.Logger.Handler(), slog.LevelDebug),
		ReadTimeout:        c.ReadTimeout,
		WriteTimeout:       c.WriteTimeout,
		IdleTimeout:        c.IdleTimeout,
		ReadBufferSize:     maxHeader,
		MaxRequestBodySize: maxChecksBody,
		StreamRequestBody:  true,
		// Effectively unlimited, since fasthttp responds with 503 beyond it. The listener bounds connections: see package connlimit.
		Concurrency:                  math.MaxInt32,
		CloseOnShutdown:              true,
		DisablePreParseMultipartForm: true,
		LazyRequestTime:              true,
		NoDefaultServerHeader:        true,
		NoDefaultContentType:         true,
		SecureErrorLogMessage:        true,
	}
	return s
}

// Start accepts connections from ln in the background and answers their requests until Close, which also
// closes ln.
func (s *Server) Start(ln net.Listener) {
	l := s.conns.listen(secured(ln, s.tls), s.http.ReadTimeout, s.log, &s.running)
	s.running.Go(func() {
		if err := s.http.Serve(l); err != nil {
			s.log.Error("http server ended", "error", err)
		}
	})
}

// Drain makes responses end their connections from now on, while the server keeps accepting new ones.
func (s *Server) Drain() { s.drain.Begin() }

// Close accepts no more connections, answers the open requests and closes their connections. If ctx ends
// first, it closes all connections at once and returns an error. Requests of gateways that would sleep for
// too long are denied. It may be called twice.
func (s *Server) Close(ctx context.Context) error {
	s.sleepers.Close(ctx)
	s.conns.stop()
	defer time.AfterFunc(sockets.SilentGrace, s.conns.dropSilent).Stop()
	graceful := context.AfterFunc(ctx, func() {
		s.conns.kill()
		s.cancel()
	})
	err := s.http.ShutdownWithContext(ctx)
	s.running.Wait()
	if !graceful() {
		err = context.Cause(ctx)
	}
	s.cancel()
	if err != nil {
		return fmt.Errorf("close http server: %w", err)
	}
	return nil
}

// serve answers one request.
func (s *Server) serve(ctx *fasthttp.RequestCtx) {
	var span *tracing.Span
	if s.tracer != nil {
		defer func() { span.EndHTTP(ctx.Response.StatusCode()) }()
	}
	defer s.gate.Recover(func(e *request.Error) {
		span.Fail(e)
		abort(ctx, e)
	})
	x := s.exchanges.Get().(*exchange)
	x.read(ctx, s.identity)
	x.ctx = s.ctx
	x.route, x.parameter = s.match(x.path)
	if x.route != nil && x.route.trusts != nil {
		x.ctx, span = s.tracer.StartHTTP(s.ctx, x.method, x.route.path, &ctx.Request.Header, func() bool { return x.route.trusts(s, x) })
		x.span = span
	}
	if err := s.receive(ctx, x); err != nil {
		s.refuse(ctx, err)
		ctx.SetConnectionClose()
	} else {
		s.handle(x)
		x.write(ctx)
		// Close wakes delayed requests before it shuts fasthttp down, so their connections must be closed here.
		if s.sleepers.IsClosing() || s.drain.Ends(ctx.ConnTime()) {
			ctx.SetConnectionClose()
		}
	}
	x.release(ctx)
	x.reset()
	s.exchanges.Put(x)
}

// release lets the next large body be read if this request had one. It also drops large buffers, which the pool would keep
// in memory.
func (x *exchange) release(ctx *fasthttp.RequestCtx) {
	x.bodyTurn.End()
	if cap(x.body) > maxKept {
		x.body = nil
	}
	if cap(x.out) > maxKept {
		// fasthttp sends this slice without a copy and does not keep it.
		ctx.Response.SetBodyRaw(x.out)
		x.out = nil
	}
	if cap(x.checks) > maxKept/64 {
		x.checks = nil
		x.answers = nil
		x.wrong = nil
	}
}

// read fills x with the parts of a request that the handlers use, except for the body.
func (x *exchange) read(ctx *fasthttp.RequestCtx, who *identity.Resolver) {
	h := &ctx.Request.Header
	// The path is not normalized, since the gateways in front also match it as it was sent.
	x.method = h.Method()
	x.path = ctx.URI().PathOriginal()
	x.query = ctx.URI().QueryString()
	x.contentType, x.sent = h.ContentType(), h
	if c, ok := ctx.Conn().(*conn); ok {
		c.look()
		x.conn = c
		x.peer = c.peer
		x.local = c.local
		x.certified = c.certified
	}
	// fasthttp adds trailers to the headers, but only when the body is read. So a trailer cannot name the
	// client.
	for _, value := range h.PeekAll(who.Header()) {
		x.forwardedFor = append(x.forwardedFor, string(value))
	}
	x.passed = len(x.forwardedFor) == 0 && who.PassedOn(func(header string) bool { return len(h.Peek(header)) > 0 })
}

func (r *reply) write(ctx *fasthttp.RequestCtx) {
	res := &ctx.Response
	res.SetStatusCode(r.status)
	if len(r.out) > 0 || r.mediaType != "" {
		res.Header.SetContentType(cmp.Or(r.mediaType, "application/json"))
	}
	res.Header.SetCanonical(headerCacheControl, []byte("no-store"))
	for name, value := range r.headers.All() {
		res.Header.SetCanonical(name, value)
	}
	if cap(r.out) <= maxKept {
		res.SetBody(r.out)
	}
}

// refuse answers a request that could not be read. Its connection is closed after the reply.
func (s *Server) refuse(ctx *fasthttp.RequestCtx, err error) {
	var r reply
	late, timed := errors.AsType[interface {
		error
		Timeout() bool
	}](err)
	_, tooLong := errors.AsType[*fasthttp.ErrSmallBuffer](err)
	switch {
	case errors.Is(err, fasthttp.ErrBodyTooLarge):
		r.fail(&request.Error{Code: request.BodyTooLarge, Message: fmt.Sprintf(
			"the body is too large: expected at most %d bytes, %d for /v1/checks", maxCheckBody, maxChecksBody)})
	case tooLong:
		r.fail(request.Invalid("the headers are too large: expected at most %d bytes", maxHeader))
		r.status = fasthttp.StatusRequestHeaderFieldsTooLarge
	case timed && late.Timeout():
		r.fail(request.Invalid("the request did not arrive within %v", s.http.ReadTimeout))
		r.status = fasthttp.StatusRequestTimeout
	default:
		r.fail(request.Invalid("this is not an HTTP/1.1 request"))
	}
	r.write(ctx)
	if c, ok := ctx.Conn().(*conn); ok {
		c.lingers.Store(true)
	}
}

// abort replaces a partly written response with an error, and closes the connection after it.
func abort(ctx *fasthttp.RequestCtx, e *request.Error) {
	ctx.Response.Reset()
	var r reply
	r.fail(e)
	r.write(ctx)
	ctx.SetConnectionClose()
}
