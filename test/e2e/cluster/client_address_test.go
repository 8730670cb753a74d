package cluster

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A load balancer that forwards TCP names its client in the PROXY protocol. The node then limits this client.
func TestProxyProtocol(t *testing.T) {
	n := alone(t, "--proxy-protocol", "--trusted-proxies", "127.0.0.1", "--trusted-callers", "")
	clients := map[string]net.IP{"203.0.113.9": net.ParseIP("203.0.113.9"), "2001:db8:1:2::/64": net.ParseIP("2001:db8:1:2::3")}
	for version := byte(1); version <= 2; version++ {
		for key, ip := range clients {
			if status, got := keyOver(t, proxied(version, ip, "127.0.0.1"), n.HTTP, nil); status != 200 || got != key {
				t.Errorf("version %d: HTTP answers %d to %s, want 200 to %s", version, status, got, key)
			}
			conn, err := grpc.NewClient("passthrough:///"+n.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(proxied(version, ip, "127.0.0.1")))
			if err != nil {
				t.Fatal(err)
			}
			a, err := tokenringv1.NewRateLimitServiceClient(conn).Check(fixture.InTime(t), &tokenringv1.CheckRequest{})
			if err != nil || a.Key != key {
				t.Errorf("version %d: gRPC answers %v, %v, want the key %s", version, a, err, key)
			}
			conn.Close()
		}
	}
	// The readiness check of the load balancer itself comes without the PROXY protocol. A silent connection
	// holds up no other one.
	silent, err := net.Dial("tcp", n.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	if !n.Ready() {
		t.Error("the readiness check of a load balancer fails")
	}
}

// A node cannot read requests in the PROXY protocol if it does not expect that protocol from the peer. The
// log says so once, and names the missing flag.
func TestUnexpectedProxyProtocol(t *testing.T) {
	for _, c := range []struct {
		flags  []string
		advice string
	}{
		{nil, `127.0.0.2 .*PROXY.*--proxy-protocol.*--trusted-proxies`},
		{[]string{"--proxy-protocol"}, `127.0.0.2 [^-]*PROXY[^-]*--trusted-proxies`}, // and no other flag
	} {
		n := alone(t, append(c.flags, "--trusted-proxies", "127.0.0.1")...)
		for version := byte(1); version <= 2; version++ {
			if status, got := keyOver(t, proxied(version, net.ParseIP("203.0.113.9"), "127.0.0.2"), n.HTTP, nil); status != 400 {
				t.Errorf("with %q: HTTP answers %d to %s, want 400", c.flags, status, got)
			}
		}
		if n.CountLogged(c.advice) != 1 {
			t.Errorf("with %q: the log does not say once %q:\n%s", c.flags, c.advice, n.Log())
		}
	}
}

// proxied returns a function that connects from an address of this machine, and names a client in the PROXY
// protocol.
func proxied(version byte, client net.IP, from string) func(context.Context, string) (net.Conn, error) {
	to := net.ParseIP("192.0.2.1")
	if client.To4() == nil {
		to = net.ParseIP("2001:db8::1")
	}
	header := proxyproto.HeaderProxyFromAddrs(version, &net.TCPAddr{IP: client, Port: 4711}, &net.TCPAddr{IP: to, Port: 80})
	return func(ctx context.Context, addr string) (net.Conn, error) {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		conn, err := d.DialContext(ctx, "tcp", addr)
		if err == nil {
			_, err = header.WriteTo(conn)
		}
		return conn, err
	}
}

// keyOver sends one check on a connection made by dial, and returns the status and the key that was limited.
func keyOver(t *testing.T, dial func(context.Context, string) (net.Conn, error), addr string, headers http.Header) (status int, key string) {
	t.Helper()
	conn, err := dial(fixture.InTime(t), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	req, err := http.NewRequestWithContext(fixture.InTime(t), http.MethodGet, "http://"+addr+"/v1/check", nil)
	if err != nil {
		t.Fatal(err)
	}
	if headers != nil {
		req.Header = headers
	}
	if err := req.Write(conn); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	var a harness.Answer
	if err := json.Unmarshal(body, &a); err != nil {
		t.Fatalf("%s: %v", body, err)
	}
	return resp.StatusCode, a.Key
}

// With --client-ip-header a content delivery network names the client in a header of its own. This client
// counts for gateways too, and a limit that identifies clients by another header with an IP address ignores
// that header.
func TestClientIPHeader(t *testing.T) {
	limits := "limits: [{name: default, rate: 0, burst: 1, identify: header:CF-Connecting-IP}, {name: real, rate: 0, burst: 1, identify: header:X-Real-Ip}]"
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits, Flags: []string{"--client-ip-header", "CF-Connecting-IP"}}).Nodes()[0]
	ask := func(path, client string) int {
		t.Helper()
		r, err := harness.Do(fixture.InTime(t), "GET", "http://"+n.HTTP+path, nil, http.Header{
			"Cf-Connecting-Ip": {client}, "X-Real-Ip": {"198.51.100.7"}, "X-Forwarded-For": {"198.51.100.1, 198.51.100.2"},
		})
		if err != nil {
			t.Fatal(err)
		}
		return r.Status
	}
	for _, client := range []string{"203.0.113.1", "203.0.113.2"} {
		for _, path := range []string{"/v1/authorize/default", "/v1/authorize/real"} {
			if first, second := ask(path, client), ask(path, client); first != 200 || second != 429 {
				t.Errorf("%s: %s gets %d and %d, want 200 and 429", path, client, first, second)
			}
		}
	}
	if count := n.CountLogged(`level=WARN .*--client-ip-header X-Real-Ip`); count != 1 {
		t.Errorf("the log says %d times that X-Real-Ip is ignored, want once:\n%s", count, n.Log())
	}
}

// The log names a gateway that is missing in --trusted-proxies, and warns if that flag trusts every address.
func TestWrongProxiesAreNoticed(t *testing.T) {
	n := alone(t, "--trusted-proxies", "192.0.2.1")
	for range 3 {
		if _, err := harness.Do(fixture.InTime(t), "GET", "http://"+n.HTTP+"/v1/authorize/default", nil, http.Header{"X-Forwarded-For": {"203.0.113.1"}}); err != nil {
			t.Fatal(err)
		}
	}
	wait.For(t, harness.Slow, "one line about the gateway", func() bool {
		return n.CountLogged(`level=WARN .*127.0.0.1 .*--trusted-proxies`) == 1
	})
	for _, all := range []string{"0.0.0.0/0", "10.0.0.0/8,::/0"} {
		if n := alone(t, "--trusted-proxies", all); !strings.Contains(n.Log(), "check=callers") {
			t.Errorf("the log does not warn of --trusted-proxies %s", all)
		}
	}
}

// A node closes an idle connection after --keepalive-timeout. With a time longer than that of the load
// balancer, the load balancer closes first, and no request meets a connection that the node has just closed.
func TestKeepAliveTimeout(t *testing.T) {
	n := alone(t, "--keepalive-timeout", "1s")
	conn, err := net.Dial("tcp", n.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
	if err := conn.SetDeadline(time.Now().Add(harness.Slow)); err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(conn); err != nil || !strings.Contains(string(text), "200 OK") {
		t.Errorf("read %q, %v, want an answer and the end of the connection", text, err)
	}
}

// An override for a network applies to each client in it. An IPv6 address stands for the client's /64, also
// in the commands of operators.
func TestNetworksOfClients(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: `limits:
  - name: default
    rate: 0
    burst: 2
    overrides:
      - {key: "10.20.0.0/16", unlimited: true}
      - {key: "2001:db8:1:2::15", burst: 3}`})
	ask := func(client string) (allowed int) {
		t.Helper()
		for i := range 5 {
			r, err := harness.Do(fixture.InTime(t), "GET", "http://"+c.Nodes()[i%2].HTTP+"/v1/check", nil, http.Header{"X-Forwarded-For": {client}})
			if err != nil {
				t.Fatal(err)
			}
			if r.Status == 200 {
				allowed++
			}
		}
		return allowed
	}
	for client, want := range map[string]int{"10.20.1.1": 5, "10.20.1.2": 5, "10.21.1.1": 2, "2001:db8:1:2::99": 3, "2001:db8:1:3::99": 2} {
		if got := ask(client); got != want {
			t.Errorf("%s: %d of 5 were allowed, want %d", client, got, want)
		}
	}
	n := c.Nodes()[0]
	if got := n.Command("key", "show", "default", "2001:db8:1:2::15"); !strings.Contains(got, "by the override for 2001:db8:1:2::15: 0 of 3 left") {
		t.Errorf("key show: %s, want the bucket of the /64, which is empty, and the override", got)
	}
	n.Command("key", "reset", "default", "2001:db8:1:2::15")
	if got := ask("2001:db8:1:2::77"); got != 3 {
		t.Errorf("after key reset %d of 5 were allowed, want 3", got)
	}
	// Operators can set an override for a smaller network within a larger one while the cluster runs.
	n.Command("limits", "set", "default", "--key", "10.20.30.0/24", "--rate", "0", "--burst", "1")
	wait.For(t, harness.Slow, "the smaller network to count", func() bool { return ask("10.20.30.40") < 5 })
	n.Command("limits", "rm", "default", "--key", "10.20.30.0/24")
	wait.For(t, harness.Slow, "the larger network to count again", func() bool { return ask("10.20.30.40") == 5 })
}
