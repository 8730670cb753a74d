package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The last node has nobody to hand over to, and decides until it closes its ports.
func TestTheLastNodeDecidesWhileItLeaves(t *testing.T) {
	last := harness.Start(t, harness.Config{Nodes: 1, Limits: loadLimits}).Nodes()[0]
	begin := time.Now()
	last.BeginLeaving()
	wait.For(t, harness.Slow, "the last node to begin to leave", func() bool { return !last.Ready() })
	for last.Running() {
		a, err := last.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: "last"})
		if err != nil {
			break // it has closed its ports
		}
		if a.Degraded || a.Node != last.ID {
			t.Errorf("the last node answered %+v", a)
		}
	}
	if err := last.Wait(); err != nil {
		t.Errorf("the last node left with %v:\n%s", err, last.Log())
	}
	t.Logf("the last node ended after %v", time.Since(begin).Round(time.Millisecond))
}

// wantFailedExit stops a node, and wants it to fail for this reason.
func wantFailedExit(t *testing.T, n *harness.Node, reason string) {
	t.Helper()
	n.BeginLeaving()
	if err := n.Wait(); err == nil || !strings.Contains(n.Log(), reason) {
		t.Errorf("%s has ended with %v, want an error that says %q", n.ID, err, reason)
	}
}

// The last node's usage is handed over to its disk.
func TestExitWithoutASnapshot(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Limits: zoneLimits})
	usageOf(3000, "", nil).take(t, c.Nodes())
	c.Nodes()[0].LimitFiles(20 << 10)
	wantFailedExit(t, c.Nodes()[0], "save the last snapshot")
}
