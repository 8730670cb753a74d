package client_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/memnet"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/grpcapi"
	"github.com/tokenring/tokenring/transport/identity"
)

// alone returns the gRPC port of a node that is alone, with a concurrent limit that holds places for hold.
func alone(t *testing.T, hold string) *grpcapi.Server {
	t.Helper()
	_, s := nodeWith(t, "limits: [{name: reports, concurrent: 1, hold: "+hold+"}]")
	return s
}

var trustLoopback = identity.New(identity.Config{TrustedCallers: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})

// nodeWith returns a node that is alone, with the limits of a file, and its gRPC port.
func nodeWith(t *testing.T, file string) (*node.Node, *grpcapi.Server) {
	t.Helper()
	return nodeWithOwners(t, file, nil)
}

// nodeWithOwners is nodeWith for a node in cluster mode. With nil, the node acts as in Redis mode.
func nodeWithOwners(t *testing.T, file string, owners node.Holders) (*node.Node, *grpcapi.Server) {
	t.Helper()
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(node.Config{
		ID: "a", Boot: 1, Limits: set, Budget: time.Minute, Logger: slog.New(slog.DiscardHandler),
		Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions})), Holders: owners,
	})
	n.Start()
	s := grpcapi.New(grpcapi.Config{Limiter: n, Leases: n, Identity: trustLoopback})
	t.Cleanup(func() {
		if err := errors.Join(s.Close(context.Background()), n.Close(context.Background())); err != nil {
			t.Error(err)
		}
	})
	return n, s
}

// clients returns a client across the network, and one in the process of the node.
func clients(t *testing.T, hold string) map[string]*client.Client {
	t.Helper()
	s := alone(t, hold)
	network := new(memnet.Network)
	l := network.Listen(1)
	s.Start(l)
	c, err := client.New(client.Config{Addrs: []string{l.Addr().String()}, Timeout: time.Minute, Dial: []grpc.DialOption{network.Dialer()}})
	if err != nil {
		t.Fatal(err)
	}
	c.Start()
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return map[string]*client.Client{"remote": c, "local": client.NewLocal(alone(t, hold), client.Config{Timeout: time.Minute})}
}

// free waits until the place of a key is free again.
func free(t *testing.T, c *client.Client, key string) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) { // places are given back in the background
		a, err := c.Check(t.Context(), client.Check{Limit: "reports", Key: key, Look: true})
		if err == nil && a.Remaining == 1 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the place of %q is still taken: %+v, %v", key, a, err)
		}
	}
}

func TestLeases(t *testing.T) {
	for name, c := range clients(t, "1h") {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			first, err := c.Allow(ctx, "reports", "k")
			if err != nil || !first.Allowed || first.Lease == "" || first.FillTime != time.Hour {
				t.Fatalf("%+v, %v: want a lease for an hour", first, err)
			}
			if second, err := c.Allow(ctx, "reports", "k"); err != nil || second.Allowed {
				t.Errorf("%+v, %v: want a denial", second, err)
			}
			if err := errors.Join(c.Renew(ctx, first.Lease), c.Release(ctx, first.Lease)); err != nil {
				t.Error(err)
			}
			free(t, c, "k")
			for what, err := range map[string]error{"released": c.Release(ctx, first.Lease), "renewed": c.Renew(ctx, first.Lease)} {
				if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != "not_found" {
					t.Errorf("a lease that is over is %s: %v", what, err)
				}
			}
		})
	}
}

// A handler holds its place as long as it runs, even for longer than hold. It is free again whatever ends the
// handler.
func TestMiddlewareReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range clients(t, "2s") {
			handler := func(h http.HandlerFunc) http.Handler {
				return c.Middleware(client.HTTPConfig{Limit: "reports", Choose: func(r *http.Request, check *client.Check) bool {
					check.Key = r.URL.Path
					return true
				}})(h)
			}
			status := func(h http.Handler, r *http.Request) int {
				w := httptest.NewRecorder()
				h.ServeHTTP(w, r)
				return w.Code
			}

			t.Log(name + ": another request comes meanwhile")
			inner := handler(func(http.ResponseWriter, *http.Request) {})
			outer := handler(func(w http.ResponseWriter, r *http.Request) {
				// That is longer than the place would be held without a renewal.
				for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
					if got := status(inner, httptest.NewRequest("GET", "/busy", nil)); got != 429 {
						t.Errorf("another request is answered with %d meanwhile", got)
						return
					}
				}
			})
			if got := status(outer, httptest.NewRequest("GET", "/busy", nil)); got != 200 {
				t.Errorf("status %d", got)
			}
			free(t, c, "/busy")

			t.Log(name + ": the handler panics")
			func() {
				defer func() { _ = recover() }()
				status(handler(func(http.ResponseWriter, *http.Request) { panic("wrong") }), httptest.NewRequest("GET", "/panic", nil))
			}()
			free(t, c, "/panic")

			t.Log(name + ": the client goes")
			ctx, cancel := context.WithCancel(t.Context())
			status(handler(func(http.ResponseWriter, *http.Request) { cancel() }), httptest.NewRequest("GET", "/gone", nil).WithContext(ctx))
			free(t, c, "/gone")
		}
	})
}

func TestCloseWaitsForAHandler(t *testing.T) {
	for work, expected := range map[time.Duration]time.Duration{3 * time.Second: 3 * time.Second, time.Minute: 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			port := alone(t, "1h")
			c := client.NewLocal(port, client.Config{Logger: slog.New(slog.DiscardHandler)})
			h := c.Middleware(client.HTTPConfig{Limit: "reports"})(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(work) }))
			go h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil))
			synctest.Wait()
			begin := time.Now()
			err := c.Close(context.Background())
			if took := time.Since(begin).Round(time.Second); err != nil || took != expected {
				t.Errorf("with a handler of %v, Close took %v and returned %v, expected %v", work, took, err, expected)
			}
			free(t, client.NewLocal(port, client.Config{}), "192.0.2.1")
			time.Sleep(work)
		})
	}
}

func TestInterceptorsRelease(t *testing.T) {
	for name, c := range clients(t, "1h") {
		t.Run(name, func(t *testing.T) {
			choose := func(_ context.Context, method string, check *client.Check) bool {
				check.Key = method
				return true
			}
			config := client.GRPCConfig{Limit: "reports", Choose: choose}
			_, err := c.UnaryInterceptor(config)(t.Context(), nil, &grpc.UnaryServerInfo{FullMethod: "unary"}, func(context.Context, any) (any, error) {
				a, err := c.Check(t.Context(), client.Check{Limit: "reports", Key: "unary", Look: true})
				if err != nil || a.Remaining != 0 {
					t.Errorf("%+v, %v: want no free place while the handler runs", a, err)
				}
				return nil, nil
			})
			if err != nil {
				t.Error(err)
			}
			free(t, c, "unary")
			func() {
				defer func() { _ = recover() }()
				_ = c.StreamInterceptor(config)(nil, stream{ctx: t.Context()}, &grpc.StreamServerInfo{FullMethod: "stream"},
					func(any, grpc.ServerStream) error { panic("wrong") })
			}()
			free(t, c, "stream")
		})
	}
}

// A stream has no other end.
type stream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s stream) Context() context.Context    { return s.ctx }
func (s stream) SetHeader(metadata.MD) error { return nil }
