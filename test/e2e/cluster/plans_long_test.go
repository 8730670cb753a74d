//go:build long

package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestPlans(t *testing.T) {
	t.Parallel()
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Flags: flags, Limits: fixture.PlanLimits(6)})
		c.WaitSettled(false)
		t.Run("changed by the caller", func(t *testing.T) { callerChangesPlan(t, fixture.NewCustomers(c, "caller")) })
		t.Run("changed by an override", func(t *testing.T) { overrideChangesPlan(t, fixture.NewCustomers(c, "override")) })
		t.Run("unlimited", func(t *testing.T) { unlimitedPlanCounts(t, fixture.NewCustomers(c, "unlimited")) })
		t.Run("billing day", func(t *testing.T) { billingDayChanges(t, fixture.NewCustomers(c, "billing")) })
		t.Run("costs", func(t *testing.T) { costsAreAllOrNothing(t, fixture.NewCustomers(c, "costs")) })
		t.Run("expiry", func(t *testing.T) {
			overridesExpire(t, fixture.NewCustomers(c, "boosted"), fixture.NewCustomers(c, "banned"))
		})
		t.Run("repricing", func(t *testing.T) { repricing(t, fixture.NewCustomers(c, "repriced")) })
		plansSurvive(t, fixture.NewCustomers(c, "survivor"), slices.Contains(flags, "redis"))
	})
}

func callerChangesPlan(t *testing.T, g *fixture.Customers) {
	for _, limit := range fixture.PlanKinds {
		free, pro := harness.Check{Limit: limit}, harness.Check{Limit: limit, Plan: "pro"}
		g.Take(t, free, fixture.FreeTier, 0, 3)
		g.Take(t, pro, fixture.ProTier, 3, 5)
		g.Peek(t, free, fixture.FreeTier, 5)
		g.Take(t, free, fixture.FreeTier, 5, 5)
		g.Take(t, harness.Check{Limit: limit, Plan: "gold"}, fixture.FreeTier, 5, 5)
		g.Take(t, pro, fixture.ProTier, 5, 6)
	}
}

func overrideChangesPlan(t *testing.T, g *fixture.Customers) {
	for _, limit := range fixture.PlanKinds {
		plain := harness.Check{Limit: limit}
		g.Take(t, plain, fixture.FreeTier, 0, 2)
		g.Override(limit, `{"plan":"pro"}`)
		g.Take(t, harness.Check{Limit: limit, Plan: "enterprise"}, fixture.ProTier, 2, 5)
		g.RemoveOverrides(limit)
		g.Take(t, plain, fixture.FreeTier, 5, 5)
		g.Take(t, harness.Check{Limit: limit, Plan: "pro"}, fixture.ProTier, 5, 6)
	}
}

// What an unlimited plan uses is reported, and counts after a downgrade.
func unlimitedPlanCounts(t *testing.T, g *fixture.Customers) {
	g.Take(t, harness.Check{Limit: "quota"}, fixture.FreeTier, 0, 1)
	g.Send(t, harness.Check{Limit: "quota", Plan: "enterprise", Cost: new(int64(500))}, func(a harness.Answer) error {
		if !a.Allowed || a.Plan != "enterprise" || a.Burst != -1 || a.Used != 501 {
			return errors.New("expected an unlimited key that has used 501")
		}
		return nil
	})
	g.Take(t, harness.Check{Limit: "quota", Plan: "pro"}, fixture.ProTier, 501, 501)
	g.WantReport(t, "quota", 501)
}

// Today as the billing day would begin a new period, if the bucket did not keep its own.
func billingDayChanges(t *testing.T, g *fixture.Customers) {
	end := fixture.BillingDate(10)
	c := harness.Check{Limit: "monthly", AnchorDay: end.Day()}
	g.Take(t, c, fixture.FreeTier, 0, 3)
	for _, c.AnchorDay = range []int{fixture.BillingDate(0).Day(), fixture.BillingDate(2).Day(), 0, 31} {
		g.Take(t, c, fixture.FreeTier, 3, 3)
		g.Send(t, c, fixture.EndsAt(end))
	}
	g.Override("monthly", fmt.Sprintf(`{"anchor_day":%d}`, fixture.BillingDate(0).Day()))
	c = harness.Check{Limit: "monthly", Plan: "pro"}
	g.Take(t, c, fixture.ProTier, 3, 6)
	g.Send(t, c, fixture.EndsAt(end))
	g.WantReport(t, "monthly", 6)
}

func costsAreAllOrNothing(t *testing.T, g *fixture.Customers) {
	g.Send(t, fixture.CostCheck(600), fixture.CostResults("", 1, 600))
	g.Send(t, fixture.CostCheck(401), fixture.CostResults("tokens", 1, 600))
	g.Send(t, fixture.CostCheck(300), fixture.CostResults("", 2, 900))
	g.Take(t, harness.Check{Limit: "slots"}, fixture.FreeTier, 2, 3)
	g.Send(t, fixture.CostCheck(100), func(a harness.Answer) error {
		if a.Allowed || a.Limit != "slots" {
			return errors.New("expected a denial by slots")
		}
		return nil
	})
	g.Peek(t, harness.Check{Limit: "rate"}, fixture.FreeTier, 2)
	g.Peek(t, harness.Check{Limit: "tokens"}, fixture.Tier{Plan: "", Burst: 1000}, 900)
}

// The overrides are used while their end is far, and then get a near one. They are applied as a file, which is
// accepted even if a busy machine has missed that end.
func overridesExpire(t *testing.T, boosted, banned *fixture.Customers) {
	n := boosted.Cluster.Nodes()[0]
	expireAt := func(end time.Time) {
		var overrides []string
		for i, key := range boosted.Keys {
			overrides = append(overrides, fmt.Sprintf(`{key: %s, plan: pro, expires: %[3]q}, {key: %[2]s, burst: 0, expires: %[3]q}`,
				key, banned.Keys[i], end.Format(time.RFC3339)))
		}
		n.Operate("PUT", "/v1/limits", strings.ReplaceAll(fixture.PlanLimits(6), "plans:", "overrides: ["+strings.Join(overrides, ", ")+"], plans:"))
	}
	for _, limit := range fixture.PlanKinds {
		banned.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 0, 1)
	}
	expireAt(time.Now().Add(time.Hour))
	for _, limit := range fixture.PlanKinds {
		boosted.Take(t, harness.Check{Limit: limit}, fixture.ProTier, 0, 5)
		banned.Send(t, harness.Check{Limit: limit, Plan: "pro"}, func(a harness.Answer) error {
			if a.Allowed {
				return errors.New("expected a ban")
			}
			return nil
		})
	}

	end := time.Now().Add(1200 * time.Millisecond).Truncate(time.Second)
	expireAt(end)
	for _, n := range boosted.Cluster.Nodes() {
		wait.For(t, harness.Slow, "the boost to end", func() bool {
			return fixture.MustCheck(t, n, harness.Check{Limit: "quota", Key: boosted.Keys[0]}, 0).Plan == ""
		})
		if early := time.Until(end); early > 0 {
			t.Fatalf("the boost has ended %v early", early)
		}
	}
	for _, limit := range fixture.PlanKinds {
		boosted.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 5, 5)
		boosted.Take(t, harness.Check{Limit: limit, Plan: "pro"}, fixture.ProTier, 5, 6)
		banned.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, 1, 3)
	}
}

// One edit reprices a plan, whether the caller or an override names it.
func repricing(t *testing.T, g *fixture.Customers) {
	assigned := fixture.NewCustomers(g.Cluster, "assigned")
	for _, limit := range fixture.PlanKinds {
		assigned.Override(limit, `{"plan":"pro"}`)
	}
	used := int64(0)
	for _, price := range []int{6, 8, 4, 9, 6} {
		g.Cluster.Nodes()[1].Operate("PUT", "/v1/limits", fixture.PlanLimits(price))
		pro := fixture.Tier{Plan: "pro", Burst: int64(price)}
		for _, limit := range fixture.PlanKinds {
			g.Take(t, harness.Check{Limit: limit, Plan: "pro"}, pro, used, max(used, pro.Burst))
			assigned.Take(t, harness.Check{Limit: limit}, pro, used, max(used, pro.Burst))
		}
		used = max(used, pro.Burst)
	}
}

// Usage above the limit's own capacity, billing periods and overrides survive a failover and a full cluster restart.
func plansSurvive(t *testing.T, g *fixture.Customers, inRedis bool) {
	c, end := g.Cluster, fixture.BillingDate(10)
	g.Override("monthly", fmt.Sprintf(`{"plan":"pro","anchor_day":%d}`, end.Day()))
	step := func(from, to int64) {
		t.Helper()
		for _, limit := range fixture.PlanKinds[:3] {
			g.Take(t, harness.Check{Limit: limit, Plan: "pro"}, fixture.ProTier, from, to)
			g.Take(t, harness.Check{Limit: limit}, fixture.FreeTier, to, to)
		}
		g.Take(t, harness.Check{Limit: "monthly"}, fixture.ProTier, from, to)
		g.Send(t, harness.Check{Limit: "monthly", Cost: new(int64)}, fixture.EndsAt(end))
		g.WantReport(t, "monthly", to)
	}
	step(0, 4)
	if !inRedis {
		awaitReplication(t, c)
	}
	c.Nodes()[0].Kill()
	c.WaitSettled(false)
	step(4, 5)
	left := fixture.Running(c)
	stopAll(t, left)
	for _, n := range left {
		n.Start()
	}
	c.WaitSettled(false)
	step(5, 6)
}

// awaitReplication creates one more bucket in each partition, and waits for their replicas. These arrive after the
// earlier changes of their partitions.
func awaitReplication(t *testing.T, c *harness.Cluster) {
	t.Helper()
	markers := onePerPartition()
	for _, m := range markers {
		*m.Cost = 1
	}
	askInShares(t, c.Nodes(), markers)
	zonedCluster{Cluster: c}.awaitReplicas(t)
}
