//go:build linux

package gateways

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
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
			for _, conn := range unreadConnections(t, node) { // a gateway may respond before it closes its last attempt
				wait.For(t, harness.Slow, "the gateway to disconnect", func() bool { return !slices.Contains(unreadConnections(t, node), conn) })
			}
			node.Continue()
			if counted := node.Metric(`tokenring_checks_total{limit="default",result="allowed"}`); status != 503 || counted != 0 {
				t.Errorf("got status %d and %v checks, expected 503 and none", status, counted)
			}
		})
	}
}

// unreadConnections returns the remote addresses of the open connections on which a request waits for the node.
func unreadConnections(t *testing.T, node *harness.Node) (remotes []string) {
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		t.Fatal(err)
	}
	const established, nothingToRead = "01", ":00000000"
	port := fmt.Sprintf(":%04X", netip.MustParseAddrPort(node.HTTP).Port())
	for line := range strings.Lines(string(table)) {
		columns := strings.Fields(line)
		local, remote, state, queues := columns[1], columns[2], columns[3], columns[4]
		if strings.HasSuffix(local, port) && state == established && !strings.HasSuffix(queues, nothingToRead) {
			remotes = append(remotes, remote)
		}
	}
	return remotes
}
