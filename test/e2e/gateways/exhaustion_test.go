//go:build linux

package gateways

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// fewConnections is how many connections a gateway may have in these tests.
const fewConnections = 60

// Clients take all connections of a gateway, so that it has none left to call a node.
func TestExhaustedGatewayDoesNotFailOpen(t *testing.T) {
	node, few := startDenyingNode(t), strconv.Itoa(fewConnections)
	// A response of nginx itself needs no connection, like a static file or an application with idle connections.
	const proxied, static = "proxy_pass http://127.0.0.1:3000;", "empty_gif;"
	for name, c := range map[string]struct {
		server  server
		changes map[string]string
	}{
		"nginx, connections": {servers[0], map[string]string{"events {}": "events { worker_connections " + few + "; }", proxied: static}},
		"nginx, files":       {servers[0], map[string]string{"events {}": "events {} worker_rlimit_nofile " + few + ";", proxied: static}},
		"caddy, files":       {servers[1], nil},
		"haproxy, maxconn":   {servers[2], scaledMaxconn(t)},
	} {
		t.Run(name, func(t *testing.T) {
			site := c.server.startClosed(t, node, c.changes)
			if c.changes == nil {
				if err := unix.Prlimit(site.pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: fewConnections, Max: fewConnections}, nil); err != nil {
					t.Fatal(err)
				}
			}
			for range 3 {
				site.flood(t)
			}
			wait.For(t, harness.Slow, "the gateway to recover", func() bool { return site.send(t, rawRequest("GET /")) == http.StatusTooManyRequests })
			site.expectDenial(t, "the flood")
		})
	}
}

// The gateway has enough connections, but the node has not.
func TestFloodDoesNotExhaustANode(t *testing.T) {
	for i, bound := range []map[string]string{{" 6000;": " 5;"}, {" 6000 #": " 5 #", "max_conns_per_host 64": "max_conns_per_host 5"}, scaledMaxconn(t)} {
		t.Run(servers[i].program, func(t *testing.T) {
			site := servers[i].startClosed(t, startDenyingNode(t, "--max-conns", strconv.Itoa(fewConnections)), bound)
			site.flood(t)
			site.expectDenial(t, "the flood")
		})
	}
}

// Checks that queue up at a node would miss the gateway's timeout, so they have to wait in the gateway. nginx has no queue.
func TestFloodWaitsInTheGateway(t *testing.T) {
	const clients, most = 500, 250
	for _, s := range servers[1:] {
		t.Run(s.program, func(t *testing.T) {
			var open, excess atomic.Int64
			slowNode := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/readyz" {
					return
				}
				defer open.Add(-1)
				if open.Add(1) > most {
					excess.Add(1)
				}
				time.Sleep(200 * time.Millisecond)
				w.WriteHeader(http.StatusTooManyRequests)
			}))
			t.Cleanup(slowNode.Close)
			site := s.startClosed(t, slowNode.Listener.Addr().String(), nil)
			conns, statuses := make([]*net.TCPConn, clients), map[int]int{}
			for i := range conns {
				conns[i] = site.dial(t)
			}
			plainWave.send(conns, statuses)
			if statuses[http.StatusTooManyRequests] != clients || excess.Load() > 0 {
				t.Errorf("the numbers of responses by status are %v, and %d checks found %d others at the node", statuses, excess.Load(), most)
			}
		})
	}
}

// scaledMaxconn lowers the bounds of HAProxy in their shipped proportion.
func scaledMaxconn(t *testing.T) map[string]string {
	text, err := os.ReadFile(shipped + "/haproxy.cfg")
	bounds := regexp.MustCompile(`(?m)^ +maxconn (\d+)`).FindAllStringSubmatch(string(text), -1)
	if err != nil || len(bounds) == 0 {
		t.Fatalf("haproxy.cfg has no maxconn: %v", err)
	}
	global, _ := strconv.Atoi(bounds[0][1])
	changes := map[string]string{}
	for _, b := range bounds {
		n, _ := strconv.Atoi(b[1])
		changes[b[0]] = "    maxconn " + strconv.Itoa(n*fewConnections/global)
	}
	return changes
}

// flood opens too many connections, and then completes a request on each. Gateways would close connections that are merely idle.
func (c closedSite) flood(t *testing.T) {
	conns := make([]net.Conn, 2*fewConnections)
	for i := range conns {
		conns[i] = c.dial(t)
		_, _ = io.WriteString(conns[i], strings.TrimSuffix(rawRequest("GET /"), "\r\n")) // the gateway may have closed it
	}
	var clients sync.WaitGroup
	for _, conn := range conns {
		clients.Go(func() {
			defer conn.Close()
			_, _ = io.WriteString(conn, "\r\n")
			if finalStatus(conn) == http.StatusOK {
				c.reached.Add(1)
			}
		})
	}
	clients.Wait()
}
