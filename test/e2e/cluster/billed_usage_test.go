package cluster

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const billedQuota = "limits: [{name: api, quota: 5/876000h, keep_usage: 35d}]"

// startBilled starts nodes that write no snapshot until they stop.
func startBilled(t *testing.T, nodes int, flags ...string) *harness.Cluster {
	c := harness.Start(t, harness.Config{Nodes: nodes, Data: true, Flags: append(flags, "--snapshot", "1h"), Limits: billedQuota})
	c.WaitSettled(nodes > 1)
	return c
}

func TestStopFailsIfTheNextOwnerCannotSave(t *testing.T) {
	c := startBilled(t, 2)
	fixture.ChargeKeys(t, c.Nodes()[0], 200, 1)
	c.Nodes()[0].LimitFiles(8 << 10)
	wantFailedExit(t, c.Nodes()[1], replication.ErrNotSaved.Error())
}

func TestKeepUsageAddedWithoutData(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: "limits: [{name: api, quota: 5/year}]"}).Nodes()[0]
	used := fixture.ChargeKeys(t, n, 10, 1)
	fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), used)
	n.Command("limits", "set", "api", "--keep-usage", "400d")
	if page := fixture.ExportUsage(t, n, "api", "--period", "previous"); !page.Complete {
		t.Errorf("the quota did not exist in the previous period, which has the gaps %+v", page.Gaps)
	}
	wait.For(t, harness.Slow, "a warning on the admin page", func() bool {
		return strings.Contains(n.Operate("GET", "/v1/overview", ""), "Billed usage of api is only in memory")
	})
}
