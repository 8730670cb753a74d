package admin

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/transport/secure"
)

// A pipeListener accepts connections within the test. The test chooses the address of each client.
type pipeListener struct {
	dialed chan net.Conn
	closed context.Context
	close  func()
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.dialed:
		return c, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error   { l.close(); return nil }
func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

type connFrom struct {
	net.Conn
	from net.Addr
}

func (c connFrom) RemoteAddr() net.Addr { return c.from }

// dial connects a client that has the address from.
func (l *pipeListener) dial(from string) net.Conn {
	near, far := net.Pipe()
	l.dialed <- connFrom{far, net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(from), 1))}
	return near
}

// withTLS runs a test against a server with a certificate, in a synctest bubble. The server must log nothing.
func withTLS(t *testing.T, test func(*testing.T, *pipeListener)) {
	t.Helper()
	var files [2][]byte
	cert, key, _ := certs.New(t).Issue(t, t.TempDir(), "node")
	for i, path := range []string{cert, key} {
		var err error
		if files[i], err = os.ReadFile(path); err != nil {
			t.Fatal(err)
		}
	}
	c, err := secure.New(files[:]...)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		l := &pipeListener{dialed: make(chan net.Conn)}
		l.closed, l.close = context.WithCancel(t.Context())
		var log bytes.Buffer
		s := NewServer(MetricsOnly(prometheus.NewRegistry()), c.ForClients(), slog.New(slog.NewTextHandler(&log, nil)))
		s.Start(l)
		test(t, l)
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if log.Len() > 0 {
			t.Errorf("any client could fill the disk with\n%s", &log)
		}
	})
}

// get asks for the metrics and returns the status and the body of the answer.
func get(t *testing.T, c net.Conn) (int, string) {
	t.Helper()
	defer c.Close()
	if _, err := io.WriteString(c, "GET /metrics HTTP/1.1\r\nHost: node-1\r\nConnection: close\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	answer, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Error(err)
	}
	return answer.StatusCode, string(body)
}

// Other machines have to use TLS, since plain text could be read on the way. This machine may use both.
func TestPlainText(t *testing.T) {
	withTLS(t, func(t *testing.T, l *pipeListener) {
		for _, c := range []struct {
			from    string
			secured bool
			status  int
			body    string
		}{
			{"127.0.0.1", false, 200, ""},
			{"::ffff:127.0.0.1", false, 200, ""},
			{"127.0.0.1", true, 200, ""},
			{"192.0.2.1", true, 200, ""},
			{"192.0.2.1", false, 400, `{"error":{"code":"tls_required"}}` + "\n"},
		} {
			conn := l.dial(c.from)
			if c.secured {
				// In the time of the bubble, the certificate is not valid yet.
				conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
			}
			if status, body := get(t, conn); status != c.status || cutMessage(t, "", body) != c.body {
				t.Errorf("%s, TLS %v: %d %q, want %d %q", c.from, c.secured, status, body, c.status, c.body)
			}
		}
	})
}

// A client that begins a request and does not go on is disconnected soon. It does not delay other clients
// until then.
func TestSlowOnes(t *testing.T) {
	withTLS(t, func(t *testing.T, l *pipeListener) {
		start, slow := time.Now(), map[string]net.Conn{}
		for _, begun := range []string{
			"",
			"\x16",                 // first byte of a TLS handshake
			"\x16\x03\x01\x02\x00", // more of it
			"GET /metrics HTTP/1.1\r\n",
			"POST /metrics HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n",
		} {
			slow[begun] = l.dial("192.0.2.1")
			if _, err := io.WriteString(slow[begun], begun); err != nil {
				t.Fatal(err)
			}
		}
		if status, _ := get(t, l.dial("127.0.0.1")); status != 200 || time.Since(start) > 0 {
			t.Errorf("another client: %d after %v", status, time.Since(start))
		}
		for begun, c := range slow {
			if _, err := io.ReadAll(c); err != nil {
				t.Error(err)
			}
			if passed := time.Since(start); passed > 11*time.Second {
				t.Errorf("the client that sent %q was disconnected after %v", begun, passed)
			}
			c.Close()
		}
	})
}
