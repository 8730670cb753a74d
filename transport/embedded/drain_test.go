package embedded_test

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"

	"github.com/tokenring/tokenring/transport/embedded"
)

// A load balancer diverts only new connections, so a leaving node ends the open ones with its responses.
func TestLeavingNodeEndsConnections(t *testing.T) {
	t.Parallel()
	ports := embedded.Ports{Peer: listen(), HTTP: listen(), Admin: listen()}
	n := succeed(embedded.Run(t.Context(), embedded.Config{ID: "a", Gossip: "127.0.0.1:0", Ports: ports, Logger: slog.New(slog.DiscardHandler)}))
	defer n.Close(t.Context())
	paths := map[net.Listener]string{ports.HTTP: "/v1/check", ports.Admin: "/v1/limits"}
	dial := func(port net.Listener) net.Conn {
		c := succeed(net.Dial("tcp", port.Addr().String()))
		t.Cleanup(func() { c.Close() })
		return c
	}
	ends := func(c net.Conn, path string) bool {
		succeed(io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"))
		r := succeed(http.ReadResponse(bufio.NewReader(c), nil))
		defer r.Body.Close()
		if body := succeed(io.ReadAll(r.Body)); r.StatusCode != http.StatusOK {
			t.Errorf("%s: status %d, %s", path, r.StatusCode, body)
		}
		return r.Close
	}
	open := map[net.Listener]net.Conn{}
	for port, path := range paths {
		open[port] = dial(port)
		if ends(open[port], path) {
			t.Errorf("%s: a running node ends the connection", path)
		}
	}
	n.Leave(t.Context())
	for port, path := range paths {
		if old, fresh := ends(open[port], path), ends(dial(port), path); !old || !fresh {
			t.Errorf("%s: a leaving node ends an old connection: %t, and a new one: %t", path, old, fresh)
		}
	}
}
