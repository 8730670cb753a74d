package cluster

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/admin"
)

const billedQuota = "limits: [{name: api, quota: 5/876000h, keep_usage: 35d}]"

// startBilled starts nodes that write no snapshot until they stop.
func startBilled(t *testing.T, nodes int, flags ...string) *harness.Cluster {
	c := harness.Start(t, harness.Config{Nodes: nodes, Data: true, Flags: append(flags, "--snapshot", "1h"), Limits: billedQuota})
	c.WaitSettled(nodes > 1)
	return c
}

func hasInterval(page admin.UsagePage, reason string) bool {
	return slices.ContainsFunc(page.Gaps, func(g admin.UsageInterval) bool { return string(g.Reason) == reason })
}

// The node that has taken over is killed as soon as the other has exited.
func TestHandedOverUsageIsOnDisk(t *testing.T) {
	long.Only(t)
	c := startBilled(t, 2)
	stays := c.Nodes()[0]
	used := chargeKeys(t, stays, 2000, 1)
	c.Nodes()[1].Leave()
	stays.Kill()
	stays.Restart()
	c.WaitSettled(false)
	page := exportUsage(t, stays, "api")
	if got := usedByKey(t, page.Usage); !maps.Equal(got, used) || !hasInterval(page, "crash") || hasInterval(page, "lost") {
		t.Errorf("%d of %d keys, with the gaps %+v", len(got), len(used), page.Gaps)
	}
}

func TestStopFailsIfTheNextOwnerCannotSave(t *testing.T) {
	c := startBilled(t, 2)
	chargeKeys(t, c.Nodes()[0], 200, 1)
	c.Nodes()[0].LimitFiles(8 << 10)
	wantFailedExit(t, c.Nodes()[1], "could not write them to its --data")
}

func TestRefusedKeysLeaveAGapThatOutlastsARestart(t *testing.T) {
	long.Only(t)
	c := startBilled(t, 2, "--max-keys", "200")
	n := c.Nodes()[0]
	used := chargeKeys(t, n, 200, 1)
	answers, err := harness.Checks(inTime(t), n.HTTP, harness.Keys("api", "invented", 0, 1000, 1))
	if err != nil || !answers[999].Degraded || !answers[999].Allowed {
		t.Fatalf("the failure policy has not allowed the last key: %v", err)
	}
	for _, n := range c.Nodes() {
		n.Leave()
		n.Restart()
		c.WaitSettled(true)
	}
	page := exportUsage(t, n, "api")
	got := usedByKey(t, page.Usage)
	maps.DeleteFunc(got, func(key string, _ int64) bool { return used[key] == 0 })
	if !maps.Equal(got, used) || page.Complete || !hasInterval(page, "full") {
		t.Errorf("%d of %d customers, with the gaps %+v", len(got), len(used), page.Gaps)
	}
}

func TestKeepUsageAddedWithoutData(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: "limits: [{name: api, quota: 5/year}]"}).Nodes()[0]
	used := chargeKeys(t, n, 10, 1)
	expectUsage(t, exportUsage(t, n, "api"), used)
	n.Command("limits", "set", "api", "--keep-usage", "400d")
	if page := exportUsage(t, n, "api", "--period", "previous"); !page.Complete {
		t.Errorf("the quota did not exist in the previous period, which has the gaps %+v", page.Gaps)
	}
	wait.For(t, harness.Slow, "a warning on the admin page", func() bool {
		return strings.Contains(n.Operate("GET", "/v1/overview", ""), "Billed usage of api is only in memory")
	})
}

func TestEditsThatCostUsageLeaveAGap(t *testing.T) {
	long.Only(t)
	for name, edits := range map[string][]string{
		"unlimited for a moment":           {"--unlimited --unset keep-usage", "--quota 5/876000h --keep-usage 35d"},
		"a short period for a moment":      {"--quota 5/s", "--quota 5/876000h"},
		"an unlimited key was not metered": {"--unset keep-usage", "--key vip --unlimited", "--keep-usage 35d"},
	} {
		n := startBilled(t, 1).Nodes()[0]
		chargeKeys(t, n, 10, 1)
		for _, edit := range edits {
			n.Command(strings.Fields("limits set api " + edit)...)
			if _, err := n.Check(inTime(t), harness.Check{Limit: "api", Key: "vip"}); err != nil {
				t.Fatal(err)
			}
		}
		if page := exportUsage(t, n, "api"); page.Complete || !hasInterval(page, "not_kept") {
			t.Errorf("%s: the report has the gaps %+v", name, page.Gaps)
		}
	}
}

func TestUsageOfAFailurePolicyOutlivesItsNode(t *testing.T) {
	long.Only(t)
	c := startBilled(t, 2, "--min-nodes", "2")
	n := c.Nodes()[0]
	c.Nodes()[1].Kill()
	wait.For(t, harness.Slow, "the node to miss the other", func() bool { return n.Metric("tokenring_below_min_nodes") == 1 })
	check := harness.Keys("api", "customer", 0, 1, 1)[0]
	if a, err := n.Check(inTime(t), check); err != nil || !a.Allowed || !a.Degraded {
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
	if got := usedByKey(t, exportUsage(t, n, "api").Usage); got[check.Key] != 1 {
		t.Errorf("the report has %v, expected 1 token", got)
	}
}
