package redisstore

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
	"github.com/tokenring/tokenring/test/support/redistest"
)

// date returns a day of the year of decisions.Start.
func date(month time.Month, day int) time.Time {
	return time.Date(decisions.Start.Year(), month, day, 0, 0, 0, 0, time.UTC)
}

// monthly returns a take of a quota of 100 in each month.
func monthly(t *testing.T, billing bucket.Billing, version uint64, cost int64) bucket.Take {
	t.Helper()
	take, err := decisions.Step{
		Kind: "quota month UTC", Rule: decisions.Rule{Burst: 100}, Billing: billing, Planned: billing.AnchorDay != 0, Version: version, Cost: cost,
	}.Take("api", "key")
	if err != nil {
		t.Fatal(err)
	}
	return take
}

// expectRow compares the listing of the key that monthly uses. With no usage, it expects no row.
func expectRow(t *testing.T, s *Store, q bucket.UsageQuery, used int64, begin, end time.Time) {
	t.Helper()
	var want []bucket.KeyUsage
	if used > 0 {
		want = append(want, bucket.KeyUsage{Key: "key", Used: used, Quota: 100, Begin: begin.UnixNano(), End: end.UnixNano()})
	}
	if got := report(t, s, q); !slices.Equal(got, want) {
		t.Errorf("%+v: got %v, expected %v", q, got, want)
	}
}

func TestPreviousPeriodIsKept(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	keep := bucket.Billing{Keep: 7 * day}
	current, previous := bucket.UsageQuery{Name: "api"}, bucket.UsageQuery{Name: "api", Previous: true, Keep: keep.Keep}
	jan, feb, mar := date(1, 1), date(2, 1), date(3, 1)
	overage := monthly(t, keep, 1, 130)
	overage.Charge = true
	clock.set(jan)
	mustTake(t, s, overage)
	idle := overage
	idle.Name = "idle"
	mustTake(t, s, idle)
	expectRow(t, s, current, 130, jan, feb)
	expectRow(t, s, previous, 0, jan, feb)

	clock.set(feb)
	expectRow(t, s, current, 0, feb, mar)
	expectRow(t, s, previous, 130, jan, feb)
	for _, step := range []struct{ cost, used int64 }{{5, 5}, {-5, 0}, {7, 7}, {bucket.Reset, 0}} {
		mustTake(t, s, monthly(t, keep, 1, step.cost))
		expectRow(t, s, current, step.used, feb, mar)
		expectRow(t, s, previous, 130, jan, feb)
	}
	clock.set(date(2, 8).Add(-time.Millisecond))
	expectRow(t, s, previous, 130, jan, feb)
	expectRow(t, s, bucket.UsageQuery{Name: "api", Previous: true, Keep: day}, 0, jan, feb)
	clock.set(date(2, 8))
	expectRow(t, s, previous, 0, jan, feb)
	if clock.client.Exists(t.Context(), storeKey(&idle)).Val() != 0 {
		t.Error("the key outlives keep_usage")
	}
	clock.set(date(3, 8))
	if clock.client.Exists(t.Context(), storeKey(&overage)).Val() != 0 {
		t.Error("the key outlives keep_usage after the period of its reset")
	}
}

// The version stays 0, as when nodes are restarted with another limits file.
func TestProlongKeepsIdleKeys(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	prolong := func(billing bucket.Billing, want int) {
		t.Helper()
		got, err := s.Prolong(t.Context(), "api", billing, func(take *bucket.Take) {
			current := monthly(t, billing, 0, 0)
			take.Limit, take.Planned = current.Limit, current.Planned
		})
		if got != want || err != nil {
			t.Fatalf("%+v: prolonged %d buckets, expected %d; error %v", billing, got, want, err)
		}
	}
	clock.set(date(1, 5))
	mustTake(t, s, monthly(t, bucket.Billing{}, 0, 30))
	prolong(bucket.Billing{Keep: day}, 1)
	prolong(bucket.Billing{Keep: day}, 0)
	expectRow(t, s, bucket.UsageQuery{Name: "api"}, 30, date(1, 1), date(2, 1))

	clock.set(date(2, 1))
	prolong(bucket.Billing{Keep: 7 * day}, 1)
	clock.set(date(2, 7))
	expectRow(t, s, bucket.UsageQuery{Name: "api", Previous: true, Keep: 7 * day}, 30, date(1, 1), date(2, 1))

	anchored := bucket.Billing{AnchorDay: 17, Keep: 7 * day}
	prolong(anchored, 1)
	clock.set(date(2, 16))
	if d := mustTake(t, s, monthly(t, anchored, 0, 1)); d.Remaining != 147 || d.ResetAfter != date(3, 17).Sub(clock.now) {
		t.Errorf("got %+v, expected a period until 17 March, with a quota of 148 for its 45 days", d)
	}
}

// A bucket that is kept from period to period must not keep its limit for ever if versions start again.
func TestKeptBucketFollowsALowerVersionInTheNextPeriod(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	keep := bucket.Billing{Keep: 7 * day}
	clock.set(date(1, 5))
	mustTake(t, s, monthly(t, keep, 5, 30))
	lower := monthly(t, keep, 0, 1)
	lower.Limit, _ = bucket.LimitOf(lower.Limit.Kind(), 0, 0, 40)
	lower.Limit, _ = lower.Limit.WithBilling(keep)
	before := mustTake(t, s, lower)
	clock.set(date(2, 2))
	if after := mustTake(t, s, lower); before.Remaining != 69 || after.Remaining != 39 {
		t.Errorf("got %+v in January and %+v in February", before, after)
	}
}

func TestPlainLimitsGetNoBillingFields(t *testing.T) {
	rs := redistest.Start(t)
	s := newStore(t, rs.URL())
	for _, c := range []struct {
		limit  bucket.Limit
		args   int
		fields []string
	}{
		{limit(t, 1, time.Hour, 5), 8, []string{"at", "burst", "d", "level", "n", "version"}},
		{century(t), 12, []string{"at", "burst", "end", "level", "of", "span", "version"}},
	} {
		take := bucket.Take{Name: "api", Key: "key", Limit: c.limit, Cost: 1}
		mustTake(t, s, take)
		mustTake(t, s, take)
		fields := slices.Sorted(slices.Values(rs.Client().HKeys(t.Context(), storeKey(&take)).Val()))
		if args, _ := s.scriptArgs(&take, time.Now()); len(args) != c.args || !slices.Equal(fields, c.fields) {
			t.Errorf("%q: %d arguments and the fields %q", c.limit.Kind(), len(args), fields)
		}
	}
}

//go:embed testdata/take-e8f5857.lua
var releasedSource string

// takeAsReleased sends a take to the script of release v0.2.0, and returns how many tokens remain.
func takeAsReleased(t *testing.T, clock *testClock, take bucket.Take) int64 {
	t.Helper()
	args, err := clock.store.scriptArgs(&take, clock.now)
	if err != nil {
		t.Fatal(err)
	}
	args = slices.Delete(args, 7, 8) // it has no uptime
	d, err := decision(redis.NewScript(onTestClock+releasedSource).Run(t.Context(), clock.client, []string{storeKey(&take)}, args...))
	if err != nil {
		t.Fatal(err)
	}
	return d.Remaining
}

// An upgrade, a rollback and another upgrade: each script goes on from what the other has written.
func TestSharesBucketsWithTheReleasedScript(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	plain, billed := bucket.Billing{}, bucket.Billing{AnchorDay: 17, Keep: 30 * day}
	free, pro := limit(t, 1, time.Hour, 5), limit(t, 1, time.Hour, 100)
	rate := func(l bucket.Limit, planned bool, version uint64, cost int64) bucket.Take {
		return bucket.Take{Name: "api", Key: "key", Limit: l, Planned: planned, Version: version, Cost: cost}
	}
	const released, current = true, false
	for i, step := range []struct {
		at       time.Time
		released bool
		take     bucket.Take
		left     int64
	}{
		{date(1, 2), released, rate(free, false, 1, 2), 3},
		{date(1, 2), current, rate(pro, true, 2, 48), 50},
		{date(1, 2), current, rate(free, true, 2, 1), 0},
		{date(1, 2).Add(2 * time.Hour), released, rate(free, false, 3, 0), 2},
		{date(1, 2).Add(2 * time.Hour), current, rate(pro, true, 4, 1), 51},

		{date(1, 3), released, monthly(t, plain, 1, 10), 90},
		{date(1, 3), current, monthly(t, billed, 2, 10), 80},
		{date(1, 20), released, monthly(t, plain, 1, 10), 70},
		{date(1, 20), current, monthly(t, billed, 2, 10), 60},
		{date(2, 2), current, monthly(t, billed, 2, 5), 143},  // until 17 March: 148 for 45 days
		{date(2, 3), released, monthly(t, plain, 3, 5), 90},   // until 1 March, and the field period is stale
		{date(2, 20), current, monthly(t, billed, 4, 10), 80}, // the calendar month goes on
	} {
		clock.set(step.at)
		var left int64
		if step.released {
			left = takeAsReleased(t, clock, step.take)
		} else {
			left = mustTake(t, s, step.take).Remaining
		}
		if left != step.left {
			t.Fatalf("step %d: %d tokens remain, expected %d", i, left, step.left)
		}
	}
	expectRow(t, s, bucket.UsageQuery{Name: "api"}, 20, date(2, 1), date(3, 1))
	expectRow(t, s, bucket.UsageQuery{Name: "api", Previous: true, Keep: billed.Keep}, 40, date(1, 1), date(2, 1))
}

// An older release neither writes nor removes the field span, so it must not count after that release has edited the period.
func TestPeriodThatTheReleasedScriptHasEdited(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	daily := monthly(t, bucket.Billing{}, 1, 10)
	daily.Limit, _ = bucket.LimitOf("quota day UTC", 0, 0, 100)
	clock.set(date(1, 3))
	mustTake(t, s, daily)
	takeAsReleased(t, clock, monthly(t, bucket.Billing{}, 2, 10))
	clock.set(date(1, 20))
	expectRow(t, s, bucket.UsageQuery{Name: "api"}, 20, time.Unix(0, 0), date(2, 1))
	mustTake(t, s, monthly(t, bucket.Billing{AnchorDay: 17}, 3, 10))
	expectRow(t, s, bucket.UsageQuery{Name: "api"}, 30, date(1, 1), date(2, 1))
}

// Release v0.2.0 does not record the time of a take, so a bucket that was reset keeps the time that says "no take".
func TestUsageOfAnOlderNodeAfterAReset(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	clock.set(date(1, 10))
	take := monthly(t, bucket.Billing{}, 1, bucket.Reset)
	mustTake(t, s, take)
	if err := clock.client.HIncrBy(t.Context(), storeKey(&take), "level", -30).Err(); err != nil {
		t.Fatal(err)
	}
	take.Cost, take.Replace = 1, true
	if d := mustTake(t, s, take); d.Remaining != 69 {
		t.Errorf("%+v, expected 69 tokens", d)
	}
}

func TestOwedUsageCountsInItsOwnPeriod(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	keep := bucket.Billing{Keep: 7 * day}
	clock.set(date(2, 1).Add(time.Hour))
	for _, step := range []struct{ cost, used int64 }{{10, 10}, {5, 15}, {-3, 12}} {
		owed := monthly(t, keep, 1, step.cost)
		owed.Charge, owed.Age = true, 2*time.Hour
		mustTake(t, s, owed)
		expectRow(t, s, bucket.UsageQuery{Name: "api"}, 0, date(2, 1), date(3, 1))
		expectRow(t, s, bucket.UsageQuery{Name: "api", Previous: true, Keep: keep.Keep}, step.used, date(1, 1), date(2, 1))
	}
}

// The bucket was written with time zone data whose month ended an hour earlier.
func TestPeriodSurvivesNewTimeZoneData(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	take, end := monthly(t, bucket.Billing{Keep: 7 * day}, 1, 100), date(2, 1)
	clock.set(date(1, 1))
	mustTake(t, s, take)
	for field, value := range clock.client.HGetAll(t.Context(), storeKey(&take)).Val() {
		clock.client.HSet(t.Context(), storeKey(&take), field, strings.ReplaceAll(value, fmt.Sprint(micros(end)), fmt.Sprint(micros(end.Add(-time.Hour)))))
	}
	clock.set(end.Add(-time.Minute))
	if d := mustTake(t, s, take); d.Allowed {
		t.Errorf("a second quota in the last minute: %+v", d)
	}
	clock.set(end)
	expectRow(t, s, bucket.UsageQuery{Name: "api", Previous: true, Keep: 7 * day}, 100, date(1, 1), end)
}
