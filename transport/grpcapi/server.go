// Package grpcapi is the gRPC port of a node. Clients ask there whether a request may continue. The service
// and its messages are described in proto/tokenring/v1/ratelimit.proto.
//
//	call ─ CheckRequest ─ request.Check ─> admission ─> node.Answer ─ CheckResponse ─> client
//
// A stream has one goroutine that reads and one that writes. The checks of each message are decided in a
// goroutine of their own, so that a slow check does not delay the messages behind it. The number of messages
// that are decided at once is bounded. Beyond it, nothing more is read from the stream.
//
// The gRPC library and the system take about 80 % of the time of a single call, however little it asks. A
// batch of a hundred checks pays that once, and a stream pays it once for all checks that arrive together.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package grpcapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/encoding/gzip" // for clients that compress; maxMessage bounds the unpacked size
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/connlimit"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/internal/tracing"
	"github.com/tokenring/tokenring/transport/request"
)

const (
	maxMessage = 1 << 20  // bytes that a client may send as one message
	maxHeader  = 16 << 10 // bytes of metadata
	// handshakeTimeout is how long a new connection may take until it can be used. A silent one can delay
	// Close by that long.
	handshakeTimeout = 3 * time.Second
	maxStreams       = 100 // open calls and streams on one connection
	workers          = 256 // size of the goroutine pool for calls
	deciders         = 16  // size of the goroutine pool for the messages of all streams
)

// Config says how a Server is built.
type Config struct {
	Node     string // id of this node, sent in the header of each stream unless it is ""
	Limiter  request.Limiter
	Leases   request.Leaser     // nil if leases are not supported
	Identity *identity.Resolver // finds out who a client is; nil trusts no client and no proxy
	// Queue is where large messages wait for their turn. If nil, all are worked on at once.
	Queue *fairqueue.Queue
	// Streams bounds how many streams are open at once on all connections. If nil, there is no bound.
	Streams *connlimit.Limiter
	// CallTimeout bounds a unary call from its first byte. The default is 5 s. It is meant for calls whose message never
	// arrives, so it must be longer than any decision takes.
	CallTimeout time.Duration
	// SendTimeout is how long a client may leave the answers of its stream unread, before the stream ends;
	// 10 s.
	SendTimeout time.Duration
	TLS         *tls.Config // nil is plain text
	// MaxAge is the age at which a connection gets a GOAWAY, and MaxAgeGrace how long its calls may then take. 0 is no limit.
	MaxAge, MaxAgeGrace time.Duration
	Guest               *Guest // may be nil
	Logger              *slog.Logger
	// TracerProvider receives a span for each call, and for each message of a stream. If nil, tracing is off.
	TracerProvider trace.TracerProvider

	// Refusals records refused callers. Only package embedded sets it.
	Refusals *refused.Monitor
}

// A Guest is another gRPC service on the same port, such as Envoy's. It authorizes its own callers.
type Guest struct {
	Name     string // the full service name, including the package
	Health   string // an alias of the service for health checks
	Register func(grpc.ServiceRegistrar)
	// Decode decodes the messages that it knows, and reports whether it knows this one.
	Decode func(data []byte, message any) (known bool, err error)
}

// A colocator returns a limit's colocate_with, as node.Node does: the name of another limit with whose buckets its own are
// placed. Clients need that name to work out which node owns a key.
type colocator interface {
	ColocateWith(limit string) string
}

// Server answers checks over gRPC.
type Server struct {
	tokenringv1.UnimplementedRateLimitServiceServer
	header   metadata.MD // sent at the start of each CheckStream
	gate     *admission.Gate
	tracer   *tracing.Tracer // nil if tracing is off
	identity *identity.Resolver
	streams  *connlimit.Limiter
	log      *slog.Logger

	colocator colocator // nil if Config.Limiter does not implement it

	callTimeout time.Duration
	sendTimeout time.Duration
	keepalive   keepalive.ServerParameters
	guest       *Guest
	credentials credentials.TransportCredentials
	listener    atomic.Pointer[handshake.Listener] // nil unless Start was given a handshake.Listener

	grpc    *grpc.Server // nil until Start
	jobs    chan func()  // received by idle goroutines in runJobs
	health  *health.Server
	leaving context.Context // ends when Close is called, which ends all streams
	leave   context.CancelFunc
	running sync.WaitGroup
}

// New returns a server that does not listen yet and is not ready.
func New(c Config) *Server {
	if c.Identity == nil {
		c.Identity = identity.New(identity.Config{})
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	tracer := tracing.New(c.TracerProvider)
	s := &Server{
		gate: admission.New(admission.Config{
			Limiter: c.Limiter, Leases: c.Leases, Identity: c.Identity, Refusals: c.Refusals, Queue: c.Queue, Logger: c.Logger, Tracer: tracer,
		}),
		tracer: tracer, identity: c.Identity, streams: c.Streams, log: c.Logger, health: health.NewServer(), jobs: make(chan func()),
	}
	s.callTimeout, s.sendTimeout = cmp.Or(c.CallTimeout, 5*time.Second), cmp.Or(c.SendTimeout, 10*time.Second)
	s.colocator, _ = c.Limiter.(colocator)
	if c.Node != "" {
		s.header = metadata.Pairs(tokenringv1.NodeHeader, c.Node)
	}
	// Keepalive pings detect and close a connection whose client has vanished.
	s.keepalive = keepalive.ServerParameters{
		Time: 30 * time.Second, Timeout: 10 * time.Second, MaxConnectionAge: c.MaxAge, MaxConnectionAgeGrace: c.MaxAgeGrace,
	}
	s.guest = c.Guest
	if s.guest == nil {
		s.guest = &Guest{Register: func(grpc.ServiceRegistrar) {}, Decode: func([]byte, any) (bool, error) { return false, nil }}
	}
	s.credentials = insecure.NewCredentials()
	if c.TLS != nil {
		s.credentials = watchedTLS{credentials.NewTLS(c.TLS)}
	}
	s.leaving, s.leave = context.WithCancel(context.Background())
	s.SetReady(false)
	return s
}

// newServer returns a server of the gRPC library. It starts workers, so it is only called by Start.
func (s *Server) newServer() *grpc.Server {
	g := grpc.NewServer(
		grpc.Creds(s.credentials),
		grpc.ForceServerCodecV2(messages{codec.New(), s.guest}),
		grpc.InTapHandle(s.greet),
		grpc.ChainStreamInterceptor(s.bound, s.endWithServer),
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.MaxHeaderListSize(maxHeader),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveParams(s.keepalive),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
		grpc.WaitForHandlers(true),
		// A new goroutine for each call would have to grow its stack, which takes a tenth of a node's time.
		grpc.NumStreamWorkers(workers),
		// Static flow-control windows turn off gRPC's bandwidth estimation, which sends a ping with nearly every message.
		grpc.StaticStreamWindowSize(maxMessage), grpc.StaticConnWindowSize(maxMessage),
	)
	g.RegisterService(s.service(), s)
	s.guest.Register(g)
	healthv1.RegisterHealthServer(g, s.health)
	reflection.Register(g)
	return g
}

// greet is the tap handler: it runs before a call's message arrives, which a client can delay indefinitely. It rejects
// unauthorized clients, and gives unary calls a deadline. The deadline costs 2 µs, unless the client has set an earlier one.
func (s *Server) greet(ctx context.Context, call *tap.Info) (context.Context, error) {
	single := strings.HasPrefix(call.FullMethodName, "/"+tokenringv1.RateLimitService_ServiceDesc.ServiceName+"/") &&
		call.FullMethodName != tokenringv1.RateLimitService_CheckStream_FullMethodName
	guest := s.guest.Name != "" && strings.HasPrefix(call.FullMethodName, "/"+s.guest.Name+"/")
	if s.identity.WantsTokens() && !guest && !isLeaseMethod(call.FullMethodName) &&
		!strings.HasPrefix(call.FullMethodName, "/"+healthv1.Health_ServiceDesc.ServiceName+"/") {
		client, err := s.client(ctx)
		if err != nil {
			if single || call.FullMethodName == tokenringv1.RateLimitService_CheckStream_FullMethodName {
				s.gate.RefusedGRPC(s.gate.EvidenceOf(ctx), !single, err)
			}
			s.traceRefusal(ctx, call.FullMethodName, err)
			return ctx, err
		}
		if single { // streams are checked again with each message, since a token's rights can change
			ctx = context.WithValue(ctx, clientKey{}, client)
		}
	}
	if !single && !guest {
		return ctx, nil
	}
	if end, ok := ctx.Deadline(); ok && time.Until(end) < s.callTimeout {
		return ctx, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.callTimeout)
	_ = cancel // gRPC cancels the outer context when the call ends, and this one with it
	return ctx, nil
}

// traceRefusal records the span of a call that never reaches its handler. The client chooses the name of the method,
// so only known ones are traced.
func (s *Server) traceRefusal(ctx context.Context, method string, err error) {
	switch method {
	case tokenringv1.RateLimitService_Check_FullMethodName, tokenringv1.RateLimitService_CheckBatch_FullMethodName,
		tokenringv1.RateLimitService_CheckStream_FullMethodName:
		_, span := s.tracer.StartRPC(ctx, method, s.gate.TrustsCall)
		span.EndRPC(err)
	}
}

// SetReady sets whether health checks report that clients should ask this node. Clients that watch the health
// are told of the change.
func (s *Server) SetReady(ready bool) {
	state := healthv1.HealthCheckResponse_NOT_SERVING
	if ready {
		state = healthv1.HealthCheckResponse_SERVING
	}
	for _, service := range []string{"", tokenringv1.RateLimitService_ServiceDesc.ServiceName, s.guest.Name, s.guest.Health} {
		s.health.SetServingStatus(service, state)
	}
}

// Start accepts connections from ln in the background and answers their calls until Close, which also closes
// ln.
func (s *Server) Start(ln net.Listener) {
	watched, _ := ln.(*handshake.Listener)
	s.listener.Store(watched)
	s.grpc = s.newServer()
	for range deciders {
		s.running.Go(s.runJobs)
	}
	s.running.Go(func() {
		if err := s.grpc.Serve(ln); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			s.log.Error("grpc server ended", "error", err)
		}
	})
}

// Close accepts no more calls, answers what was asked before and ends the streams. If ctx ends first, it
// closes all connections at once and returns an error. It may be called twice.
func (s *Server) Close(ctx context.Context) error {
	s.health.Shutdown()
	s.leave()
	if s.grpc == nil {
		return nil
	}
	graceful := context.AfterFunc(ctx, s.grpc.Stop)
	s.grpc.GracefulStop()
	s.running.Wait()
	if !graceful() {
		return fmt.Errorf("close grpc server: %w", context.Cause(ctx))
	}
	return nil
}

// bound refuses a stream if too many are open. Each stream has goroutines and buffers of its own, for as long
// as its client likes.
func (s *Server) bound(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if s.streams == nil {
		return handler(srv, stream)
	}
	leave, ok := s.streams.Enter(identity.Peer(peerOf(stream.Context()).Addr))
	if !ok {
		return status.Error(codes.ResourceExhausted, "too many streams are open: one can carry all checks of a client")
	}
	defer leave()
	return handler(srv, stream)
}

// endWithServer ends the streams of the other services when the server is closed. Clients that watch its
// health, for example, would otherwise keep Close waiting.
func (s *Server) endWithServer(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if strings.HasPrefix(info.FullMethod, "/"+tokenringv1.RateLimitService_ServiceDesc.ServiceName+"/") {
		return handler(srv, stream) // CheckStream ends itself, after it has sent the answers that are due
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(s.leaving, cancel)()
	return handler(srv, endingStream{stream, ctx})
}

type endingStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s endingStream) Context() context.Context { return s.ctx }
