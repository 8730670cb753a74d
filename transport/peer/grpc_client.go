package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/frame"
)

// http2Preface begins every HTTP/2 connection. It cannot begin a framed connection: read as a length prefix, it is far above
// frame.MaxBytes.
const http2Preface = "PRI "

// tlsFirstByte begins every TLS connection. It cannot begin a framed one either: the length prefix would be too large.
const tlsFirstByte = "\x16"

// overHTTP2 returns a copy of TLS settings that also offers HTTP/2 by ALPN.
func overHTTP2(c *tls.Config) *tls.Config {
	if c == nil {
		return nil
	}
	c = c.Clone()
	c.NextProtos = []string{"h2"}
	return c
}

// gRPC settings for both client and server. A fixed flow-control window turns off the pings that estimate the bandwidth.
const (
	flowWindow  = 1 << 20  // bytes that may be in flight; a message of 512 checks hardly ever has more
	readBuffer  = 16 << 10 // bytes
	maxMetadata = 8 << 10  // bytes; a hello takes a few hundred
)

const helloKey = "hello-bin"

func helloToMetadata(h *peerv1.Hello) (metadata.MD, error) {
	data, err := h.MarshalVT()
	return metadata.Pairs(helloKey, string(data)), err
}

func helloFromMetadata(md metadata.MD) (*peerv1.Hello, error) {
	values := md.Get(helloKey)
	if len(values) != 1 || len(values[0]) > maxHello {
		return nil, fmt.Errorf("read hello: the metadata has %d hellos: expected one, of at most %d bytes", len(values), maxHello)
	}
	h := new(peerv1.Hello)
	if err := codec.Decode([]byte(values[0]), h); err != nil {
		return nil, fmt.Errorf("read hello: %w", err)
	}
	return h, nil
}

// openGRPC opens a gRPC stream for checks to a peer, on a dedicated connection. Both close when ctx ends.
func (p *Pool) openGRPC(ctx context.Context, addr string, s Speech, hello *peerv1.Hello) (checkConn, error) {
	conn, err := p.dial(ctx, hello.ToBoot, addr, s, overHTTP2(p.config.TLS))
	if err != nil {
		return nil, err
	}
	only := make(chan net.Conn, 1)
	only <- conn
	channel, err := grpc.NewClient("passthrough:///"+addr,
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			select {
			case conn := <-only:
				return conn, nil
			default:
				return nil, net.ErrClosed // gRPC must not reconnect, since the caller (package mux) does that
			}
		}),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // if TLS is used, dial has set it up
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec.New()), grpc.MaxCallRecvMsgSize(frame.MaxBytes)),
		grpc.WithMaxHeaderListSize(maxMetadata),
		grpc.WithStaticStreamWindowSize(flowWindow), grpc.WithStaticConnWindowSize(flowWindow),
		grpc.WithReadBufferSize(readBuffer),
		grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(), grpc.WithDisableHealthCheck(), grpc.WithIdleTimeout(0),
	)
	if err != nil {
		return nil, fmt.Errorf("open call: %w", err)
	}
	context.AfterFunc(ctx, func() { _ = channel.Close() }) // the stream's reader then gets an error
	stream, err := greetOverGRPC(ctx, channel, hello)
	if err != nil {
		return nil, err
	}
	return grpcStream{stream, remote{addr, p.config.Refused}}, nil
}

// greetOverGRPC starts the stream and exchanges hellos, which are sent as gRPC metadata.
func greetOverGRPC(ctx context.Context, channel *grpc.ClientConn, hello *peerv1.Hello) (grpc.ClientStream, error) {
	own, err := helloToMetadata(hello)
	if err != nil {
		return nil, fmt.Errorf("send hello: %w", err)
	}
	stream, err := peerv1.NewPeerClient(channel).Decide(metadata.NewOutgoingContext(ctx, own))
	if err != nil {
		return nil, fmt.Errorf("send hello: %w", err)
	}
	header, err := stream.Header()
	if err != nil {
		return nil, fmt.Errorf("receive hello: %w", err)
	}
	if header == nil { // the stream has failed, and only RecvMsg returns the reason
		return nil, fmt.Errorf("receive hello: %w", stream.RecvMsg(new(peerv1.Outcomes)))
	}
	response, err := helloFromMetadata(header)
	if err != nil {
		return nil, err
	}
	return stream, verifyIncarnation(hello.ToBoot, response)
}
