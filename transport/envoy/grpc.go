package envoy

import (
	"cmp"
	"context"
	"net/netip"

	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/tracing"
	"github.com/tokenring/tokenring/transport/request"
)

// Register adds the service to a gRPC server. If the server decodes with [Decode] and has no interceptor, a call
// is admitted and queued before its message is decoded.
func (s *Service) Register(to grpc.ServiceRegistrar) {
	desc := rlsv3.RateLimitService_ServiceDesc
	generated := desc.Methods[0]
	desc.Methods = []grpc.MethodDesc{{MethodName: generated.MethodName, Handler: func(
		server any, ctx context.Context, receive func(any) error, intercept grpc.UnaryServerInterceptor,
	) (any, error) {
		if intercept != nil {
			return generated.Handler(server, ctx, receive, intercept)
		}
		in := &incoming{ctx: ctx, gate: s.gate}
		return s.serve(in, &in.RateLimitRequest, func() error { return receive(in) })
	}}}
	to.RegisterService(&desc, s)
}

// Expects reports whether a connection from this address is that of an Envoy, before it has made a call. The peer
// of a Unix socket has the zero address.
func (s *Service) Expects(peer netip.Addr) bool { return s.gate.ExpectsEnvoy(&s.callers, peer) }

// Trusts reports whether [Service.JSON] would admit a sender. It logs and counts nothing.
func (s *Service) Trusts(from identity.Evidence) bool { return s.gate.TrustsEnvoy(&s.callers, from) }

// ShouldRateLimit answers a call over gRPC.
func (s *Service) ShouldRateLimit(ctx context.Context, r *rlsv3.RateLimitRequest) (*rlsv3.RateLimitResponse, error) {
	in := incoming{ctx: ctx, gate: s.gate}
	return s.serve(&in, r, func() error { return in.wait(proto.Size(r)) })
}

// An incoming wraps a request so that Decode can wait for a turn in the fair queue before it decodes the message. A gRPC
// codec that does not call Decode treats it as a plain RateLimitRequest.
type incoming struct {
	rlsv3.RateLimitRequest
	ctx  context.Context // of the call
	gate *admission.Gate
	turn fairqueue.Turn
}

// wait blocks until the fair queue admits a message of this size in bytes.
func (in *incoming) wait(size int) (err error) {
	var from netip.Addr
	if p, ok := peer.FromContext(in.ctx); ok {
		from = identity.Peer(p.Addr)
	}
	in.turn, err = in.gate.Wait(in.ctx, from, size)
	return err
}

// serve responds to a call. receive waits in the fair queue, and decodes the request into r.
func (s *Service) serve(in *incoming, r *rlsv3.RateLimitRequest, receive func() error) (_ *rlsv3.RateLimitResponse, err error) {
	var span *tracing.Span
	defer func() {
		s.metrics.countError(err)
		span.EndRPC(err)
	}()
	defer s.gate.Recover(func(e *request.Error) { err = admission.Status(e) })
	client, err := s.gate.AdmitEnvoyCall(in.ctx, &s.callers)
	ctx, span := s.tracer.StartRPC(in.ctx, rlsv3.RateLimitService_ShouldRateLimit_FullMethodName, func(context.Context) bool { return client.Trusted })
	if err != nil {
		return nil, admission.Status(err)
	}
	if p, ok := peer.FromContext(in.ctx); ok {
		s.config.OnAdmit(p.Addr)
	}
	defer in.turn.End()
	if err := receive(); err != nil {
		return nil, cmp.Or(status.FromContextError(in.ctx.Err()).Err(), err)
	}
	return s.answer(ctx, client, in.turn.Waited, r)
}
