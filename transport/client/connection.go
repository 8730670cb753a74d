package client

import (
	"cmp"
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

// A connection leads to a node directly, or through the proxy of HTTPS_PROXY if only that works. A service usually has that variable for
// its calls to the internet, and the proxy refuses inner addresses.
type connection struct {
	direct    *grpc.ClientConn
	proxied   *grpc.ClientConn // nil without the variable; it stays idle until the direct way fails
	patience  time.Duration    // how long the direct way may take to connect
	usesProxy atomic.Bool
}

func newConnection(addr string, patience time.Duration, options []grpc.DialOption) (*connection, error) {
	direct, err := grpc.NewClient(addr, append(options, grpc.WithNoProxy())...)
	if err != nil {
		return nil, err
	}
	c := &connection{direct: direct, patience: patience}
	if cmp.Or(os.Getenv("HTTPS_PROXY"), os.Getenv("https_proxy")) != "" {
		c.proxied, _ = grpc.NewClient(addr, options...) // the same options have just worked
	}
	return c, nil
}

// choose decides which way the next stream takes.
func (c *connection) choose(ctx context.Context) {
	if c.proxied != nil {
		c.usesProxy.Store(!connects(ctx, c.direct, c.patience) && connects(ctx, c.proxied, time.Second))
	}
}

func connects(ctx context.Context, way *grpc.ClientConn, patience time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	way.Connect()
	for {
		state := way.GetState()
		if state == connectivity.Ready || state == connectivity.TransientFailure || !way.WaitForStateChange(ctx, state) {
			return state == connectivity.Ready
		}
	}
}

func (c *connection) chosen() *grpc.ClientConn {
	if c.usesProxy.Load() {
		return c.proxied
	}
	return c.direct
}

func (c *connection) Close() error {
	if c.proxied == nil {
		return c.direct.Close()
	}
	return errors.Join(c.direct.Close(), c.proxied.Close())
}

// awaitHandshakes lets the connections of a short job finish. A node cannot tell a handshake that is cut off from a rejected certificate.
func (c *Client) awaitHandshakes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, min(c.timeout/4, 250*time.Millisecond))
	defer cancel()
	for _, l := range c.allLinks() {
		l.conn.chosen().WaitForStateChange(ctx, connectivity.Connecting)
	}
}
