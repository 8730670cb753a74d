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

// preface is the start of every connection over HTTP/2. No connection that carries frames begins like this:
// as the length of a frame, these bytes would be far above frame.MaxBytes.
const preface = "PRI "

// handshake is the first byte of every connection over TLS. As the first byte of a frame's length it would be
// too large as well.
const handshake = "\x16"

// overHTTP2 returns a copy of TLS settings that also offers HTTP/2 by ALPN.
func overHTTP2(c *tls.Config) *tls.Config {
	if c == nil {
		return nil
	}
	c = c.Clone()
	c.NextProtos = []string{"h2"}
	return c
}

// Settings of the gRPC library for both ends of a call. With windows of a fixed size, the library sends no
// pings to measure the bandwidth.
const (
	window      = 1 << 20  // bytes that may be in flight; a message of 512 checks hardly ever has more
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

// openCall opens a gRPC call to a boot, on a connection that serves this call alone. Both end with ctx.
func (p *Pool) openCall(ctx context.Context, addr string, s Speech, hello *peerv1.Hello) (end, error) {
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
				return nil, net.ErrClosed // the library may not reconnect: the mux opens the next connection
			}
		}),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // if TLS is used, dial has set it up
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec.New()), grpc.MaxCallRecvMsgSize(frame.MaxBytes)),
		grpc.WithMaxHeaderListSize(maxMetadata),
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
		grpc.WithReadBufferSize(readBuffer),
		grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(), grpc.WithDisableHealthCheck(), grpc.WithIdleTimeout(0),
	)
	if err != nil {
		return nil, fmt.Errorf("open call: %w", err)
	}
	context.AfterFunc(ctx, func() { _ = channel.Close() }) // the mux then gets an error from the stream
	stream, err := greetByCall(ctx, channel, hello)
	if err != nil {
		return nil, err
	}
	return call{stream, remote{addr, p.config.Refused}}, nil
}

// greetByCall starts the call and exchanges hellos, which travel as metadata.
func greetByCall(ctx context.Context, channel *grpc.ClientConn, hello *peerv1.Hello) (grpc.ClientStream, error) {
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
	if header == nil { // the call has ended, and why is only said here
		return nil, fmt.Errorf("receive hello: %w", stream.RecvMsg(new(peerv1.Outcomes)))
	}
	answer, err := helloFromMetadata(header)
	if err != nil {
		return nil, err
	}
	return stream, answeredBy(hello.ToBoot, answer)
}
