package client

import (
	"context"
	"strings"
)

// A Bearer is a token that is sent with each call of a gRPC connection. It is for programs that call the
// nodes without a [Client], for example for their health: pass it to grpc.WithPerRPCCredentials. A Client
// uses Config.Token.
type Bearer string

// GetRequestMetadata returns the header with the token, without the line break that ends a token file. The gRPC library
// calls it for each call.
func (b Bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + strings.TrimSpace(string(b))}, nil
}

// RequireTransportSecurity returns false, so that the token can also be sent without TLS. Then anybody on
// the way can read it.
func (Bearer) RequireTransportSecurity() bool { return false }
