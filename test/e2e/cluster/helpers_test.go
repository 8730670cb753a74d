// Package cluster runs whole clusters of real processes and asks them over the network.
package cluster

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A way is one of the protocols in which clients ask a node.
type way struct {
	name string
	// ask sends checks to a node, all at once or one after another, and returns as many answers.
	ask func(ctx context.Context, n *harness.Node, checks []harness.Check) ([]harness.Answer, error)
}

// ways returns all of them. Their connections end with the test.
func ways(t *testing.T) []way {
	conns := newConnections()
	t.Cleanup(conns.close)
	return []way{
		{"HTTP", askHTTP},
		{"gRPC", func(ctx context.Context, n *harness.Node, checks []harness.Check) ([]harness.Answer, error) {
			client, err := conns.client(n.GRPC)
			if err != nil {
				return nil, err
			}
			answers := make([]harness.Answer, len(checks))
			for i, c := range checks {
				resp, err := client.Check(ctx, toProto(c))
				if err != nil {
					return nil, err
				}
				answers[i] = fromProto(resp)
			}
			return answers, nil
		}},
		{"gRPC batch", func(ctx context.Context, n *harness.Node, checks []harness.Check) ([]harness.Answer, error) {
			client, err := conns.client(n.GRPC)
			if err != nil {
				return nil, err
			}
			req := &tokenringv1.CheckBatchRequest{}
			for _, c := range checks {
				req.Checks = append(req.Checks, toProto(c))
			}
			resp, err := client.CheckBatch(ctx, req)
			if err != nil {
				return nil, err
			}
			answers := make([]harness.Answer, len(checks))
			for i, r := range resp.Results {
				answers[i] = fromProto(r)
			}
			return answers, nil
		}},
	}
}

func askHTTP(ctx context.Context, n *harness.Node, checks []harness.Check) ([]harness.Answer, error) {
	answers := make([]harness.Answer, len(checks))
	for i, c := range checks {
		var err error
		if answers[i], err = n.Check(ctx, c); err != nil {
			return nil, err
		}
	}
	return answers, nil
}

func toProto(c harness.Check) *tokenringv1.CheckRequest {
	return &tokenringv1.CheckRequest{Limit: c.Limit, Key: &c.Key, Cost: c.Cost, Rate: c.Rate, Burst: c.Burst}
}

func fromProto(r *tokenringv1.CheckResponse) harness.Answer {
	a := harness.Answer{
		Allowed: r.Allowed, Limit: r.Limit, Key: r.Key, Burst: r.Burst, Remaining: r.Remaining,
		RetryAfterMS: r.RetryAfterMs, ResetAfterMS: r.ResetAfterMs, Degraded: r.Degraded, Node: r.Node,
	}
	if r.Error != nil {
		a.Error = &harness.Error{Code: r.Error.Code, Message: r.Error.Message}
	}
	return a
}

// connections keeps one connection to each node.
type connections struct {
	mu    sync.Mutex
	conns map[string]*grpc.ClientConn
}

func newConnections() *connections { return &connections{conns: map[string]*grpc.ClientConn{}} }

func (c *connections) client(addr string) (tokenringv1.RateLimitServiceClient, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conns[addr] == nil {
		conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return nil, fmt.Errorf("dial %s: %w", addr, err)
		}
		c.conns[addr] = conn
	}
	return tokenringv1.NewRateLimitServiceClient(c.conns[addr]), nil
}

func (c *connections) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		conn.Close()
	}
}

func without(nodes []*harness.Node, n *harness.Node) []*harness.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(other *harness.Node) bool { return other == n })
}

// ownAddress returns an address of this machine that is not loopback. A connection to it looks as if it came
// from another machine.
func ownAddress(t *testing.T) net.IP {
	t.Helper()
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, addr := range addrs {
		if n, ok := addr.(*net.IPNet); ok && n.IP.To4() != nil && n.IP.IsGlobalUnicast() {
			return n.IP
		}
	}
	testneed.Missing(t, "an IPv4 address other than loopback")
	return nil
}

// neighbour returns an HTTP client with an address of its own, so that a node tells it from the other clients
// of a test.
func neighbour(t *testing.T) *http.Client {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	c := &http.Client{Timeout: harness.Slow, Transport: &http.Transport{DialContext: dialer.DialContext}}
	t.Cleanup(c.CloseIdleConnections)
	return c
}

// push connects to a port from the given address of this machine (nil is any), sends data, and waits for an
// answer or the end of the connection.
func push(t *testing.T, from net.IP, to string, sent []byte) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: from}}
	conn, err := d.Dial("tcp", to)
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(harness.Slow))
	// Thousands of full send buffers would use up the TCP memory of the machine, which then drops the packets of all sockets.
	_ = conn.(*net.TCPConn).SetWriteBuffer(64 << 10)
	_, _ = conn.Write(sent) // fails if the node closes the connection early
	_, _ = conn.Read(make([]byte, 1))
}

// alone starts a single node with these flags and waits until it is ready.
func alone(t *testing.T, flags ...string) *harness.Node {
	t.Helper()
	return harness.Start(t, harness.Config{Nodes: 1, Flags: flags}).Nodes()[0]
}

// whileRestarted calls do for one new key after another, four at a time, while a node leaves and is started
// again. It returns how many keys there were.
func whileRestarted(c *harness.Cluster, n *harness.Node, do func(key string)) int64 {
	var keys atomic.Int64
	var doing sync.WaitGroup
	ctx, stop := context.WithCancel(context.Background())
	for range 4 {
		doing.Go(func() {
			for ctx.Err() == nil {
				do(fmt.Sprint("key-", keys.Add(1)))
			}
		})
	}
	defer doing.Wait()
	defer stop()
	n.Leave()
	c.WaitReady()
	n.Restart()
	c.WaitSettled(false)
	return keys.Load()
}
