//go:build linux

package gateways

import (
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A gateway repeats a check that has timed out. Each attempt waits in the stalled node's socket, and none may be billed.
func TestStalledNodeCountsNoAbandonedCheck(t *testing.T) {
	const limits = "limits: [{name: default, rate: 0, burst: 100}]"
	for _, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			node := harness.Start(t, harness.Config{Nodes: 1, Limits: limits, Flags: trustGateways}).Nodes()[0]
			g := s.start(t, []string{node.HTTP, node.HTTP, node.HTTP}, s.closed)
			node.Stop()
			status := g.send(t, rawRequest("GET /"))
			node.Continue()
			if counted := node.Metric(`tokenring_checks_total{limit="default",result="allowed"}`); status != 503 || counted != 0 {
				t.Errorf("got status %d and %v checks, expected 503 and none", status, counted)
			}
		})
	}
}
