package handshake

import (
	"crypto/tls"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
)

// An impatient caller sends its ClientHello, and closes the connection instead of completing the handshake.
type impatient struct {
	net.Conn
	awaitsResponse bool
}

func (c impatient) Read(into []byte) (int, error) {
	if c.awaitsResponse {
		_, _ = c.Conn.Read(into) // the test fails if nothing comes
	}
	_ = c.Conn.(*net.TCPConn).CloseWrite()
	return 0, net.ErrClosed
}

// After a stall, a node finds the connections of callers that have given up before they saw its certificate.
func TestACloseCountsOnlyAfterTheNodeHasResponded(t *testing.T) {
	certFile, keyFile, _ := certs.New(t).Issue(t, t.TempDir(), "test")
	cert, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	settings := &tls.Config{Certificates: []tls.Certificate{cert}}
	for _, awaitsResponse := range []bool{false, true} {
		raw, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		caller, err := net.Dial("tcp", raw.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer caller.Close()
		go func() {
			_ = tls.Client(impatient{caller, awaitsResponse}, &tls.Config{ServerName: "localhost"}).Handshake()
		}()

		m := New(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		c, err := m.Listen(raw, Port{Name: "http", TLS: settings}).Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if !awaitsResponse {
			wait.For(t, harness.Slow, "the caller to give up", func() bool { return nonblock.PeerClosed(c) })
		}
		secured := tls.Server(c, settings)
		err = secured.Handshake()
		connBelow(c).since = time.Now() // so that a busy machine does not make the close too late to count
		FirstRead(secured, err)
		if failures := m.Recent(); (len(failures) > 0) != awaitsResponse {
			t.Errorf("the caller awaits the response: %t. The failures are %+v, after %v", awaitsResponse, failures, err)
		}
	}
}
