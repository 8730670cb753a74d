package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
)

// planLimits has a limit of each kind, with this capacity on the plan pro. No test sees one of them refill.
func planLimits(pro int) string {
	return fmt.Sprintf(`limits:
  - {name: rate, rate: 1/h, burst: 3, plans: {pro: {rate: 2/h, burst: %[1]d}}}
  - {name: quota, quota: 3/876000h, keep_usage: 7d, plans: {pro: {quota: %[1]d/876000h}, enterprise: {unlimited: true}}}
  - {name: slots, concurrent: 3, hold: 1h, plans: {pro: {concurrent: %[1]d}}}
  - {name: monthly, quota: 3/month, anchor_day: %[2]d, keep_usage: 7d, plans: {pro: {quota: %[1]d/month}}}
  - {name: tokens, quota: 1000/876000h}
`, pro, billingDate(20).Day())
}

var (
	planKinds         = []string{"rate", "quota", "slots", "monthly"}
	freeTier, proTier = tier{"", 3}, tier{"pro", 6}
)

func TestPlans(t *testing.T) {
	long.Only(t)
	t.Parallel()
	inBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Flags: flags, Limits: planLimits(6)})
		c.WaitSettled(false)
		t.Run("changed by the caller", func(t *testing.T) { callerChangesPlan(t, newCustomers(c, "caller")) })
		t.Run("changed by an override", func(t *testing.T) { overrideChangesPlan(t, newCustomers(c, "override")) })
		t.Run("unlimited", func(t *testing.T) { unlimitedPlanCounts(t, newCustomers(c, "unlimited")) })
		t.Run("billing day", func(t *testing.T) { billingDayChanges(t, newCustomers(c, "billing")) })
		t.Run("costs", func(t *testing.T) { costsAreAllOrNothing(t, newCustomers(c, "costs")) })
		t.Run("expiry", func(t *testing.T) { overridesExpire(t, newCustomers(c, "boosted"), newCustomers(c, "banned")) })
		t.Run("repricing", func(t *testing.T) { repricing(t, newCustomers(c, "repriced")) })
		plansSurvive(t, newCustomers(c, "survivor"), slices.Contains(flags, "redis"))
	})
}

func callerChangesPlan(t *testing.T, g *customers) {
	for _, limit := range planKinds {
		free, pro := harness.Check{Limit: limit}, harness.Check{Limit: limit, Plan: "pro"}
		g.take(t, free, freeTier, 0, 3)
		g.take(t, pro, proTier, 3, 5)
		g.peek(t, free, freeTier, 5)
		g.take(t, free, freeTier, 5, 5)
		g.take(t, harness.Check{Limit: limit, Plan: "gold"}, freeTier, 5, 5)
		g.take(t, pro, proTier, 5, 6)
	}
}

func overrideChangesPlan(t *testing.T, g *customers) {
	for _, limit := range planKinds {
		plain := harness.Check{Limit: limit}
		g.take(t, plain, freeTier, 0, 2)
		g.override(limit, `{"plan":"pro"}`)
		g.take(t, harness.Check{Limit: limit, Plan: "enterprise"}, proTier, 2, 5)
		g.removeOverrides(limit)
		g.take(t, plain, freeTier, 5, 5)
		g.take(t, harness.Check{Limit: limit, Plan: "pro"}, proTier, 5, 6)
	}
}

// What an unlimited plan uses is reported, and counts after a downgrade.
func unlimitedPlanCounts(t *testing.T, g *customers) {
	g.take(t, harness.Check{Limit: "quota"}, freeTier, 0, 1)
	g.send(t, harness.Check{Limit: "quota", Plan: "enterprise", Cost: new(int64(500))}, func(a harness.Answer) error {
		if !a.Allowed || a.Plan != "enterprise" || a.Burst != -1 || a.Used != 501 {
			return errors.New("expected an unlimited key that has used 501")
		}
		return nil
	})
	g.take(t, harness.Check{Limit: "quota", Plan: "pro"}, proTier, 501, 501)
	g.wantReport(t, "quota", 501)
}

// Today as the billing day would begin a new period, if the bucket did not keep its own.
func billingDayChanges(t *testing.T, g *customers) {
	end := billingDate(10)
	c := harness.Check{Limit: "monthly", AnchorDay: end.Day()}
	g.take(t, c, freeTier, 0, 3)
	for _, c.AnchorDay = range []int{billingDate(0).Day(), billingDate(2).Day(), 0, 31} {
		g.take(t, c, freeTier, 3, 3)
		g.send(t, c, endsAt(end))
	}
	g.override("monthly", fmt.Sprintf(`{"anchor_day":%d}`, billingDate(0).Day()))
	c = harness.Check{Limit: "monthly", Plan: "pro"}
	g.take(t, c, proTier, 3, 6)
	g.send(t, c, endsAt(end))
	g.wantReport(t, "monthly", 6)
}

// costCheck takes one request, some tokens and one slot.
func costCheck(tokens int64) harness.Check {
	return harness.Check{Limits: []string{"rate", "tokens", "slots"}, Costs: []int64{1, tokens, 1}}
}

// costResults returns a judge of a costCheck: the limit that denies it, if any, and the usage afterwards.
func costResults(deniedBy string, requests, tokens int64) func(harness.Answer) error {
	return func(a harness.Answer) error {
		if a.Allowed != (deniedBy == "") || a.Allowed != (a.Lease != "") || len(a.Results) != 3 {
			return fmt.Errorf("expected three results, and a denial by %q", deniedBy)
		}
		return errors.Join(
			freeTier.is(true, requests)(a.Results[0]),
			tier{"", 1000}.is(deniedBy != "tokens", tokens)(a.Results[1]),
			freeTier.is(true, requests)(a.Results[2]),
		)
	}
}

func costsAreAllOrNothing(t *testing.T, g *customers) {
	g.send(t, costCheck(600), costResults("", 1, 600))
	g.send(t, costCheck(401), costResults("tokens", 1, 600))
	g.send(t, costCheck(300), costResults("", 2, 900))
	g.take(t, harness.Check{Limit: "slots"}, freeTier, 2, 3)
	g.send(t, costCheck(100), func(a harness.Answer) error {
		if a.Allowed || a.Limit != "slots" {
			return errors.New("expected a denial by slots")
		}
		return nil
	})
	g.peek(t, harness.Check{Limit: "rate"}, freeTier, 2)
	g.peek(t, harness.Check{Limit: "tokens"}, tier{"", 1000}, 900)
}

// The overrides are used while their end is far, and then get a near one. They are applied as a file, which is
// accepted even if a busy machine has missed that end.
func overridesExpire(t *testing.T, boosted, banned *customers) {
	n := boosted.cluster.Nodes()[0]
	expireAt := func(end time.Time) {
		var overrides []string
		for i, key := range boosted.keys {
			overrides = append(overrides, fmt.Sprintf(`{key: %s, plan: pro, expires: %[3]q}, {key: %[2]s, burst: 0, expires: %[3]q}`,
				key, banned.keys[i], end.Format(time.RFC3339)))
		}
		n.Operate("PUT", "/v1/limits", strings.ReplaceAll(planLimits(6), "plans:", "overrides: ["+strings.Join(overrides, ", ")+"], plans:"))
	}
	for _, limit := range planKinds {
		banned.take(t, harness.Check{Limit: limit}, freeTier, 0, 1)
	}
	expireAt(time.Now().Add(time.Hour))
	for _, limit := range planKinds {
		boosted.take(t, harness.Check{Limit: limit}, proTier, 0, 5)
		banned.send(t, harness.Check{Limit: limit, Plan: "pro"}, func(a harness.Answer) error {
			if a.Allowed {
				return errors.New("expected a ban")
			}
			return nil
		})
	}

	end := time.Now().Add(1200 * time.Millisecond).Truncate(time.Second)
	expireAt(end)
	for _, n := range boosted.cluster.Nodes() {
		wait.For(t, harness.Slow, "the boost to end", func() bool {
			return mustCheck(t, n, harness.Check{Limit: "quota", Key: boosted.keys[0]}, 0).Plan == ""
		})
		if early := time.Until(end); early > 0 {
			t.Fatalf("the boost has ended %v early", early)
		}
	}
	for _, limit := range planKinds {
		boosted.take(t, harness.Check{Limit: limit}, freeTier, 5, 5)
		boosted.take(t, harness.Check{Limit: limit, Plan: "pro"}, proTier, 5, 6)
		banned.take(t, harness.Check{Limit: limit}, freeTier, 1, 3)
	}
}

// One edit reprices a plan, whether the caller or an override names it.
func repricing(t *testing.T, g *customers) {
	assigned := newCustomers(g.cluster, "assigned")
	for _, limit := range planKinds {
		assigned.override(limit, `{"plan":"pro"}`)
	}
	used := int64(0)
	for _, price := range []int{6, 8, 4, 9, 6} {
		g.cluster.Nodes()[1].Operate("PUT", "/v1/limits", planLimits(price))
		pro := tier{"pro", int64(price)}
		for _, limit := range planKinds {
			g.take(t, harness.Check{Limit: limit, Plan: "pro"}, pro, used, max(used, pro.burst))
			assigned.take(t, harness.Check{Limit: limit}, pro, used, max(used, pro.burst))
		}
		used = max(used, pro.burst)
	}
}

// Usage above the limit's own capacity, billing periods and overrides survive a failover and a full cluster restart.
func plansSurvive(t *testing.T, g *customers, inRedis bool) {
	c, end := g.cluster, billingDate(10)
	g.override("monthly", fmt.Sprintf(`{"plan":"pro","anchor_day":%d}`, end.Day()))
	step := func(from, to int64) {
		t.Helper()
		for _, limit := range planKinds[:3] {
			g.take(t, harness.Check{Limit: limit, Plan: "pro"}, proTier, from, to)
			g.take(t, harness.Check{Limit: limit}, freeTier, to, to)
		}
		g.take(t, harness.Check{Limit: "monthly"}, proTier, from, to)
		g.send(t, harness.Check{Limit: "monthly", Cost: new(int64)}, endsAt(end))
		g.wantReport(t, "monthly", to)
	}
	step(0, 4)
	if !inRedis {
		awaitReplication(t, c)
	}
	c.Nodes()[0].Kill()
	c.WaitSettled(false)
	step(4, 5)
	left := running(c)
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
