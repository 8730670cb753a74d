//go:build linux

package clients

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestPreferDetails(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	for _, c := range []struct{ query, prefer, end string }{
		{"limit=paced", "", `"node":"node-1"}`},
		{"limit=paced", "respond-async", `"node":"node-1"}`},
		{"limit=paced", "wait=1, Details", `"repeatable":true,"fill_time_ms":100}`},
		{"limit=twenty", "details", `"repeatable":true}`},
		{"limits=paced,twenty", "details", `,"fill_times_ms":[100,0]}`},
		{"limits=twenty,quota", "details", `],"repeatable":false}`},
		{"limits=one,brief", "details", `],"repeatable":true,"hold_ms":4000}`},
	} {
		got, err := harness.Do(t.Context(), http.MethodGet, "http://"+n.HTTP+"/v1/check?"+c.query, nil, http.Header{"Prefer": {c.prefer}})
		if err != nil || !strings.HasSuffix(string(got.Body), c.end+"\n") {
			t.Errorf("%s with Prefer: %s: %s, %v, expected it to end with %s", c.query, c.prefer, got.Body, err, c.end)
		}
	}
}

// The node sees the close through all that wraps a connection. A caller that has not opted in may close its sending side.
func TestPreferOnClose(t *testing.T) {
	cert, key, ca := certs.New(t).Issue(t, t.TempDir(), "node")
	roots := x509.NewCertPool()
	if pem, err := os.ReadFile(ca); err != nil || !roots.AppendCertsFromPEM(pem) {
		t.Fatal("no CA:", err)
	}
	flags := []string{"--tls-cert", cert, "--tls-key", key, "--proxy-protocol", "--trusted-proxies", "127.0.0.1"}
	n := harness.New(t, harness.Config{Nodes: 1, Limits: limits, Flags: flags}).Nodes()[0]
	n.Start()
	wait.For(t, harness.Slow, "the node to be ready", func() bool { return strings.Contains(n.Log(), "msg=ready") })

	takeAndClose := func(prefer string) int {
		tcp, err := net.Dial("tcp", n.HTTP)
		must(t, err)
		defer tcp.Close()
		_, err = io.WriteString(tcp, "PROXY TCP4 192.0.2.1 127.0.0.1 1 2\r\n")
		must(t, err)
		conn := tls.Client(tcp, &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"})
		must(t, conn.Handshake())
		n.Stop()
		_, err = fmt.Fprintf(conn, "GET /v1/check?limit=one HTTP/1.1\r\nHost: x\r\nPrefer: %s\r\n\r\n", prefer)
		must(t, err)
		must(t, tcp.(*net.TCPConn).CloseWrite())
		n.Continue()
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		must(t, err)
		return resp.StatusCode
	}
	got := fmt.Sprint(takeAndClose("drop-on-close"), takeAndClose("release-on-close"), takeAndClose("details"), takeAndClose("details"))
	if got != "400 400 200 429" {
		t.Errorf("got %s, expected 400 400 200 429: only the third caller keeps the slot", got)
	}
}
