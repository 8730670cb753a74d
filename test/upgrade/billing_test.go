//go:build long

package upgrade

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// firstWithPlans is the first release with plans, billing days, windows, locks and reservations.
const firstWithPlans = "56d3547"

const timedLimits = fixture.LockingLimits + `  - {name: hits, window: 50/1h}
  - {name: paced, rate: 1/h, burst: 3, max_wait: 24h}
`

// Plans, billing days, previous periods, windows, locks and reservations of a release survive a rolling upgrade, a
// rollback, and a full cluster restart from its --data directories or Redis keys.
func TestReleasedBillingAndLocks(t *testing.T) {
	for _, commit := range released.Since(t, firstWithPlans) {
		harness.Released(t, commit)
		t.Run(commit, func(t *testing.T) {
			fixture.InBothBackends(t, func(t *testing.T, flags []string) { upgradeBillingAndLocks(t, commit, flags) })
		})
	}
}

func upgradeBillingAndLocks(t *testing.T, commit string, flags []string) {
	c := harness.New(t, harness.Config{Nodes: 3, Data: true, Flags: flags, Limits: timedLimits})
	called, assigned, billingDay := fixture.NewCustomers(c, "called"), fixture.NewCustomers(c, "assigned"), fixture.BillingDate(10)
	var (
		previous map[string]int64
		locks    fixture.Span
		rounds   int64
	)
	// Each round adds one hit and one reservation to each key.
	round := func() {
		rounds++
		called.Take(t, harness.Check{Limit: "hits"}, fixture.Tier{Plan: "", Burst: 50}, rounds-1, rounds)
		called.Send(t, harness.Check{Limit: "paced", MaxWaitMS: 24 * time.Hour.Milliseconds()}, func(a harness.Answer) error {
			if hours := (time.Duration(a.WaitMS) * time.Millisecond).Round(time.Hour).Hours(); !a.Allowed || int64(hours) != rounds {
				return fmt.Errorf("expected a wait of %d hours", rounds)
			}
			return nil
		})
	}
	upgradeAndRollBack(t, c, commit, func() {
		c.Nodes()[0].Operate("PUT", "/v1/limits", fixture.PlanLimits(6))
		assigned.Override("monthly", fmt.Sprintf(`{"plan":"pro","anchor_day":%d}`, billingDay.Day()))
		assigned.Take(t, harness.Check{Limit: "monthly"}, fixture.ProTier, 0, 5)
		for _, limit := range fixture.PlanKinds {
			called.Take(t, harness.Check{Limit: limit, Plan: "pro"}, fixture.ProTier, 0, 4)
		}
		called.Take(t, harness.Check{Limit: "paced"}, fixture.FreeTier, 0, 3)
		round()
		locks = called.LockOut(t)
		previous = useAndEndPeriod(t, c.Nodes()[0], "ended")
	}, func(n *harness.Node) {
		assigned.Peek(t, harness.Check{Limit: "monthly"}, fixture.ProTier, 5)
		assigned.Send(t, harness.Check{Limit: "monthly", DryRun: true}, fixture.EndsAt(billingDay))
		for _, limit := range fixture.PlanKinds {
			called.Peek(t, harness.Check{Limit: limit, Plan: "pro"}, fixture.ProTier, 4)
		}
		called.WantReport(t, "quota", 4)
		called.WantLocked(t, locks)
		round()
		fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "ended", "--period", "previous"), previous)
	})
}

// useAndEndPeriod adds a quota whose first period, counted from 1970, is about to end. It returns after that, with the usage
// of the first period. Every other key is also used in the second one, which lasts for decades.
func useAndEndPeriod(t *testing.T, n *harness.Node, limit string) map[string]int64 {
	t.Helper()
	n.Operate("PUT", "/v1/limits/"+limit, fmt.Sprintf(`{"quota":"1000000/%ds","keep_usage":"7d"}`, time.Now().Unix()+3))
	used, checks := map[string]int64{}, 0
	wait.For(t, harness.Slow, "the end of the period", func() bool {
		checks++
		a := fixture.MustCheck(t, n, harness.Check{Limit: limit, Key: fmt.Sprint("key-", checks%usageKeys)}, 1)
		ended := a.ResetAfterMS > time.Hour.Milliseconds()
		if !ended {
			used[a.Key]++
		}
		return ended
	})
	if len(used) == 0 {
		t.Fatal("the period has ended before the first check")
	}
	for i := 0; i < usageKeys; i += 2 {
		fixture.MustCheck(t, n, harness.Check{Limit: limit, Key: fmt.Sprint("key-", i)}, 1)
	}
	return used
}
