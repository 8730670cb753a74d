package admission

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
	"github.com/tokenring/tokenring/transport/secure"
)

// EvidenceOf returns what a gRPC call shows about its sender.
func (g *Gate) EvidenceOf(ctx context.Context) identity.Evidence {
	who := g.config.Identity
	e := identity.Evidence{ForwardedFor: valuesOf(ctx, who.Header())}
	if p, ok := peer.FromContext(ctx); ok {
		info, _ := p.AuthInfo.(credentials.TLSInfo)
		e.Peer = identity.Peer(p.Addr)
		e.Local = identity.Peer(p.LocalAddr)
		e.Certified = secure.Known(info.State)
	}
	e.Passed = len(e.ForwardedFor) == 0 && who.PassedOn(func(header string) bool { return len(valuesOf(ctx, header)) > 0 })
	if who.WantsTokens() {
		if values := valuesOf(ctx, "authorization"); len(values) > 0 {
			e.Authorization = values[0]
		}
	}
	return e
}

// TrustsCall reports whether the sender of a gRPC call is a trusted caller. It logs and counts nothing.
func (g *Gate) TrustsCall(ctx context.Context) bool { return g.Trusts(g.EvidenceOf(ctx)) }

// valuesOf returns the values of an HTTP header. gRPC has them as metadata, under names in lower case.
func valuesOf(ctx context.Context, header string) []string {
	return metadata.ValueFromIncomingContext(ctx, strings.ToLower(header))
}

// Status returns an error as a gRPC status.
func Status(err error) error {
	return status.Error(statusOf(request.AsError(err).Code), err.Error())
}

func statusOf(c request.Code) codes.Code {
	switch c {
	case request.PermissionDenied:
		return codes.PermissionDenied
	case request.UnknownLimit, request.NotFound:
		return codes.NotFound
	case request.Internal:
		return codes.Internal
	case request.Unauthenticated:
		return codes.Unauthenticated
	}
	return codes.InvalidArgument
}
