package httpapi

import (
	"bufio"
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
)

// A bubble is a server, by default with a real node, on the clock of synctest. It is its own listener.
type bubble struct {
	t       *testing.T
	server  *Server
	metrics *prometheus.Registry
	begin   time.Time
	dialed  chan net.Conn
	closed  context.Context
	close   func()
}

func inBubble(t *testing.T, file string, c Config, test func(*testing.T, *bubble)) {
	inBubbleWith(t, file, self, c, test)
}

// inBubbleWith is inBubble for a node with these owners. nil stands for Redis mode.
func inBubbleWith(t *testing.T, file string, owners node.Holders, c Config, test func(*testing.T, *bubble)) {
	_ = new(fasthttp.ResponseHeader).Header() // starts the goroutine that keeps the date, which never ends
	synctest.Test(t, func(t *testing.T) {
		loopback := prefixes(t, "127.0.0.0/8")
		if c.Limiter == nil {
			c.Limiter, c.Identify = startNodeWith(t, file, owners), identify
		}
		c.Identity = identity.New(identity.Config{TrustedProxies: loopback, TrustedCallers: loopback})
		metrics := prometheus.NewRegistry()
		c.Metrics = metrics
		b := &bubble{t: t, server: New(c), metrics: metrics, begin: time.Now(), dialed: make(chan net.Conn)}
		b.closed, b.close = context.WithCancel(context.Background())
		b.server.Start(b)
		defer func() {
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			_ = b.server.Close(ctx)      // ctx has ended, so nothing is waited for
			time.Sleep(10 * time.Second) // until fasthttp's worker pool notices
			if !b.server.sleepers.IsEmpty() || b.asleep() != 0 {
				t.Errorf("slots are left, and %v requests sleep", b.asleep())
			}
		}()
		test(t, b)
	})
}

func (b *bubble) Accept() (net.Conn, error) {
	select {
	case c := <-b.dialed:
		return c, nil
	case <-b.closed.Done():
		return nil, net.ErrClosed
	}
}

func (b *bubble) Close() error   { b.close(); return nil }
func (b *bubble) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

type loopbackConn struct {
	net.Conn
	addr net.Addr
}

func (c loopbackConn) RemoteAddr() net.Addr { return c.addr }
func (c loopbackConn) LocalAddr() net.Addr  { return c.addr }

func (b *bubble) dial() net.Conn {
	near, far := net.Pipe()
	b.dialed <- loopbackConn{far, b.Addr()}
	return near
}

// send sends a request on a new connection, and returns when it is decided.
func (b *bubble) send(raw string) *client {
	near := b.dial()
	c := &client{b.t, near, bufio.NewReader(near)}
	c.send(raw)
	synctest.Wait()
	return c
}

// expect reads a response, and compares its status, its time since the start, and pairs of header names and values.
func (b *bubble) expect(c *client, status int, at time.Duration, headers ...string) answer {
	b.t.Helper()
	res := c.receive("GET")
	if got := time.Since(b.begin); res.StatusCode != status || got != at {
		b.t.Errorf("%d %s at %v, expected %d at %v", res.StatusCode, res.body, got, status, at)
	}
	for ; len(headers) > 0; headers = headers[2:] {
		if got := res.Header.Get(headers[0]); got != headers[1] {
			b.t.Errorf("%s: %q, expected %q", headers[0], got, headers[1])
		}
	}
	return res
}

func (b *bubble) asleep() float64 { return b.metric("tokenring_sleepers", "") }

// metric returns the value of a gauge without labels, or of a counter with the given value of its label.
func (b *bubble) metric(name, label string) float64 {
	families, err := b.metrics.Gather()
	for _, f := range families {
		for _, m := range f.Metric {
			if f.GetName() == name && (label == "" || m.Label[0].GetValue() == label) {
				return m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	b.t.Fatalf("no metric %s %s: %v", name, label, err)
	return 0
}
