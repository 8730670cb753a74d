//go:build linux

package gateways

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// A wave is one request on each of many connections at once.
type wave struct {
	name, request string
	leaves        bool // the clients do not wait for the decision
	rejected      bool // the gateway may respond with any error
}

var (
	plainWave   = wave{name: "denied requests", request: rawRequest("GET /")}
	bodyWave    = wave{name: "requests with bodies", request: rawRequest("POST /", "Content-Length: 5") + "order"}
	leavingWave = wave{name: "clients that leave", request: rawRequest("GET /"), leaves: true}
	largeWave   = wave{name: "headers that nodes reject", rejected: true, request: rawRequest("GET /",
		"X-Api-Key: "+strings.Repeat("k", 8160), "Authorization: "+strings.Repeat("a", 8160))}
)

// send closes the connections, and counts the responses in statuses.
func (w wave) send(conns []*net.TCPConn, statuses map[int]int) {
	var mu sync.Mutex
	var clients sync.WaitGroup
	for i, conn := range conns {
		clients.Go(func() {
			defer conn.Close()
			_, _ = io.WriteString(conn, w.request) // a failure shows as status 0
			if w.leaves {
				time.Sleep(time.Duration(i%10) * 300 * time.Microsecond) // any moment of the check is right
				_ = conn.CloseWrite()                                    // looks like a close, but shows when the gateway is done
			}
			status := finalStatus(conn)
			mu.Lock()
			defer mu.Unlock()
			statuses[status]++
		})
	}
	clients.Wait()
}

// saveProgram writes a program that has a client, with a timeout that a busy machine does not reach.
func (term terminal) saveProgram(t *testing.T, name, text string) {
	t.Helper()
	timeout := ", timeout: 60000"
	if strings.HasSuffix(name, ".py") {
		timeout = ", timeout=60"
	}
	term.save(t, name, replaced(t, text, `:8080"]`, `:8080"]`+timeout))
}
