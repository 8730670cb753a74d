package bucket_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
)

const oneDay = 24 * time.Hour

// forSeeds runs a test on the virtual clock for each seed, for a quarter of them in a short run, and for 50 times as many
// with CHAOS=full. The first failure ends the run, and shows the end of its log.
func forSeeds(t *testing.T, seeds int, test func(t *testing.T, seed uint64, logf func(string, ...any))) {
	seeds = long.Form((seeds+3)/4, seeds)
	if os.Getenv("CHAOS") == "full" {
		seeds *= 50
	}
	for seed := range testseed.Count(t, seeds) {
		synctest.Test(t, func(t *testing.T) {
			var trace []func() string
			defer func() {
				if t.Failed() {
					var text strings.Builder
					for _, line := range trace[max(len(trace)-25, 0):] {
						text.WriteString(line())
					}
					t.Logf("seed %d:\n%s", seed, &text)
				}
			}()
			test(t, seed, func(format string, args ...any) {
				now := time.Now().UTC()
				trace = append(trace, func() string { return now.Format("2006-01-02 15:04:05.000 ") + fmt.Sprintf(format, args...) + "\n" })
			})
		})
	}
}

func billedTake(t *testing.T, zone string, quota int64, b bucket.Billing, cost int64) *bucket.Take {
	l, err := bucket.LimitOf("quota month "+zone, 0, 0, quota)
	if err == nil {
		l, err = l.WithBilling(b)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &bucket.Take{Name: "api", Key: "k", Limit: l, Cost: cost, Own: true, Planned: true}
}

// The plan, the quota and the billing day of a key outlast handovers, failovers, merges and restarts.
func TestQuotaRemembersItsTier(t *testing.T) {
	forSeeds(t, 48, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		const keep = 40 * oneDay
		o := newMovingOwner(t, seed)
		for _, step := range []struct {
			after       time.Duration
			tier        bucket.Tier
			day         uint8 // that the caller names
			quota, cost int64
			reports     string // the previous period and the current one
		}{
			{16 * oneDay, bucket.Tier{Plan: "pro"}, 17, 100, 50, " 0 until 1, pro 100 until 17"},
			{0, bucket.Tier{}, 0, 10, 1, " 0 until 1, pro 100 until 17"}, // denied
			{0, bucket.Tier{Override: true}, 0, 500, 1, " 0 until 1, pro 500 until 17"},
			{0, bucket.Tier{Plan: "pro"}, 0, 20, 1, " 0 until 1, pro 500 until 17"}, // denied
			{0, bucket.Tier{Plan: "max", Unlimited: true}, 0, 9000, 1, " 0 until 1, max -1 until 17"},
			{32 * oneDay, bucket.Tier{Plan: "pro", Grant: 5}, 0, 105, 1, "max -1 until 17, pro 105 until 17"},
			{0, bucket.Tier{}, 0, 10, 1, "max -1 until 17,  10 until 17"},
		} {
			time.Sleep(step.after)
			take := billedTake(t, "UTC", step.quota, bucket.Billing{AnchorDay: max(int(step.day), 1), Keep: keep}, step.cost)
			take.Tier, take.AnchorDay = step.tier, step.day
			take.Tier.KeepsDay = step.day == 0
			o.Take(take)
			for range 3 {
				logf("%s", o.disturb())
			}
			var reports []string
			for _, previous := range []bool{true, false} {
				rows, _ := o.Usage(0, bucket.UsageQuery{Name: "api", Previous: previous, Keep: keep}, nil)
				row := append(rows, bucket.KeyUsage{})[0]
				reports = append(reports, fmt.Sprint(row.Plan, " ", row.Quota, " until ", time.Unix(0, row.End).UTC().Day()))
			}
			if got := strings.Join(reports, ", "); got != step.reports {
				t.Fatalf("%+v: the reports have %q", step, got)
			}
		}
	})
}

// reported returns the row of the only key, which is zero if the report has none.
func reported(t *testing.T, s *bucket.Store, previous bool, keep time.Duration) (row bucket.KeyUsage) {
	rows, err := s.Usage(0, bucket.UsageQuery{Name: "api", Previous: previous, Keep: keep}, nil)
	if err != nil || len(rows) > 1 {
		t.Fatalf("the report is %v, %v", rows, err)
	}
	if len(rows) == 1 {
		row = rows[0]
		row.Quota = 0 // see TestQuotaRemembersItsTier
	}
	return row
}

// A billingModel is the usage of one key, by the calendar alone.
type billingModel struct {
	zone              *time.Location
	previous, current modelPeriod // the last one with usage that has ended, and the one that runs if it has usage
}

type modelPeriod struct {
	begin, end time.Time
	used       int64
	id         bucket.PeriodID
}

func (p modelPeriod) row() bucket.KeyUsage {
	if p.used == 0 {
		return bucket.KeyUsage{}
	}
	return bucket.KeyUsage{Key: "k", Used: p.used, Begin: p.begin.UnixNano(), End: p.end.UnixNano()}
}

// onDay returns the billing day so many months after that of t.
func (m *billingModel) onDay(t time.Time, months, day int) time.Time {
	year, month, _ := t.In(m.zone).Date()
	month += time.Month(months)
	return time.Date(year, month, min(day, time.Date(year, month+1, 0, 0, 0, 0, 0, time.UTC).Day()), 0, 0, 0, 0, m.zone)
}

// earliestRefill is a month after the last one.
func (m *billingModel) earliestRefill() time.Time {
	return m.onDay(m.previous.end, 1, m.previous.end.In(m.zone).Day())
}

// end returns when the period ends for a check that names a day. A new one has a whole month of that day.
func (m *billingModel) end(day int) time.Time {
	if m.current.used > 0 {
		return m.current.end
	}
	for months := 0; ; months++ {
		if end := m.onDay(time.Now(), months, day); end.After(time.Now()) && !m.onDay(end, -1, day).Before(m.previous.end) {
			return end
		}
	}
}

func (m *billingModel) turn() {
	if m.current.used > 0 && !time.Now().Before(m.current.end) {
		m.previous, m.current = m.current, modelPeriod{}
	}
}

// check compares an operation with the model, and enters it.
func (m *billingModel) check(t *testing.T, o *movingOwner, take *bucket.Take) {
	day, quota := take.Limit.Billing().AnchorDay, take.Limit.Burst()
	end, used := m.end(day), m.current.used+take.Cost
	got := o.Take(take)
	// A period that begins with the end of the last one has a quota for all its days. check verifies that begin below.
	begin := m.onDay(end, -1, day)
	if m.current.used > 0 {
		begin = m.current.begin
	} else if got.Period == bucket.PeriodOf(m.previous.end, end) {
		begin = m.previous.end
	}
	if days := int64(end.Sub(begin).Round(oneDay) / oneDay); days > 31 {
		quota = (quota*12*days + 364) / 365
	}
	allowed := used <= quota || take.Cost <= 0
	if !allowed && !take.Charge || take.Period != 0 && take.Period != m.current.id {
		used = m.current.used
	}
	if got.Allowed != allowed || got.Used != used || got.Burst != quota || !time.Now().Add(got.ResetAfter).Equal(end) {
		t.Fatalf("%+v until %v, expected allowed %t with %d used until %v", got, time.Now().Add(got.ResetAfter).UTC(), allowed, used, end.UTC())
	}
	if end.Before(m.earliestRefill()) {
		t.Fatalf("a refill at %v follows one at %v", end.UTC(), m.previous.end.UTC())
	}
	if m.current.used == 0 && used > 0 {
		begin := time.Unix(0, reported(t, o.Store, false, 0).Begin)
		// After a pause, the period may also begin on its own day.
		follows, paused := begin.Equal(m.previous.end), !time.Now().Before(m.earliestRefill())
		if !follows && !(paused && begin.Equal(m.onDay(end, -1, day))) || begin.Before(m.previous.end) || begin.After(time.Now()) {
			t.Fatalf("the period until %v begins at %v, after one until %v", end.UTC(), begin.UTC(), m.previous.end.UTC())
		}
		m.current = modelPeriod{begin: begin, end: end, id: bucket.PeriodOf(begin, end)}
	}
	if m.current.used = used; used > 0 && got.Period != m.current.id {
		t.Fatalf("the period is %v, expected %v", got.Period, m.current.id)
	}
}

// checkReports compares the reports of both periods with the model.
func (m *billingModel) checkReports(t *testing.T, s *bucket.Store, keep time.Duration) {
	if got := reported(t, s, false, keep); got != m.current.row() {
		t.Fatalf("the current period is %+v, expected %+v", got, m.current.row())
	}
	got, expected := reported(t, s, true, keep), m.previous.row()
	switch age := time.Since(m.previous.end); {
	case age >= keep || age > 62*oneDay || m.current.begin.After(m.previous.end):
		expected = bucket.KeyUsage{}
	case m.current.used == 0 && !time.Now().Before(m.earliestRefill()) && got.Used == 0:
		return // the end of an unused period depends on the day that was named last
	}
	if got != expected {
		t.Fatalf("the previous period is %+v, expected %+v", got, expected)
	}
}

// For any plans and billing days in the checks, and any moves of the bucket, refills are a month apart or more, periods
// do not overlap, and both reports have all usage.
func TestBillingDaysAtRandom(t *testing.T) {
	forSeeds(t, 48, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o := newMovingOwner(t, seed)
		r, zone := o.rand, []string{"UTC", "Europe/Berlin", "Pacific/Auckland"}[seed%3]
		billing := bucket.Billing{AnchorDay: 1, Keep: []time.Duration{0, 7 * oneDay, 7 * oneDay, 70 * oneDay}[r.IntN(4)]}
		loc, err := time.LoadLocation(zone)
		o.must(err)
		m := billingModel{zone: loc}
		for range 150 {
			switch n := r.IntN(20); {
			case n < 4:
				time.Sleep(time.Duration(r.Int64N(int64([]time.Duration{oneDay, 10 * oneDay, 10 * oneDay, 50 * oneDay}[n]))))
			case n < 5 && m.current.used > 0:
				time.Sleep(time.Until(m.current.end) - time.Duration(r.IntN(2)))
			case n < 7:
				billing.AnchorDay = []int{1 + r.IntN(31), 28 + r.IntN(4), 1}[r.IntN(3)]
			case n < 12:
				logf("%s", o.disturb())
			default:
				take := billedTake(t, zone, []int64{10, 100, 1000}[r.IntN(3)], billing, []int64{0, 0, 1, 7, 60, -1}[r.IntN(6)])
				if take.Charge = take.Cost > 0 && r.IntN(4) == 0; take.Cost < 0 {
					if m.current.used < 2 {
						continue
					}
					take.Period = []bucket.PeriodID{0, m.current.id, m.previous.id}[r.IntN(3)]
				}
				logf("%v of %d, quota %d, %+v in %s", take.Op(), take.Cost, take.Limit.Burst(), billing, zone)
				m.check(t, o, take)
			}
			m.turn()
			m.checkReports(t, o.Store, billing.Keep)
		}
	})
}

// Owners that know nothing of each other can give a key different billing days, and can first see it after one of these. The n-th
// take costs 4^n tokens, so each digit of the merged usage says how often one take counts.
func TestDivergedBillingDaysCountOnce(t *testing.T) {
	const keep, takes = 25 * oneDay, 14
	forSeeds(t, 400, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		r := rand.New(rand.NewPCG(seed, 0))
		time.Sleep(9 * oneDay) // so that all days below are ahead, and no second period ends
		copies := [][]bucket.State{nil}
		claim := func(from ...[]bucket.State) *bucket.Store {
			s := bucket.New(bucket.Config{})
			for _, states := range from {
				s.Join(0, states)
			}
			time.Sleep(20 * time.Millisecond)
			s.Claim(0)
			return s
		}
		owners := []*bucket.Store{claim(), claim(), claim(), claim(), claim()}[:2+r.IntN(4)]
		var expected int64
		for n := range takes {
			i, old := r.IntN(min(len(owners), 1+n/2)), r.IntN(len(copies))
			switch r.IntN(8) {
			case 0, 1, 2:
				logf("owner %d joins copy %d", i, old)
				owners[i].Join(0, copies[old])
			case 3:
				logf("owner %d is replaced from copy %d", i, old)
				owners[i] = claim(copies[old])
			}
			billing := bucket.Billing{AnchorDay: []int{14, 14 + 3*int(seed%2), 14 + 2*int(seed%4/2)}[r.IntN(3)], Keep: keep}
			got := owners[i].Take(billedTake(t, "UTC", 1<<40, billing, 1<<(2*n)))
			logf("owner %d takes #%d with day %d: %s until %v, as copy %d",
				i, n, billing.AnchorDay, strconv.FormatInt(got.Used, 4), time.Now().Add(got.ResetAfter).UTC(), len(copies))
			expected, copies = expected+1<<(2*n), append(copies, exportAll(owners[i]))
			time.Sleep(time.Duration(r.Int64N(int64(36 * time.Hour))))

			var all [][]bucket.State
			for _, i := range r.Perm(2 * len(copies)) {
				all = append(all, copies[i/2])
			}
			merged := claim(all...)
			previous, current := reported(t, merged, true, keep), reported(t, merged, false, keep)
			if previous.Used+current.Used != expected {
				t.Fatalf("%s and %s (base 4), expected a sum of %s: %+v, %+v", strconv.FormatInt(previous.Used, 4),
					strconv.FormatInt(current.Used, 4), strconv.FormatInt(expected, 4), previous, current)
			}
		}
	})
}

// A store that is full of previous periods keeps them all, and refuses new keys.
func TestPreviousPeriodsAreNotEvicted(t *testing.T) {
	const maxKeys = 100
	billing := bucket.Billing{AnchorDay: 17, Keep: 7 * oneDay}
	forSeeds(t, 20, func(t *testing.T, seed uint64, _ func(string, ...any)) {
		r := rand.New(rand.NewPCG(seed, 0))
		s := bucket.New(bucket.Config{MaxKeys: maxKeys})
		s.Claim(0)
		use := func(key int, cost int64) {
			take := billedTake(t, "UTC", 100, billing, cost)
			take.Key = strconv.Itoa(key)
			s.Take(take)
		}
		for key := range maxKeys {
			use(key, 1+r.Int64N(100))
		}
		time.Sleep(17 * oneDay)
		for key := range maxKeys / 2 {
			use(key, 0) // some buckets have closed their period, and others have not
		}
		s.Sweep(1)
		added := r.IntN(2 * maxKeys)
		for key := range added {
			use(maxKeys+key, 1+r.Int64N(100))
		}
		previous, _ := s.Usage(0, bucket.UsageQuery{Name: "api", Previous: true, Keep: billing.Keep}, nil)
		current, _ := s.Usage(0, bucket.UsageQuery{Name: "api"}, nil)
		if got := s.Stats(); len(previous) != maxKeys || len(current) != 0 || got.Lossy != 0 || len(s.Omissions()) != min(added, 1) {
			t.Fatalf("%d and %d rows after %d new keys: %+v, %v", len(previous), len(current), added, got, s.Omissions())
		}
	})
}

func TestAFloodSparesPreviousPeriods(t *testing.T) {
	const maxKeys, customers = 300, 200
	billing := bucket.Billing{AnchorDay: 17, Keep: 7 * oneDay}
	forSeeds(t, 1, func(t *testing.T, _ uint64, _ func(string, ...any)) {
		s := bucket.New(bucket.Config{MaxKeys: maxKeys})
		use := func(key int, cost int64) {
			take := billedTake(t, "UTC", 100, billing, cost)
			take.Key = strconv.Itoa(key)
			s.Take(take)
		}
		for key := range customers {
			use(key, 50)
		}
		time.Sleep(17 * oneDay)
		for key := range 10 * maxKeys {
			use(customers/2+key, 1)
		}
		if previous, _ := s.Usage(0, bucket.UsageQuery{Name: "api", Previous: true, Keep: billing.Keep}, nil); len(previous) != customers {
			t.Errorf("%d of %d customers can be billed", len(previous), customers)
		}
	})
}
