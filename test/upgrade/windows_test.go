//go:build long

package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// beforeWindows is the last release without windows, reservations, lockouts and dry runs.
const beforeWindows = "e8f5857"

// oldLimits are those that beforeWindows knows. In newLimits, the added ones have the fields that it lacks.
const (
	oldLimits = plainLimits + `  - {name: paced, rate: 1/h, burst: 3}
  - {name: locking, quota: 3/876000h}
  - {name: changed, rate: 1/h, burst: 3}
`
	newLimits = plainLimits + `  - {name: paced, rate: 1/h, burst: 3, max_wait: 24h}
  - {name: locking, quota: 3/876000h, lockout: 1h}
  - {name: changed, window: 3/1h, lockout: 1h}
  - {name: removed, window: 3/1h, lockout: 1h}
`
)

// windowEdits use each of those fields.
var windowEdits = []adminEdit{
	{"/v1/limits/gated", `{"rate":"50/s","max_wait":"5s"}`},
	{"/v1/limits/gated", `{"rate":"50/s","lockout":"15m"}`},
	{"/v1/limits/gated", `{"quota":"5/day","lockout":"15m"}`},
	{"/v1/limits/gated", `{"window":"5/15m"}`},
	{"/v1/limits", newLimits},
}

// A cluster is upgraded, uses the new fields, removes them and is rolled back while windows, locks and reservations are
// still in memory, on disk or in Redis.
func TestWindowsBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, beforeWindows)
	t.Parallel()
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		inRedis := slices.Contains(flags, "redis")
		c := harness.New(t, harness.Config{Nodes: 2, Data: true, Flags: flags, Limits: oldLimits})
		n, old := c.Nodes()[0], c.Nodes()[1]
		old.Program = release
		fixture.StartInRandomOrder(t, c.Nodes())
		c.WaitSettled(!inRedis)
		wantEditsRefused(t, n, old, windowEdits)
		wantDryRunsAtOldOwners(t, n, old, inRedis)
		if a := fixture.MustCheck(t, n, harness.Check{Window: "3/1h", Key: "k"}, 1); !a.Degraded {
			t.Errorf("an inline window beside an old node: %+v, expected the failure policy", a)
		}
		for _, check := range []harness.Check{{Limit: "rate", DryRun: true}, {Limit: "rate", MaxWaitMS: 1}, {Window: "3/1h"}} {
			if a, err := old.Check(fixture.InTime(t), check); err == nil || a.Error == nil {
				t.Errorf("the old node has answered %+v with %+v, %v, expected a refusal", check, a, err)
			}
		}

		restartAs(c, old, "")
		for _, edit := range windowEdits {
			n.Operate("PUT", edit.path, edit.body)
		}
		g, idle := fixture.NewCustomers(c, "used"), fixture.NewCustomers(c, "idle")
		for _, g := range []*fixture.Customers{g, idle} {
			for _, limit := range fixture.PlanKinds {
				g.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 0, 2)
			}
			for _, limit := range []string{"locking", "changed", "removed"} {
				g.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 0, 3)
			}
			g.Take(t, harness.Check{Window: "3/1h"}, fixture.FreeTier, 0, 3)
			for used := range int64(9) {
				g.Send(t, harness.Check{Limit: "paced", MaxWaitMS: 24 * time.Hour.Milliseconds()}, fixture.FreeTier.Is(true, used+1))
			}
		}

		old.Leave()
		old.Program = release
		old.Start()
		fixture.WaitForLog(t, old, "it speaks versions")
		if old.Wait() == nil {
			t.Error("the old node has exited without an error while the limits have the new fields")
		}
		old.Program = ""
		old.Start()
		c.WaitSettled(!inRedis)

		n.Operate("PUT", "/v1/limits?prune=true", oldLimits)
		wantRolledBack := func(g *fixture.Customers) {
			t.Helper()
			for _, limit := range fixture.PlanKinds {
				g.Peek(t, harness.Check{Limit: limit}, fixture.FreeTier, 2)
			}
			g.Take(t, harness.Check{Limit: "locking"}, fixture.FreeTier, 3, 3)
			g.Take(t, harness.Check{Limit: "paced"}, fixture.FreeTier, 3, 3)
			g.Take(t, harness.Check{Limit: "changed"}, fixture.FreeTier, 0, 3)
		}
		restartAs(c, old, release)
		c.WaitSettled(!inRedis)
		wantRolledBack(g)
		// A kill shows that the old node has usable replicas of the partitions with such buckets.
		n.Kill()
		c.WaitSettled(false)
		for _, limit := range fixture.PlanKinds {
			g.Peek(t, harness.Check{Limit: limit}, fixture.FreeTier, 2)
		}
		n.Program = release
		n.Start()
		c.WaitSettled(!inRedis)
		wantRolledBack(idle)
		wantNoComplaints(t, c)
	})
}

// A dry run needs no gate: an old owner takes it for a peek, and the new node derives the verdict.
func wantDryRunsAtOldOwners(t *testing.T, n, old *harness.Node, inRedis bool) {
	t.Helper()
	for _, limit := range fixture.PlanKinds {
		owners := map[string]bool{}
		for i := range usageKeys {
			check := harness.Check{Limit: limit, Key: fmt.Sprint("dry-", i)}
			dryRun := check
			dryRun.DryRun = true
			costs, left := []int64{4, 2, 2, 1, 1}, int64(3)
			if limit == "slots" {
				costs = []int64{1, 1, 1, 1}
			}
			for _, cost := range costs {
				dry, taken := fixture.MustCheck(t, n, dryRun, cost), fixture.MustCheck(t, n, check, cost)
				// Waits are hours long. A peek shows only when the last lease expires, which is a moment after the first.
				apart := time.Duration(dry.RetryAfterMS-taken.RetryAfterMS).Abs() * time.Millisecond
				if dry.Degraded || dry.Allowed != (cost <= left) || dry.Allowed != taken.Allowed || dry.Remaining != left || dry.Lease != "" ||
					(dry.RetryAfterMS < 0) != (cost > 3) || apart > harness.Slow {
					t.Fatalf("cost %d with %d left: a dry run got %+v, and the check %+v", cost, left, dry, taken)
				}
				if owners[dry.Node] = true; taken.Allowed {
					left -= cost
				}
			}
		}
		if !inRedis && !owners[old.ID] {
			t.Errorf("the old node owns none of the keys of %s", limit)
		}
	}
}

func wantNoComplaints(t *testing.T, c *harness.Cluster) {
	t.Helper()
	for _, n := range fixture.Running(c) {
		if log := n.Log(); strings.Contains(log, "level=ERROR") || strings.Contains(log, "damaged") {
			t.Errorf("%s has logged an error", n.ID)
		}
	}
}

// A rollback that skips the removal of the new fields: the release starts from --data and Redis, enforces a window as a
// quota, and ignores max_wait and lockout.
func TestReleasedProgramReadsWindows(t *testing.T) {
	release := harness.Released(t, beforeWindows)
	t.Parallel()
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: flags})
		n, g := c.Nodes()[0], fixture.NewCustomers(c, "used")
		n.Operate("PUT", "/v1/limits", strings.ReplaceAll(newLimits, "3/1h", "3/876000h")) // no period of a quota ends during the test
		g.Take(t, harness.Check{Limit: "quota"}, fixture.FreeTier, 0, 2)
		for _, limit := range []string{"locking", "changed", "paced"} {
			g.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 0, 3)
		}
		restartAs(c, n, release)
		g.Take(t, harness.Check{Limit: "quota"}, fixture.FreeTier, 2, 3)
		g.Take(t, harness.Check{Limit: "locking"}, fixture.FreeTier, 3, 3)
		g.Take(t, harness.Check{Limit: "paced"}, fixture.FreeTier, 3, 3)
		g.Take(t, harness.Check{Limit: "changed"}, fixture.FreeTier, 0, 3)
		wantNoComplaints(t, c)
	})
}
