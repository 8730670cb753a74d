//go:build long

package cluster

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// renameAndRestart starts a node under new names, and runs the command that its refusal names.
func renameAndRestart(t *testing.T, n *harness.Node, id string, flags ...string) {
	t.Helper()
	n.ID = id
	n.Restart(flags...)
	if n.Wait() == nil {
		t.Fatal("the node has taken the directory without a rename")
	}
	_, command, found := strings.Cut(n.Log(), "owner: tokenring ")
	if !found {
		t.Fatal("the refusal names no command")
	}
	if isNewCluster := len(flags) > 0; strings.Contains(n.Log(), "stop ALL nodes") != isNewCluster {
		t.Error("the refusal does not say which nodes to stop")
	}
	if out, err := exec.Command("sh", "-c", `"$0" `+command, harness.Binary(t)).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	n.Restart(flags...)
}

func TestRenamedNodesKeepTheirUsage(t *testing.T) {
	t.Parallel()
	const limits = "limits: [{name: api, quota: 5/876000h, keep_usage: 35d}, {name: marker, quota: 5/876000h}]"
	// Without replicas, only the renamed directory has the usage of a node that has crashed.
	c := harness.Start(t, harness.Config{Nodes: 2, Data: true, Flags: []string{"--snapshot=1h", "--replicas=0"}, Limits: limits})
	c.WaitSettled(false)
	a, b := c.Nodes()[0], c.Nodes()[1]
	used := fixture.ChargeKeys(t, a, 300, 1)
	expectExact := func() {
		t.Helper()
		c.WaitSettled(false)
		c.WaitMerged()
		for _, n := range c.Nodes() {
			report := fixture.ExportUsage(t, n, "api")
			fixture.ExpectUsage(t, report, used)
			for _, gap := range report.Gaps {
				if gap.To == nil {
					t.Errorf("%s has an open gap: %+v", n.ID, gap)
				}
			}
		}
	}

	a.Leave()
	renameAndRestart(t, a, "renamed-in-a-running-cluster")
	expectExact()

	for key, cost := range fixture.ChargeKeys(t, a, 300, 1) {
		used[key] += cost
	}
	fixture.AwaitLogs(t, c)
	for _, n := range c.Nodes() {
		n.Stop() // so that none sees the other crash
	}
	for _, n := range c.Nodes() {
		n.Kill()
	}
	renameAndRestart(t, a, "a", "--cluster=shop-eu")
	renameAndRestart(t, b, b.ID, "--cluster=shop-eu")
	expectExact()
}
