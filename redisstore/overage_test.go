package redisstore

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
	"github.com/tokenring/tokenring/test/support/redistest"
)

// A sale is an operation under a monthly quota, and the overage that the report shows after it.
type sale struct {
	op      string
	cost    int64
	quota   int64 // or unlimited
	overage int64
}

const unlimited = -1

// take returns the operation, which happens at a time. Its quota was set a minute before.
func (s sale) take(t *testing.T, name string, billing bucket.Billing, plans bool, at time.Time) bucket.Take {
	step := decisions.Step{Kind: "quota month UTC", Rule: decisions.Rule{Burst: s.quota}, Billing: billing, Version: 1, Planned: true, Cost: s.cost}
	if s.quota == unlimited {
		step.Rule.Burst, step.Tier.Unlimited = 1000, true
	}
	if plans {
		step.Tier.Plan = fmt.Sprint("plan", s.quota)
	}
	switch s.op {
	case "charge":
		step.Charge = true
	case "owed":
		step.Charge, step.Owed = true, time.Hour
	case "outdated": // owed, and with an earlier version of the limit
		step.Charge, step.Owed, step.Version, step.Planned = true, time.Hour, 0, false
	case "stand-in":
		step.Charge, step.Tier = true, bucket.Tier{StandIn: true}
	case "refund":
		step.Cost = -s.cost
	case "reset":
		step.Cost = bucket.Reset
	}
	take, err := step.Take(name, "key")
	if err != nil {
		t.Fatal(err)
	}
	take.Since = at.Add(-time.Minute).UnixNano()
	return take
}

func overageOf(rows []bucket.KeyUsage) int64 {
	if len(rows) == 0 || rows[0].Quota == unlimited {
		return 0
	}
	return max(rows[0].Used-rows[0].Quota, 0)
}

// inBothStores returns the results of a history in Redis and in memory.
func inBothStores(t *testing.T, s *Store, clock *testClock, visits []visit) map[string][]results {
	got := map[string][]results{"redis": visitStore(t, s, clock, visits)}
	synctest.Test(t, func(*testing.T) {
		memory := bucket.New(bucket.Config{})
		memory.Claim(0)
		for _, v := range visits {
			got["memory"] = append(got["memory"], v.inMemory(memory))
		}
	})
	return got
}

var overageCases = map[string][]sale{
	"a grant ends":          {{"take", 3000, 6000, 0}, {"charge", 10, 1000, 10}, {"charge", 5, 1000, 15}},
	"a smaller grant":       {{"take", 4000, 5000, 0}, {"charge", 0, 1100, 0}, {"take", 1, 1100, 0}},
	"a denial comes first":  {{"take", 3000, 6000, 0}, {"take", 1, 1000, 0}, {"charge", 10, 1000, 10}},
	"little was used":       {{"take", 100, 100_000, 0}, {"charge", 5000, 1000, 4100}},
	"no longer unlimited":   {{"charge", 3000, unlimited, 0}, {"take", 1, 1000, 0}, {"charge", 10, 1000, 10}},
	"earlier overage stays": {{"charge", 5200, 5000, 200}, {"charge", 10, 1000, 210}},
	"two falls":             {{"take", 3000, 6000, 0}, {"charge", 10, 2000, 10}, {"charge", 10, 1000, 20}},
	"a raise":               {{"take", 3000, 6000, 0}, {"charge", 500, 1000, 500}, {"charge", 0, 3200, 300}, {"take", 1, 9000, 0}},
	"a refund":              {{"take", 3000, 6000, 0}, {"charge", 10, 1000, 10}, {"refund", 510, 1000, 0}, {"charge", 20, 1000, 20}},
	"a reset":               {{"take", 3000, 6000, 0}, {"charge", 10, 1000, 10}, {"reset", 0, 1000, 0}, {"charge", 1200, 1000, 200}},

	"a refund brings the lower quota":   {{"take", 3000, 6000, 0}, {"refund", 100, 1000, 0}, {"charge", 10, 1000, 10}},
	"a stand-in brings the lower quota": {{"take", 3000, 6000, 0}, {"stand-in", 0, 1000, 0}, {"charge", 10, 1000, 10}},

	"a charge was owed before the fall":   {{"take", 100, 6000, 0}, {"owed", 2900, 1000, 0}, {"charge", 10, 1000, 10}},
	"an owed charge has the former quota": {{"take", 3000, 6000, 0}, {"charge", 0, 1000, 0}, {"owed", 500, 6000, 0}, {"charge", 5, 1000, 5}},
	"an owed charge exceeds that too":     {{"take", 3000, 3200, 0}, {"charge", 10, 1000, 10}, {"owed", 500, 3200, 310}},
	"an owed charge was unlimited":        {{"take", 10, 1000, 0}, {"owed", 5000, unlimited, 0}, {"charge", 5, 1000, 5}},
	"an owed charge follows overage":      {{"charge", 1010, 1000, 10}, {"outdated", 500, 6000, 10}, {"charge", 5, 1000, 15}},
	"an owed charge without a fall":       {{"take", 900, 1000, 0}, {"owed", 500, 1000, 400}},
}

// Overage is only what was used beyond the quota of that time. It stays when the period ends.
func TestOverage(t *testing.T) {
	const keep = 40 * day
	s, clock := newStoreWithClock(t, redistest.Start(t))
	for name, sales := range overageCases {
		for form, limit := range map[string]struct {
			billing bucket.Billing
			plans   bool
		}{
			"plain": {}, "plans": {plans: true}, "billed": {billing: bucket.Billing{Keep: keep}},
			"billed plans": {bucket.Billing{Keep: keep}, true},
		} {
			t.Run(name+"/"+form, func(t *testing.T) {
				var visits []visit
				add := func(sale sale, at time.Time) {
					visits = append(visits, visit{at: at, take: sale.take(t, t.Name(), limit.billing, limit.plans, at), keep: keep, listed: true})
				}
				for i, sale := range sales {
					add(sale, date(1, 2+i))
				}
				add(sale{op: "charge", cost: 1007, quota: 1000}, date(2, 2))
				for store, got := range inBothStores(t, s, clock, visits) {
					for i, sale := range sales {
						if overageOf(got[i].current) != sale.overage {
							t.Errorf("%s: after %+v the report has %+v", store, sale, got[i].current)
						}
					}
					next, last := got[len(sales)], sales[len(sales)-1]
					if overageOf(next.current) != 7 {
						t.Errorf("%s: the next period has %+v, expected an overage of 7", store, next.current)
					}
					if limit.billing.Keep > 0 && overageOf(next.previous) != last.overage {
						t.Errorf("%s: the previous period has %+v, expected an overage of %d", store, next.previous, last.overage)
					}
				}
			})
		}
	}
}

// Neither a denial nor a charge without a plan takes the plan from a row. The row of the next period begins without one.
func TestChargeWithoutPlan(t *testing.T) {
	const keep = 40 * day
	s, clock := newStoreWithClock(t, redistest.Start(t))
	for name, quota := range map[string]int64{"a larger plan": 6000, "an unlimited plan": unlimited} {
		for period, c := range map[string]struct {
			at      time.Time
			overage int64
		}{"the same period": {date(1, 3), 0}, "the next period": {date(2, 3), 200}} {
			t.Run(name+"/"+period, func(t *testing.T) {
				visitAt := func(sale sale, plans bool, at time.Time) visit {
					return visit{at: at, take: sale.take(t, t.Name(), bucket.Billing{Keep: keep}, plans, at), keep: keep, listed: true}
				}
				visits := []visit{
					visitAt(sale{op: "charge", cost: 3000, quota: quota}, true, date(1, 2)),
					visitAt(sale{op: "take", cost: 1, quota: 1000}, false, date(1, 2)),
					visitAt(sale{op: "charge", cost: 1200, quota: 1000}, false, c.at),
				}
				for store, got := range inBothStores(t, s, clock, visits) {
					if rows := got[1].current; len(rows) != 1 || rows[0].Plan == "" {
						t.Errorf("%s: after the denial the report has %+v, expected the plan", store, rows)
					}
					if rows := got[2].current; overageOf(rows) != c.overage || (rows[0].Plan != "") != (period == "the same period") {
						t.Errorf("%s: the report has %+v, expected an overage of %d", store, rows, c.overage)
					}
				}
			})
		}
	}
}

// A tier would cost memory in each hash.
func TestPlainQuotaRecordsOnlyCoveredUsage(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	clock.set(date(1, 2))
	for _, step := range []struct {
		sale
		recorded bool
	}{
		{sale{op: "take", cost: 100, quota: 6000}, false}, {sale{op: "take", cost: 100, quota: 1000}, false},
		{sale{op: "owed", cost: 900, quota: 1000}, false}, {sale{op: "take", cost: 1, quota: 500}, true},
	} {
		take := step.take(t, "api", bucket.Billing{}, false, date(1, 2))
		mustTake(t, s, take)
		if got := clock.client.HExists(t.Context(), storeKey(&take), "tier").Val(); got != step.recorded {
			t.Errorf("%+v: the hash has a tier: %t", step, got)
		}
	}
}
