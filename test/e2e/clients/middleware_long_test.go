//go:build linux && long

package clients

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// Django shares its middleware with Flask, so make test leaves it out.
func TestMiddlewareInDjango(t *testing.T) {
	testMiddleware(t, "django")
}

func TestMiddlewareThatFailsClosed(t *testing.T) {
	for _, name := range []string{"flask", "express"} {
		for policy, status := range map[string]int{"deny": http.StatusTooManyRequests, "raise": http.StatusServiceUnavailable} {
			s := startService(t, name, harness.Start(t, harness.Config{Nodes: 1}).Nodes()[0], policy, patient)
			s.expectUnchecked(t, http.StatusServiceUnavailable, "unknown_limit", "X-Limit: apo")
			s.node.Kill()
			s.expectUnchecked(t, status, "cannot connect")
		}
	}
}

// flood sends requests on many connections without waiting for responses, and counts these by status.
func (s service) flood(t *testing.T, conns, each int) map[int]int {
	statuses := map[int]int{}
	for _, got := range together(conns, func(int) (got []int) {
		conn, err := net.Dial("tcp", s.addr)
		if err != nil {
			t.Error(err)
			return nil
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(2 * harness.Slow))
		go func() { _, _ = io.WriteString(conn, strings.Repeat("GET / HTTP/1.1\r\nHost: x\r\n\r\n", each)) }() // a failure shows below
		for responses := bufio.NewReader(conn); len(got) < each; {
			r, err := http.ReadResponse(responses, nil)
			if err != nil {
				t.Error(err)
				break
			}
			r.Body.Close() // reads the body
			got = append(got, r.StatusCode)
		}
		return got
	}) {
		for _, status := range got {
			statuses[status]++
		}
	}
	return statuses
}

// A flood must not delay the checks of an event loop until they time out and fail open. When the node does stall, the queued
// requests must not wait for one timeout after another. A WSGI server has a fixed number of workers.
func TestMiddlewareUnderAFlood(t *testing.T) {
	// uvicorn serves the requests of a connection one by one.
	for name, size := range map[string][2]int{"express": {1, 10_000}, "fastapi": {900, 2}} {
		t.Run(name, func(t *testing.T) {
			s := startService(t, name, harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0], "allow", 4*time.Second)
			got := s.flood(t, size[0], size[1])
			if t.Logf("responses by status: %v", got); got[http.StatusOK] != 3 || got[http.StatusTooManyRequests] == 0 {
				t.Error("expected 3 allowed, and denials")
			}
			s.node.Stop()
			if got := s.flood(t, size[0], 900/size[0]); got[http.StatusTooManyRequests] != 900 { // 28 timeouts in a row would miss the deadline
				t.Errorf("while the node stalls: %v, expected the key to stay denied", got)
			}
		})
	}
}
