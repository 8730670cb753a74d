//go:build long

package cluster

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The node that has taken over is killed as soon as the other has exited.
func TestHandedOverUsageIsOnDisk(t *testing.T) {
	c := startBilled(t, 2)
	stays := c.Nodes()[0]
	used := fixture.ChargeKeys(t, stays, 2000, 1)
	c.Nodes()[1].Leave()
	stays.Kill()
	stays.Restart()
	c.WaitSettled(false)
	page := fixture.ExportUsage(t, stays, "api")
	if got := fixture.UsedByKey(t, page.Usage); !maps.Equal(got, used) || !fixture.HasInterval(page, "crash") || fixture.HasInterval(page, "lost") {
		t.Errorf("%d of %d keys, with the gaps %+v", len(got), len(used), page.Gaps)
	}
}

func TestRefusedKeysLeaveAGapThatOutlastsARestart(t *testing.T) {
	c := startBilled(t, 2, "--max-keys", "200")
	n := c.Nodes()[0]
	used := fixture.ChargeKeys(t, n, 200, 1)
	answers, err := harness.Checks(fixture.InTime(t), n.HTTP, harness.Keys("api", "invented", 0, 1000, 1))
	if err != nil || !answers[999].Degraded || !answers[999].Allowed {
		t.Fatalf("the failure policy has not allowed the last key: %v", err)
	}
	for _, n := range c.Nodes() {
		n.Leave()
		n.Restart()
		c.WaitSettled(true)
	}
	page := fixture.ExportUsage(t, n, "api")
	got := fixture.UsedByKey(t, page.Usage)
	maps.DeleteFunc(got, func(key string, _ int64) bool { return used[key] == 0 })
	if !maps.Equal(got, used) || page.Complete || !fixture.HasInterval(page, "full") {
		t.Errorf("%d of %d customers, with the gaps %+v", len(got), len(used), page.Gaps)
	}
}

func TestEditsThatCostUsageLeaveAGap(t *testing.T) {
	for name, edits := range map[string][]string{
		"unlimited for a moment":           {"--unlimited --unset keep-usage", "--quota 5/876000h --keep-usage 35d"},
		"a short period for a moment":      {"--quota 5/s", "--quota 5/876000h"},
		"an unlimited key was not metered": {"--unset keep-usage", "--key vip --unlimited", "--keep-usage 35d"},
	} {
		n := startBilled(t, 1).Nodes()[0]
		fixture.ChargeKeys(t, n, 10, 1)
		for _, edit := range edits {
			n.Command(strings.Fields("limits set api " + edit)...)
			if _, err := n.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: "vip"}); err != nil {
				t.Fatal(err)
			}
		}
		if page := fixture.ExportUsage(t, n, "api"); page.Complete || !fixture.HasInterval(page, "not_kept") {
			t.Errorf("%s: the report has the gaps %+v", name, page.Gaps)
		}
	}
}

func TestUsageOfAFailurePolicyOutlivesItsNode(t *testing.T) {
	c := startBilled(t, 2, "--min-nodes", "2")
	n := c.Nodes()[0]
	c.Nodes()[1].Kill()
	wait.For(t, harness.Slow, "the node to miss the other", func() bool { return n.Metric("tokenring_below_min_nodes") == 1 })
	check := harness.Keys("api", "customer", 0, 1, 1)[0]
	if a, err := n.Check(fixture.InTime(t), check); err != nil || !a.Allowed || !a.Degraded {
		t.Fatalf("the failure policy has not allowed the check: %+v, %v", a, err)
	}
	wait.For(t, harness.Slow, "the key in the log", func() bool {
		log, err := os.ReadFile(filepath.Join(n.Data, "changes.1"))
		return err == nil && strings.Contains(string(log), check.Key)
	})
	n.Kill()
	for _, n := range c.Nodes() {
		n.Restart()
	}
	c.WaitSettled(true)
	if got := fixture.UsedByKey(t, fixture.ExportUsage(t, n, "api").Usage); got[check.Key] != 1 {
		t.Errorf("the report has %v, expected 1 token", got)
	}
}
