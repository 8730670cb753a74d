//go:build linux

package gateways

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// With a single node, as after installing a package, two of the three shipped addresses refuse connections. No
// request may go uncounted. HAProxy is left out because its health checks remove such addresses.
func TestSingleNode(t *testing.T) {
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: limits, Flags: trustGateways}).Nodes()[0].HTTP
	for i, s := range servers[:2] {
		t.Run(s.program, func(t *testing.T) {
			g := s.start(t, []string{node, harness.FreeAddr(t), harness.FreeAddr(t)}, s.patient)
			spend(t, g, newClient(t, fmt.Sprintf("127.0.24.%d", i+1)))
		})
	}
}

// Failing open takes another way through each configuration, on which the request has to stay as it is.
func TestFailingOpenKeepsTheRequest(t *testing.T) {
	for cause, node := range map[string]string{"an undefined limit": startDenyingNode(t), "no node": harness.FreeAddr(t)} {
		for _, s := range servers {
			t.Run(s.program+" with "+cause, func(t *testing.T) {
				g := s.start(t, []string{node, node, node}, s.limit("undefined"))
				for range 3 {
					res := newClient(t, "127.0.0.2").send(http.MethodPost, g.url("/status/201?a=b"), "order", "Cookie", "c=d")
					got := g.app.taken()
					if res.Status != http.StatusCreated || string(res.Body) != "application\n" || len(got) != 1 {
						t.Fatalf("status %d with %q, after %d requests to the application", res.Status, res.Body, len(got))
					}
					if r := got[0]; r.method != http.MethodPost || r.uri != "/status/201?a=b" || r.body != "order" || r.header.Get("Cookie") != "c=d" {
						t.Errorf("the application got %+v", r)
					}
				}
			})
		}
	}
}

func TestHAProxyReleasesTheSlotOfAFailedRequest(t *testing.T) {
	const file = "limits: [{name: default, concurrent: 1, hold: 1h}]"
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: trustGateways}).Nodes()[0].HTTP
	g := servers[2].start(t, []string{node, node, node}, servers[2].patient, map[string]string{"127.0.0.1:3000": "127.0.0.1:3000 disabled"})
	for range 3 {
		wait.For(t, harness.Slow, "a request to get the slot", func() bool { return g.send(t, rawRequest("GET /")) == http.StatusServiceUnavailable })
	}
}
