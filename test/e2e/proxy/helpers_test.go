// Package proxy tests `tokenring proxy` as real processes, in front of applications that the tests define.
package proxy

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

const (
	// billed has a quota whose period does not end during a test.
	billed   = "limits: [{name: default, quota: 1000000/876000h, keep_usage: 32d}]"
	stranger = "127.0.0.9" // the nodes trust only 127.0.0.1
)

// application serves HTTP/1 until the test ends, and returns its URL.
func application(t *testing.T, handler http.HandlerFunc) string {
	s := httptest.NewServer(handler)
	t.Cleanup(func() {
		s.CloseClientConnections()
		s.Close()
	})
	return s.URL
}

func hello(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") }

// proxies starts a cluster of proxies in front of one application.
func proxies(t *testing.T, c harness.Config, to string, flags ...string) *harness.Cluster {
	c.Flags = append([]string{"--to", to, "--trusted-proxies", "127.0.0.1"}, flags...)
	cluster := harness.New(t, c)
	for _, n := range cluster.Nodes() {
		n.From = harness.FreeAddr(t)
	}
	cluster.StartAll()
	cluster.WaitSettled(c.Nodes > 1)
	return cluster
}

func proxy(t *testing.T, limits, to string, flags ...string) *harness.Node {
	return proxies(t, harness.Config{Nodes: 1, Limits: limits}, to, flags...).Nodes()[0]
}

// A visitor writes requests byte by byte as given, which http.Client would not.
type visitor struct {
	t *testing.T
	net.Conn
	in *bufio.Reader
}

func connect(t *testing.T, source, addr string) *visitor {
	t.Helper()
	c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}).Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(2 * harness.Slow))
	return &visitor{t, c, bufio.NewReader(c)}
}

func (v *visitor) write(text string) *visitor {
	v.t.Helper()
	if _, err := io.WriteString(v, text); err != nil {
		v.t.Fatal(err)
	}
	return v
}

// send sends the headers of a request, such as "GET /".
func (v *visitor) send(line string, headers ...string) *visitor {
	v.t.Helper()
	return v.write(strings.Join(append([]string{line + " HTTP/1.1", "Host: shop.example"}, headers...), "\r\n") + "\r\n\r\n")
}

// head reads the headers of a response.
func (v *visitor) head() *http.Response {
	v.t.Helper()
	res, err := http.ReadResponse(v.in, nil)
	if err != nil {
		v.t.Fatal(err)
	}
	return res
}

type response struct {
	*http.Response
	text string
}

// expect reads a response, and compares its status and pairs of a header's name and its values, which are joined with "|".
func (v *visitor) expect(status int, headers ...string) response {
	v.t.Helper()
	res := v.head()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != status {
		v.t.Fatalf("%d %s, error %v: expected %d", res.StatusCode, body, err, status)
	}
	expectHeaders(v.t, res.Header, headers...)
	return response{res, string(body)}
}

func expectHeaders(t *testing.T, h http.Header, pairs ...string) {
	t.Helper()
	for ; len(pairs) > 0; pairs = pairs[2:] {
		if got := strings.Join(h.Values(pairs[0]), "|"); got != pairs[1] {
			t.Errorf("%s: %q, expected %q", pairs[0], got, pairs[1])
		}
	}
}

// visit sends a stranger's request on a new connection.
func visit(t *testing.T, n *harness.Node, line string, headers ...string) *visitor {
	t.Helper()
	return connect(t, stranger, n.From).send(line, headers...)
}

// viaGateway sends a request from the trusted proxy's address.
func viaGateway(t *testing.T, n *harness.Node, line string, headers ...string) *visitor {
	t.Helper()
	return connect(t, "127.0.0.1", n.From).send(line, headers...)
}

// invoice returns the usage of all keys of the limit default. The command fails the test if the report is not complete.
func invoice(t *testing.T, n *harness.Node) (total int) {
	t.Helper()
	var report struct{ Usage []struct{ Used int } }
	if err := json.Unmarshal([]byte(n.Command("usage", "default", "-o", "json")), &report); err != nil {
		t.Fatal(err)
	}
	for _, row := range report.Usage {
		total += row.Used
	}
	return total
}

func expectInvoice(t *testing.T, n *harness.Node, want int) {
	t.Helper()
	if got := invoice(t, n); got != want {
		t.Errorf("%d requests are billed, expected %d", got, want)
	}
}

func running(n *harness.Node) float64 {
	return n.Metric(`tokenring_connections{of="requests ` + n.From + `"}`)
}

// streams serves an event stream at /events, and echoes the bytes of an upgraded connection at /socket. Both end with the visitor.
func streams(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/events":
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "data: tick\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	case "/socket":
		c, buffers, _ := w.(http.Hijacker).Hijack()
		defer c.Close()
		fmt.Fprint(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_, _ = io.Copy(c, buffers)
	default:
		hello(w, r)
	}
}

// openStream opens a path of streams, and returns when data has passed.
func openStream(t *testing.T, n *harness.Node, path string) *visitor {
	t.Helper()
	var v *visitor
	var from io.Reader
	if path == "/socket" {
		v = visit(t, n, "GET /socket", "Connection: keep-alive, Upgrade", "Upgrade: websocket")
		v.expect(101, "Upgrade", "websocket")
		from = v.write("data: tick\n").in
	} else {
		v = visit(t, n, "GET "+path)
		from = v.head().Body
	}
	if line, err := bufio.NewReader(from).ReadString('\n'); line != "data: tick\n" {
		t.Fatalf("%s: %q, error %v", path, line, err)
	}
	return v
}
