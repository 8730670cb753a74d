package grpcapi

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/memnet"
	"github.com/tokenring/tokenring/transport/identity"
)

// A limiter chooses its answer by the name of the limit, and keeps the checks that it was asked.
type limiter struct {
	mu    sync.Mutex
	calls [][]node.Check
	// A check of the limit slow waits until this channel is closed, or until its caller has given up.
	slow chan struct{}
	gone chan struct{} // gets a value when a caller of slow has given up
	in   chan struct{} // gets a value when a check of slow begins to wait
}

func newLimiter() *limiter {
	return &limiter{slow: make(chan struct{}), gone: make(chan struct{}, 100), in: make(chan struct{}, 100)}
}

func (l *limiter) Check(ctx context.Context, _ time.Duration, checks []node.Check, answers []node.Answer) {
	l.mu.Lock()
	l.calls = append(l.calls, slices.Clone(checks))
	l.mu.Unlock()
	for i, c := range checks {
		if c.Limit == "slow" {
			l.in <- struct{}{}
			select {
			case <-l.slow:
			case <-ctx.Done():
				l.gone <- struct{}{}
			}
		}
		answers[i] = byName(c)
	}
}

func (l *limiter) asked() [][]node.Check {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.calls)
}

func byName(c node.Check) node.Answer {
	a := node.Answer{Limit: c.Limit, Key: c.Key, Node: "node-2"}
	a.Decision = bucket.Decision{Allowed: true, Burst: 20, Remaining: 19, ResetAfter: 600*time.Millisecond - 1}
	switch {
	case c.Inline:
		a.Limit, a.Burst = node.InlineLimit, c.Rule.Burst()
	case c.Limit == "":
		a.Limit = node.DefaultLimit
	case c.Limit == "apo":
		return node.Answer{Err: &node.UnknownLimitError{Name: "apo"}}
	case c.Limit == "denied":
		a.Decision = bucket.Decision{Burst: 20, RetryAfter: time.Second + 1, ResetAfter: 12 * time.Second}
	case c.Limit == "never":
		a.Decision = bucket.Decision{Burst: 20, Remaining: 3, RetryAfter: bucket.Never, ResetAfter: bucket.Never}
	case c.Limit == "partners":
		a.Unlimited = true
	case c.Limit == "lost":
		a.Degraded, a.Allowed = true, false
	}
	return a
}

// start runs a server on a free port. Loopback addresses are trusted callers and trusted proxies.
func start(t *testing.T, l *limiter) (*Server, *grpc.ClientConn) {
	t.Helper()
	return startWith(t, Config{Limiter: l})
}

// startWith is start with further settings.
func startWith(t *testing.T, c Config) (*Server, *grpc.ClientConn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return startOn(t, ln, c), dial(t, ln.Addr().String())
}

// startInMemory is startWith for a test on the virtual clock.
func startInMemory(t *testing.T, c Config) *grpc.ClientConn {
	t.Helper()
	network := new(memnet.Network)
	ln := network.Listen(1)
	startOn(t, ln, c)
	return dial(t, ln.Addr().String(), network.Dialer())
}

func startOn(t *testing.T, ln net.Listener, c Config) *Server {
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	c.CallTimeout, c.SendTimeout = cmp.Or(c.CallTimeout, time.Minute), cmp.Or(c.SendTimeout, time.Minute)
	if c.Identity == nil {
		c.Identity = identity.New(identity.Config{TrustedProxies: loopback, TrustedCallers: loopback})
	}
	s := New(c)
	s.Start(ln)
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = s.Close(ctx) // ctx has ended, so nothing is waited for; tests of closing call Close themselves
	})
	return s
}

func dial(t *testing.T, addr string, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+addr, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// within returns a context that ends after a minute, so that a test that hangs fails.
func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func openStream(t *testing.T, ctx context.Context, conn *grpc.ClientConn) grpc.BidiStreamingClient[tokenringv1.CheckBatchRequest, tokenringv1.CheckBatchResponse] {
	t.Helper()
	stream, err := tokenringv1.NewRateLimitServiceClient(conn).CheckStream(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

func batch(checks ...*tokenringv1.CheckRequest) *tokenringv1.CheckBatchRequest {
	return &tokenringv1.CheckBatchRequest{Checks: checks}
}
