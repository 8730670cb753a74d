//go:build long

package upgrade

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// beforePlans is the last release without plans, billing days, costs and usage reports.
const beforePlans = "e8f5857"

// plainLimits are fixture.PlanLimits without the fields that beforePlans lacks.
const plainLimits = `limits:
  - {name: rate, rate: 1/h, burst: 3}
  - {name: quota, quota: 3/876000h}
  - {name: slots, concurrent: 3, hold: 1h}
  - {name: monthly, quota: 3/month}
  - {name: tokens, quota: 1000/876000h}
`

// An adminEdit is a PUT request to the admin API.
type adminEdit struct{ path, body string }

// gatedEdits use each of those fields, in an order in which they are valid.
var gatedEdits = []adminEdit{
	{"/v1/limits/gated", `{"quota":"3/month","keep_usage":"7d"}`},
	{"/v1/limits/gated", `{"quota":"3/month","anchor_day":17}`},
	{"/v1/limits/gated", `{"quota":"3/month","plans":{"pro":{"quota":"6/month"}}}`},
	{"/v1/limits/gated", `{"quota":"3/month","plans":{"pro":{"quota":"6/month"}},"plan_from":"header:X-Plan"}`},
	{"/v1/limits/tokens/overrides?key=k", `{"burst":0,"expires":"2200-01-01T00:00:00Z"}`},
	{"/v1/limits", `limits: [{name: gated, quota: 3/month, plans: {pro: {unlimited: true}}, overrides: [{key: k, plan: pro}]}]`},
	{"/v1/limits", `limits: [{name: gated, quota: 3/month, anchor_day: 1, overrides: [{key: k, anchor_day: 17}]}]`},
}

// restartAs lets a node leave and starts it with a program, "" for this version.
func restartAs(c *harness.Cluster, n *harness.Node, program string) {
	n.Leave()
	n.Program = program
	n.Start()
	c.WaitSettled(false)
}

// A cluster is upgraded, turns plans on and off, and is rolled back. No step loses usage or counts it twice.
func TestPlansBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, beforePlans)
	t.Parallel()
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.New(t, harness.Config{Nodes: 2, Data: true, Flags: flags, Limits: plainLimits})
		n, old := c.Nodes()[0], c.Nodes()[1]
		c.StartAllAs(release)
		c.WaitSettled(false)
		// The idle keys are not checked while the limits have plans.
		upgraded, idle, fresh := fixture.NewCustomers(c, "upgraded"), fixture.NewCustomers(c, "idle"), fixture.NewCustomers(c, "fresh")
		for _, limit := range fixture.PlanKinds {
			upgraded.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 0, 2)
			idle.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 0, 2)
		}

		restartAs(c, n, "")
		wantEditsRefused(t, n, old, gatedEdits)
		inRedis := slices.Contains(flags, "redis")
		wantCostsAtOldOwners(t, n, old, inRedis)
		if inRedis {
			upgraded.WantReport(t, "quota", 2)
		} else {
			wantIncompleteReport(t, n, old)
		}

		restartAs(c, old, "")
		for _, edit := range gatedEdits {
			n.Operate("PUT", edit.path, edit.body)
		}
		n.Operate("PUT", "/v1/limits?prune=true", fixture.PlanLimits(6))
		fresh.Override("monthly", fmt.Sprintf(`{"plan":"pro","anchor_day":%d}`, fixture.BillingDate(10).Day()))
		for _, limit := range fixture.PlanKinds {
			upgraded.Take(t, harness.Check{Limit: limit, Plan: "pro"}, fixture.ProTier, 2, 4)
			fresh.Take(t, harness.Check{Limit: limit, Plan: "pro"}, fixture.ProTier, 0, 2)
		}
		upgraded.WantReport(t, "monthly", 4)
		idle.WantReport(t, "monthly", 2)

		old.Leave()
		old.Program = release
		old.Start()
		fixture.WaitForLog(t, old, "it speaks versions")
		if old.Wait() == nil {
			t.Error("the old node has exited without an error while the limits have plans")
		}

		n.Operate("PUT", "/v1/limits?prune=true", plainLimits)
		old.Start()
		c.WaitSettled(false)
		if !old.Running() {
			t.Fatal("the old node is refused although no limit has plans")
		}
		for _, limit := range fixture.PlanKinds {
			fresh.Peek(t, harness.Check{Limit: limit}, fixture.FreeTier, 2)
		}
		restartAs(c, n, release)
		for _, limit := range fixture.PlanKinds {
			upgraded.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 4, 4)
			idle.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 2, 3)
			fresh.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 2, 3)
		}
	})
}

func wantEditsRefused(t *testing.T, n, old *harness.Node, edits []adminEdit) {
	t.Helper()
	before := n.Operate("GET", "/v1/limits", "")
	for _, edit := range edits {
		reply, err := harness.Do(fixture.InTime(t), "PUT", "http://"+n.Admin+edit.path, []byte(edit.body), nil)
		if err != nil || !strings.Contains(string(reply.Body), "upgrade "+old.ID+" first") {
			t.Errorf("%s beside an old node: %s, %v, expected a refusal that names it", edit.body, reply.Body, err)
		}
	}
	if after := n.Operate("GET", "/v1/limits", ""); after != before {
		t.Errorf("refused edits have changed the limits from %s to %s", before, after)
	}
}

// Costs and results need no gate: only the node that receives the check has to know them.
func wantCostsAtOldOwners(t *testing.T, n, old *harness.Node, inRedis bool) {
	t.Helper()
	owners := map[string]bool{}
	for i := range usageKeys {
		for _, step := range []struct {
			tokens int64
			judge  func(harness.Answer) error
		}{{600, fixture.CostResults("", 1, 600)}, {401, fixture.CostResults("tokens", 1, 600)}, {400, fixture.CostResults("", 2, 1000)}} {
			check := fixture.CostCheck(step.tokens)
			check.Key = fmt.Sprint("costs-", i)
			a, err := n.Check(fixture.InTime(t), check)
			if err = errors.Join(err, step.judge(a)); err != nil {
				t.Fatalf("%d tokens beside an old node: %+v: %v", step.tokens, a, err)
			}
			owners[a.Results[1].Node] = true
		}
	}
	if !inRedis && !owners[old.ID] {
		t.Error("the old node owns none of the keys")
	}
}

func wantIncompleteReport(t *testing.T, n, old *harness.Node) {
	t.Helper()
	if _, complete := fixture.UsageReport(t, n, "quota"); complete {
		t.Error("the report is complete without the keys of the old node")
	}
	out, err := exec.CommandContext(fixture.InTime(t), harness.Binary(t), "usage", "quota", "--admin", n.Admin).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "incomplete") || !strings.Contains(string(out), old.ID) {
		t.Errorf("tokenring usage beside an old node: %v, %s, expected a failure that names it", err, out)
	}
}

// Beside an old node, a reload with the new fields is refused, and a node that starts with them leaves those
// limits to the failure policy until the old node has left.
func TestPlansInAFileBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, beforePlans)
	t.Parallel()
	c, path := harness.New(t, harness.Config{Nodes: 2}), fixture.LimitsFile(t, plainLimits)
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	old.Start("--limits", fixture.LimitsFile(t, plainLimits))
	n.Start("--limits", path)
	c.WaitSettled(false)
	fixture.WriteFile(t, path, fixture.PlanLimits(6))
	fixture.WaitForLog(t, n, "upgrade "+old.ID+" first")
	g := fixture.NewCustomers(c, "file")
	g.Take(t, harness.Check{Limit: "quota"}, fixture.FreeTier, 0, 2)

	n.Leave()
	n.Start("--limits", path)
	c.WaitSettled(false)
	fixture.WaitForLog(t, n, "older="+old.ID)
	for _, limit := range append(fixture.PlanKinds, "tokens") {
		if a := fixture.MustCheck(t, n, harness.Check{Limit: limit, Key: "k"}, 1); !a.Allowed || a.Degraded != (limit != "tokens") {
			t.Errorf("%s beside an old node: %+v, expected the failure policy only for limits with plans", limit, a)
		}
	}
	old.Leave()
	c.WaitSettled(false)
	fixture.AwaitDecided(t, n, harness.Keys("quota", "k", 0, 1, 0))
	g.Take(t, harness.Check{Limit: "quota", Plan: "pro"}, fixture.ProTier, 2, 6)
}

// A rollback that skips the removal of the new fields: the release reads --data and Redis as limits without plans.
func TestReleasedProgramReadsPlans(t *testing.T) {
	release := harness.Released(t, beforePlans)
	t.Parallel()
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: flags})
		n, called, assigned := c.Nodes()[0], fixture.NewCustomers(c, "called"), fixture.NewCustomers(c, "assigned")
		n.Operate("PUT", "/v1/limits", fixture.PlanLimits(6))
		for _, limit := range fixture.PlanKinds {
			assigned.Override(limit, `{"plan":"pro"}`)
			assigned.Take(t, harness.Check{Limit: limit}, fixture.ProTier, 0, 2)
			called.Take(t, harness.Check{Limit: limit, Plan: "pro"}, fixture.ProTier, 0, 2)
		}
		billed := fixture.NewCustomers(c, "billed")
		billed.Override("monthly", fmt.Sprintf(`{"anchor_day":%d}`, fixture.BillingDate(10).Day()))
		billed.Take(t, harness.Check{Limit: "monthly"}, fixture.FreeTier, 0, 2)

		restartAs(c, n, release)
		billed.Take(t, harness.Check{Limit: "monthly"}, fixture.FreeTier, 2, 3)
		// In Redis, the release leaves a bucket the capacity of its last plan.
		kept := fixture.FreeTier
		if slices.Contains(flags, "redis") {
			kept.Burst = fixture.ProTier.Burst
		}
		for _, limit := range fixture.PlanKinds {
			called.Take(t, harness.Check{Limit: limit}, kept, 2, kept.Burst)
			assigned.Take(t, harness.Check{Limit: limit}, kept, 2, kept.Burst)
		}
	})
}
