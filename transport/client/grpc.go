package client

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tokenring/tokenring/transport/identity"
)

// GRPCConfig says how [Client.UnaryInterceptor] and [Client.StreamInterceptor] limit the calls of a gRPC
// server. With the zero value, each call takes a token from the limit called default, and the key is the
// client's IP address.
type GRPCConfig struct {
	// Limit is the name of the limit. The default is the limit called default.
	Limit string
	// Identity finds the address of a client behind proxies, by default in the metadata x-forwarded-for.
	// Without it, the client is the other end of the connection, which may be a proxy.
	Identity *identity.Resolver
	// Choose, if not nil, may change the check for a call, such as its key, limits, costs, plan and billing
	// day. method is the full name, such as /grpc.health.v1.Health/Check. If Choose returns false, the call passes
	// without a check. Only Choose sets a plan: no metadata does. An empty key stands for the client's address, and a
	// negative cost is invalid.
	Choose func(ctx context.Context, method string, c *Check) bool
	// Counts, if not nil, gets the status code of a handler that has returned. If it returns false, the check is refunded.
	Counts func(code codes.Code) bool
}

// UnaryInterceptor returns an interceptor that checks each call before its handler runs. Whether the call is
// allowed or denied, the headers that describe the limit, such as ratelimit, are sent as metadata.
//
// If the call is denied, it fails with RESOURCE_EXHAUSTED and a RetryInfo, and the handler does not run. If
// the check has an invalid key, limit name, cost, plan or billing day, the call fails with INVALID_ARGUMENT. If Choose
// sets MaxWait, a call that has reserved its tokens is delayed until they are there, but not beyond its deadline.
//
// If no node responds, Config.OnFailure decides: the call passes with Allow, fails with RESOURCE_EXHAUSTED
// with Deny, and fails with UNAVAILABLE with Fail. If the nodes refuse to check it, because its limit is not
// defined, they are too old for costs or this service is no trusted caller, it passes with Allow
// and fails with UNAVAILABLE otherwise.
//
// If the call fails with the error of a later interceptor of this package, the quotas of this check are refunded, unless the program
// has refunded them itself. Its rates and windows stay counted, unless Counts says otherwise.
//
// It panics if config.Limit cannot be the name of a limit.
func (c *Client) UnaryInterceptor(config GRPCConfig) grpc.UnaryServerInterceptor {
	c.vetGuard(config.Limit, config.Identity)
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		set := func(md metadata.MD) error { return grpc.SetHeader(ctx, md) }
		admitted, err := c.guardCall(ctx, config, info.FullMethod, set)
		if err != nil {
			return nil, err
		}
		if admitted == nil {
			return handler(ctx, req)
		}
		defer admitted.release()
		response, err := handler(ctx, req)
		config.count(admitted, info.FullMethod, err)
		return response, err
	}
}

// StreamInterceptor is like [Client.UnaryInterceptor], but for streams. There is one check for each stream,
// and none for its messages.
func (c *Client) StreamInterceptor(config GRPCConfig) grpc.StreamServerInterceptor {
	c.vetGuard(config.Limit, config.Identity)
	return func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		admitted, err := c.guardCall(stream.Context(), config, info.FullMethod, stream.SetHeader)
		if err != nil {
			return err
		}
		if admitted == nil {
			return handler(srv, stream)
		}
		defer admitted.release()
		err = handler(srv, stream)
		config.count(admitted, info.FullMethod, err)
		return err
	}
}

// A refusedCall is the error with which an interceptor refuses a call.
type refusedCall struct {
	status *status.Status
	method string
}

func (r refusedCall) Error() string              { return r.status.Err().Error() }
func (r refusedCall) GRPCStatus() *status.Status { return r.status }
func (r refusedCall) Unwrap() error              { return r.status.Err() }

// count refunds the check of a finished call if Counts rejects its status code, or only the quotas if a later
// interceptor has refused the call. err is the handler's result. A refusal of another method is that of a call which the handler has made.
func (config GRPCConfig) count(admitted *admission, method string, err error) {
	if config.Counts != nil && !config.Counts(status.Code(err)) {
		admitted.refundAll()
	} else if refused, ok := errors.AsType[refusedCall](err); ok && refused.method == method {
		admitted.refundQuotas()
	}
}

// guardCall runs guard for a gRPC call. The admission is nil if Choose skips the call.
func (c *Client) guardCall(
	ctx context.Context, config GRPCConfig, method string, set func(metadata.MD) error,
) (*admission, error) {
	var other peer.Peer
	if p, ok := peer.FromContext(ctx); ok {
		other = *p
	}
	key := keyOf(config.Identity, identity.Peer(other.Addr), func(header string) []string {
		return metadata.ValueFromIncomingContext(ctx, strings.ToLower(header))
	})
	check := Check{Limit: config.Limit, Key: key}
	if config.Choose != nil && !config.Choose(ctx, method, &check) {
		return nil, nil
	}
	headers := metadata.MD{}
	admitted, refused := c.guard(ctx, check, key, func(name, value string) { headers.Set(name, value) })
	_ = set(headers) // fails if the call has ended, and then the headers are not needed
	if refused == nil {
		return admitted, nil
	}
	s := status.New(refused.grpc, refused.message)
	if refused.retry > 0 {
		if detailed, err := s.WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(refused.retry)}); err == nil {
			s = detailed
		}
	}
	return nil, refusedCall{s, method}
}
