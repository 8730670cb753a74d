package xds

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	grpcstatus "google.golang.org/grpc/status"
)

// typeURL is the type of all resources that the client asks for.
const typeURL = "type.googleapis.com/ratelimit.config.ratelimit.v3.RateLimitConfig"

// By default, a grpc-go server such as Envoy Gateway closes a connection whose pings are less than five minutes apart.
// So the rare pings only detect a hung process, and TCP keepalive detects a dead machine within a minute.
const (
	pingEvery   = 6 * time.Minute
	pingTimeout = 20 * time.Second

	tcpIdle, tcpEvery, tcpProbes = 30 * time.Second, 10 * time.Second, 3
)

// refusalPause is the delay between consecutive NACKs. Many servers resend rejected rules at once, which would cause a busy loop.
const refusalPause = 5 * time.Second

var errEnded = errors.New("the server has ended the stream")

type stream = discoveryv3.AggregatedDiscoveryService_StreamAggregatedResourcesClient

// dial opens a TCP connection with a short keepalive. gRPC's own dialer uses the system's default, which is often two hours.
func dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: tcpIdle, Interval: tcpEvery, Count: tcpProbes}}
	return d.DialContext(ctx, "tcp", addr)
}

// connect opens a connection and takes rules from it until it is lost. It reports whether there was a response.
func (c *Client) connect(ctx context.Context) (answered bool, err error) {
	security := insecure.NewCredentials()
	if c.config.TLS != nil {
		security = credentials.NewTLS(c.config.TLS)
	}
	conn, err := grpc.NewClient("passthrough:///"+c.config.Addr,
		grpc.WithContextDialer(c.config.dial),
		grpc.WithTransportCredentials(security),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(c.config.MaxBytes)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingEvery, Timeout: pingTimeout}),
		grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(), grpc.WithDisableHealthCheck(),
	)
	if err != nil {
		return false, fmt.Errorf("set up connection: %w", err)
	}
	defer conn.Close()
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(ctx, metadata.New(c.config.Headers)))
	defer cancel()
	s, err := discoveryv3.NewAggregatedDiscoveryServiceClient(conn).StreamAggregatedResources(ctx)
	if err != nil {
		return false, fmt.Errorf("open stream: %w", plain(err))
	}
	c.link.opened()
	// The first request names no version, so the server sends all rules. A server that was restarted may count its
	// versions from 1 again, and would send nothing if ours had the same number.
	if err := c.request(s, &discoveryv3.DiscoveryRequest{}); err != nil {
		return false, err
	}
	return c.receive(s)
}

// receive takes rules until the stream ends.
func (c *Client) receive(s stream) (answered bool, err error) {
	refusals := 0 // rule updates that were rejected since the last accepted one
	for {
		r, err := s.Recv()
		if err != nil {
			return answered, fmt.Errorf("receive rules: %w", plain(err))
		}
		answered = true
		c.link.answered()
		reason := c.apply(r)
		if reason == nil {
			c.version = r.VersionInfo
			c.refused = ""
			refusals = 0
		} else {
			if text := reason.Error(); text != c.refused {
				c.log.Error("rules from the xDS server are refused, so the previous rules stay in force", "version", r.VersionInfo, "error", text)
				c.refused = text
			}
			refusals++
			if refusals > 1 && !pause(s.Context(), refusalPause) {
				return true, s.Context().Err()
			}
		}
		if err := c.reply(s, r.Nonce, reason); err != nil {
			return true, err
		}
	}
}

func (c *Client) apply(r *discoveryv3.DiscoveryResponse) error {
	if r.TypeUrl != typeURL {
		return fmt.Errorf("response has type %q, expected %q", r.TypeUrl, typeURL)
	}
	domains, err := domainsOf(r.Resources)
	if err != nil {
		return err
	}
	return c.config.Apply(domains)
}

// reply sends an ACK for the response with this nonce, or a NACK if reason is not nil. Either also requests the next update.
func (c *Client) reply(s stream, nonce string, reason error) error {
	r := &discoveryv3.DiscoveryRequest{VersionInfo: c.version, ResponseNonce: nonce}
	if reason != nil {
		r.ErrorDetail = &status.Status{Code: int32(codes.InvalidArgument), Message: reason.Error()}
	}
	return c.request(s, r)
}

func (c *Client) request(s stream, request *discoveryv3.DiscoveryRequest) error {
	request.Node, request.TypeUrl = c.node, typeURL
	err := s.Send(request)
	if err == nil || errors.Is(err, io.EOF) { // with EOF, the next Recv returns why the stream has ended
		return nil
	}
	return fmt.Errorf("send request: %w", plain(err))
}

// plain returns err without gRPC's "rpc error: code = ..." prefix.
func plain(err error) error {
	if errors.Is(err, io.EOF) {
		return errEnded
	}
	if s, ok := grpcstatus.FromError(err); ok {
		return fmt.Errorf("%s (%v)", s.Message(), s.Code())
	}
	return err
}
