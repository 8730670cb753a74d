//go:build linux

package gateways

import (
	"io"
	"net/http"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A node can pass a start time on only if the gateway shows it that the client has left. The queue has room for one request.
func TestAbandonedRequestLeavesItsPlace(t *testing.T) {
	for _, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			s.need(t)
			const file = "limits: [{name: default, rate: 1/h, burst: 1, max_wait: 90m}]"
			node := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: trustGateways}).Nodes()[0]
			endless := map[string]string{"250ms": "2h"} // or a timeout would end the check
			if s.program == "haproxy" {
				endless["#option abortonclose"] = "option abortonclose"
				endless["#option httpclose"] = "option httpclose"
				s.local += " defer-accept"
			}
			limit := s.limit("default;max_wait_ms=5400000")
			if s.program == "nginx" {
				limit = map[string]string{"deny_status=403": "deny_status=403&max_wait_ms=5400000"}
			}
			g := s.start(t, []string{node.HTTP, node.HTTP, node.HTTP}, endless, s.patient, limit)
			if status := g.send(t, rawRequest("GET /")); status != http.StatusOK {
				t.Fatalf("the first request got %d", status)
			}
			for range 3 {
				conn := g.dial(t)
				if _, err := io.WriteString(conn, rawRequest("GET /")); err != nil {
					t.Fatal(err)
				}
				wait.For(t, harness.Slow, "the request to wait", func() bool { return node.Metric("tokenring_sleepers") == 1 })
				if status := g.send(t, rawRequest("GET /")); status != http.StatusTooManyRequests {
					t.Errorf("a second request for the same place got %d", status)
				}
				conn.Close()
				wait.For(t, harness.Slow, "the node to see the client leave", func() bool { return node.Metric("tokenring_sleepers") == 0 })
			}
			if n := len(g.app.taken()); n != 1 {
				t.Errorf("%d requests have reached the application, expected 1", n)
			}
		})
	}
}

// The test adds the default of HAProxy 3.3, so that it also applies to older versions.
func TestHAProxyServesClientsThatHalfClose(t *testing.T) {
	s, node := servers[2], startRecorder(t).addr
	g := s.start(t, []string{node, node, node}, s.patient, map[string]string{"\ndefaults\n": "\ndefaults\n    option abortonclose\n"})
	for range 10 {
		conn := g.dial(t)
		if _, err := io.WriteString(conn, rawRequest("GET /")); err != nil || conn.CloseWrite() != nil {
			t.Fatalf("send a request and half-close its connection: %v", err)
		}
		if status := finalStatus(conn); status != http.StatusOK {
			t.Errorf("got %d", status)
		}
		conn.Close()
	}
}
