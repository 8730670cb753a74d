package cluster

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// By default only processes on the node's machine may name a key. Clients elsewhere may not, even if a proxy
// connects for them from loopback. That holds for the proxy of a service mesh, which does not name its
// client, and for a proxy that names its client in a way that the node cannot read.
func TestCallersOnThisMachine(t *testing.T) {
	own := ownAddress(t)
	n := harness.New(t, harness.Config{Nodes: 1}).Nodes()[0]
	n.Start("--http", strings.TrimPrefix(n.HTTP, "127.0.0.1"), "--grpc", strings.TrimPrefix(n.GRPC, "127.0.0.1"))
	wait.For(t, harness.Slow, "the node to be ready", n.Ready)

	for _, c := range []struct {
		name, from, to, forwardedFor string
		trusted                      bool
	}{
		{"a process on this machine", "127.0.0.1", "127.0.0.1", "", true},
		{"a client on this machine, behind a proxy on it", "127.0.0.1", "127.0.0.1", "127.0.0.1", true},
		{"Istio's proxy", "127.0.0.6", "127.0.0.1", "", false},
		{"a proxy that forwards connections for the machine's own address", "127.0.0.1", own.String(), "", false},
		{"a client without an address", "127.0.0.1", "127.0.0.1", "unknown", false},
		{"a client on a Unix socket", "127.0.0.1", "127.0.0.1", "unix:", false},
	} {
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.from)}}
			return d.DialContext(ctx, "tcp", strings.Replace(addr, "127.0.0.1", c.to, 1))
		}
		if status := statusFrom(t, dial, n.HTTP, c.forwardedFor); (status == http.StatusOK) != c.trusted || !c.trusted && status != http.StatusForbidden {
			t.Errorf("%s: HTTP answers %d to a key, want it trusted: %t", c.name, status, c.trusted)
		}
		ctx := fixture.InTime(t)
		if c.forwardedFor != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, "x-forwarded-for", c.forwardedFor)
		}
		conn, err := grpc.NewClient("passthrough:///"+n.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
		if err != nil {
			t.Fatal(err)
		}
		_, err = tokenringv1.NewRateLimitServiceClient(conn).Check(ctx, &tokenringv1.CheckRequest{Key: new("somebody")})
		keyRefused := status.Code(err) == codes.PermissionDenied && strings.Contains(err.Error(), "a key")
		if (err == nil) != c.trusted || keyRefused == c.trusted {
			t.Errorf("%s: gRPC answers %v to a key, want it trusted: %t", c.name, err, c.trusted)
		}
		conn.Close()
	}
	if log := n.Log(); !strings.Contains(log, "proxy=127.0.0.1") || !strings.Contains(log, `where an address should be`) {
		t.Errorf("the log does not name the proxy and the cause:\n%s", log)
	}
	if got := n.Metric("tokenring_unidentified_total"); got != 4 {
		t.Errorf("%v requests are counted as unidentified, want 4", got)
	}
}

// statusFrom checks a key over HTTP, on a connection made by dial, and returns the status.
func statusFrom(t *testing.T, dial func(context.Context, string) (net.Conn, error), addr, forwardedFor string) int {
	t.Helper()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) }}
	defer transport.CloseIdleConnections()
	req, err := http.NewRequestWithContext(fixture.InTime(t), http.MethodGet, "http://"+addr+"/v1/check?key=somebody", nil)
	if err != nil {
		t.Fatal(err)
	}
	if forwardedFor != "" {
		req.Header.Set("X-Forwarded-For", forwardedFor)
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp.StatusCode
}
