package proxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/test/support/harness"
)

// recorder returns an application that passes on each request that it gets.
func recorder(t *testing.T) (url string, requests chan *http.Request) {
	requests = make(chan *http.Request, 1)
	return application(t, func(w http.ResponseWriter, r *http.Request) {
		requests <- r.Clone(context.Background())
		w.Header()["Content-Type"] = nil
		w.Header()["Set-Cookie"] = []string{"a=1", "b=2"}
		w.Header().Set("Content-Encoding", "gzip")
		fmt.Fprint(w, "<html>")
	}), requests
}

func TestRequestsArriveAsSent(t *testing.T) {
	app, requests := recorder(t)
	n := proxy(t, billed, app)
	for _, target := range []string{"/", "/a/../b//c/.", "//a%2Fb", "/%7euser/a%2fb|{c}\"ü", "/a;b=c?d=e;f&g=%zz&&h=+%20", "/a?", "/a#b"} {
		res := visit(t, n, "GET "+target, "Cookie: b=\"2\"; a=ü", "X_Own: 1").expect(200, "Set-Cookie", "a=1|b=2", "Content-Encoding", "gzip", "Content-Type", "")
		r := <-requests
		if r.RequestURI != target || r.Host != "shop.example" || res.text != "<html>" {
			t.Errorf("%s arrived as %s at %s, and got %q", target, r.RequestURI, r.Host, res.text)
		}
		expectHeaders(t, r.Header, "Cookie", "b=\"2\"; a=ü", "X_Own", "1", "Accept-Encoding", "", "User-Agent", "")
	}
}

func TestApplicationLearnsOnlyTheRealAddress(t *testing.T) {
	app, requests := recorder(t)
	n := proxy(t, billed, app, "--trusted-proxies", "10.0.0.0/8")
	const forged = "192.0.2.66"
	visit(t, n, "GET /", "X-Forwarded-For: "+forged, "X_Forwarded_For: "+forged, "X-Real-IP: "+forged, "Forwarded: for="+forged, "True-Client-IP: "+forged,
		"X-Forwarded-Host: "+forged, "X-Forwarded-Prefix: /"+forged, "X-Forwarded-Proto: https", "Connection: X-Forwarded-For").expect(200)
	h := (<-requests).Header
	expectHeaders(t, h, "X-Forwarded-For", stranger, "X-Forwarded-Proto", "http", "X-Forwarded-Host", "shop.example")
	if strings.Contains(fmt.Sprint(h), forged) {
		t.Errorf("a stranger's claim has arrived: %v", h)
	}

	viaGateway(t, n, "GET /", "X-Forwarded-For: "+forged+", 203.0.113.5", "X-Forwarded-For: 10.0.0.7", "X_Forwarded_For: "+forged, "X-Real-IP: "+forged,
		"X-Forwarded-Proto: https", "X-Forwarded-User: alice").expect(200)
	expectHeaders(t, (<-requests).Header, "X-Forwarded-For", "203.0.113.5,10.0.0.7", "X_Forwarded_For", "", "X-Real-IP", "203.0.113.5",
		"X-Forwarded-Proto", "https", "X-Forwarded-User", "alice")
	viaGateway(t, n, "GET /", "X-Forwarded-For: 203.0.113.5").expect(200, "X-RateLimit-Remaining", "999998")
	expectHeaders(t, (<-requests).Header, "X-Forwarded-Proto", "")
}

// After an upgrade to HTTP/2 or in a tunnel, the proxy would not see the requests.
func TestNoTunnelForRequests(t *testing.T) {
	app, requests := recorder(t)
	n := proxy(t, billed, app)
	visit(t, n, "GET /", "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk").expect(200)
	expectHeaders(t, (<-requests).Header, "Upgrade", "", "Connection", "")
	visit(t, n, "CONNECT shop.example:80").expect(405)
}

func TestContinueComesFromTheApplication(t *testing.T) {
	n := proxy(t, "limits: [{name: default, rate: 2/24h}]", application(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/full" {
			w.WriteHeader(413)
			return
		}
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s", body)
	}))
	offer := func(path string) *visitor {
		return visit(t, n, "PUT "+path, "Content-Length: 4", "Expect: 100-continue")
	}
	v := offer("/")
	v.expect(100)
	if res := v.write("file").expect(200, "X-RateLimit-Remaining", "1"); res.text != "file" || res.Close {
		t.Errorf("the upload arrived as %q, and the connection closes: %v", res.text, res.Close)
	}
	offer("/full").expect(413)
	offer("/").expect(429)
}

func TestApplicationRespondsDuringAnUpload(t *testing.T) {
	n := proxy(t, billed, application(t, func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		for lines := bufio.NewScanner(r.Body); lines.Scan(); w.(http.Flusher).Flush() {
			fmt.Fprintln(w, lines.Text())
		}
	}))
	v := visit(t, n, "POST /", "Transfer-Encoding: chunked").write("2\r\na\n\r\n")
	body := v.head().Body
	v.write("2\r\nb\n\r\n0\r\n\r\n")
	if echo, err := io.ReadAll(body); string(echo) != "a\nb\n" {
		t.Errorf("the echo is %q, error %v", echo, err)
	}
}

func TestEarlyHintsGoOnlyToClientsThatKnowThem(t *testing.T) {
	n := proxy(t, billed, application(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(103) }))
	v := visit(t, n, "GET /")
	v.expect(103)
	v.expect(200, "X-RateLimit-Limit", "1000000")
	connect(t, stranger, n.From).write("GET / HTTP/1.0\r\n\r\n").expect(200)
}

func TestProxyProtocolNamesTheClient(t *testing.T) {
	app, requests := recorder(t)
	n := proxy(t, billed, app, "--proxy-protocol")
	connect(t, "127.0.0.1", n.From).write("PROXY TCP4 203.0.113.5 192.0.2.1 4711 80\r\n").send("GET /", "X-Forwarded-For: 192.0.2.66").expect(200)
	expectHeaders(t, (<-requests).Header, "X-Forwarded-For", "203.0.113.5")
}

func TestUnixSocket(t *testing.T) {
	dir, err := os.MkdirTemp("", "app") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	l, err := net.Listen("unix", filepath.Join(dir, "app.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() { _ = http.Serve(l, http.HandlerFunc(streams)) }()
	n := proxy(t, billed, "unix:"+l.Addr().String())
	visit(t, n, "GET /").expect(200)
	openStream(t, n, "/socket").Close()
}

func TestGRPC(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, service := grpc.NewServer(), health.NewServer()
	healthv1.RegisterHealthServer(server, service)
	go func() { _ = server.Serve(l) }()
	defer server.Stop()
	n := proxy(t, "limits: [{name: default, rate: 3/24h}]", "http://"+l.Addr().String())
	conn, err := grpc.NewClient(n.From, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Slow)
	defer cancel()
	client := healthv1.NewHealthClient(conn)
	expect := func(name string, want codes.Code) {
		t.Helper()
		if _, err := client.Check(ctx, &healthv1.HealthCheckRequest{Service: name}); status.Code(err) != want {
			t.Errorf("%v, expected %v", err, want)
		}
	}
	expect("", codes.OK)
	expect("unknown", codes.NotFound)
	stream, err := client.Watch(ctx, &healthv1.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []healthv1.HealthCheckResponse_ServingStatus{healthv1.HealthCheckResponse_SERVING, healthv1.HealthCheckResponse_NOT_SERVING} {
		if got, err := stream.Recv(); got.GetStatus() != want {
			t.Fatalf("%v, error %v: expected %v", got, err, want)
		}
		service.Shutdown()
	}
	expect("", codes.ResourceExhausted)
}
