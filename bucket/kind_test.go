package bucket

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/test/support/property"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// labelOf names the period in which a time lies, in plain words of the calendar. Later periods have higher names.
func labelOf(unit string, t time.Time) string {
	switch unit {
	case "week":
		year, week := t.ISOWeek()
		return fmt.Sprintf("%04d-%02d", year, week)
	case "month":
		return t.Format("2006-01")
	case "year":
		return t.Format("2006")
	}
	return t.Format(time.DateOnly)
}

// A quota decides as a model that counts by the names of days, weeks, months and years, over many years. Its
// clock is set back again and again, by up to a day: a period that is over does not come again.
func TestQuotasAreExact(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		unit := rapid.SampledFrom([]string{"day", "week", "month", "year"}).Draw(t, "unit")
		zone := rapid.SampledFrom([]string{"UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Australia/Lord_Howe", "Pacific/Apia"}).Draw(t, "zone")
		p, err := Calendar(unit, zone)
		if err != nil {
			t.Fatal(err)
		}
		burst := rapid.Int64Range(1, 20).Draw(t, "burst")
		l, err := NewQuota(burst, p)
		if err != nil {
			t.Fatal(err)
		}
		loc, _ := time.LoadLocation(zone)
		clock := time.Date(rapid.IntRange(2000, 2050).Draw(t, "year"), 2, 27, 12, 0, 0, 0, time.UTC)
		s := New(Config{Clock: NewClock(func() time.Time { return clock })})
		latest, left := "", burst
		for step := range rapid.IntRange(1, 100).Draw(t, "steps") {
			back := time.Duration(rapid.Int64Range(0, int64(24*time.Hour)).Draw(t, "back")) * time.Duration(rapid.IntRange(0, 1).Draw(t, "is set back"))
			clock = clock.Add(time.Duration(rapid.Int64Range(0, int64(calendar.Period(p).Length())/4).Draw(t, "after")) - back)
			if now := labelOf(unit, clock.In(loc)); now > latest {
				latest, left = now, burst
			}
			take := &Take{Name: "api", Key: "k", Limit: l, Cost: rapid.Int64Range(-3, 7).Draw(t, "cost"), Charge: rapid.IntRange(0, 5).Draw(t, "charge") == 0}
			allowed := take.Charge || take.Cost <= max(left, 0)
			if allowed {
				left = min(left-take.Cost, burst)
			}
			if take.Charge {
				allowed = left >= 0
			}
			if got := s.Take(take); got.Allowed != allowed || got.Remaining != max(left, 0) || got.ResetAfter <= 0 {
				t.Fatalf("step %d: %+v at %v decided %+v, want allowed %v with %d left", step, take, clock.In(loc), got.Decision, allowed, left)
			}
			if rapid.IntRange(0, 5).Draw(t, "sweep") == 0 {
				s.Sweep(1)
			}
			clock = clock.Add(back)
		}
	})
}

// A concurrent limit decides as a model that has a list of checks and their ends.
func TestPlacesAreExact(t *testing.T) {
	for seed := range testseed.Count(t, 300) {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 4))
			burst, hold := 1+r.Int64N(5), time.Duration(1e6+r.Int64N(4e16))
			l, err := NewConcurrent(burst, hold)
			if err != nil {
				t.Fatal(err)
			}
			s := New(Config{})
			ends := map[LeaseID]time.Time{}
			for step := range 100 {
				time.Sleep(time.Duration(r.Int64N(int64(hold) / 3))) // passes in the fake time of synctest
				maps.DeleteFunc(ends, func(_ LeaseID, end time.Time) bool { return !end.After(time.Now()) })
				take := &Take{Name: "api", Key: "k", Limit: l, Cost: r.Int64N(3) - 1, Lease: LeaseID{1 + byte(r.IntN(9))}}
				_, there := ends[take.Lease]
				allowed := there || take.Cost == 1 && int64(len(ends)) < burst
				switch {
				case take.Cost < 0:
					delete(ends, take.Lease)
				case allowed:
					ends[take.Lease] = time.Now().Add(hold)
				}
				reset := time.Duration(0)
				if len(ends) > 0 {
					reset = time.Until(slices.MaxFunc(slices.Collect(maps.Values(ends)), time.Time.Compare))
				}
				got := s.Take(take)
				if got.Allowed != allowed || got.Remaining != burst-int64(len(ends)) || got.ResetAfter != reset {
					t.Fatalf("seed %d, step %d: %+v decided %+v, want allowed %v with %d taken and free in %v",
						seed, step, take, got.Decision, allowed, len(ends), reset)
				}
				if r.IntN(5) == 0 {
					s.Sweep(1)
				}
			}
		})
	}
}

// Two sides of a split had some leases in common. After the merge those count that neither has given back,
// and all new ones. This is the merge of the released Go API, which nodes do not use.
func TestReleasedMergeOfLeases(t *testing.T) {
	l, err := NewConcurrent(9, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	take := func(s *Store, cost int64, ids string) {
		for i := range ids {
			s.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: cost, Lease: LeaseID{ids[i]}})
		}
	}
	for _, c := range []struct {
		name                              string
		common, back, more, theirs, other string // leases at the fork, given back and new here, and there
		want                              string
	}{
		{"each side takes places", "ab", "", "c", "", "d", "abcd"},
		{"each side gives places back", "abc", "a", "", "b", "", "c"},
		{"a side gives everything back", "ab", "", "c", "ab", "", "c"},
		{"both sides do", "ab", "ab", "", "ab", "", ""},
	} {
		for _, forked := range []string{"here", "there"} {
			t.Run(c.name+", forked "+forked, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					here, there := New(Config{}), New(Config{})
					take(here, 1, c.common)
					there.Release(0)
					states, _ := here.Export(0, -1, 9, nil)
					there.Install(0, states)
					there.Hold(0)
					base := there.Snapshot(0)
					take(here, -1, c.back)
					take(here, 1, c.more)
					take(there, -1, c.theirs)
					take(there, 1, c.other)
					from, to, age := there, here, 1
					if forked == "here" { // the side that merges has the base
						from, to, age = here, there, -1
					}
					from.Sweep(1)
					states, _ = from.Export(0, -1, 9, nil)
					if age > 0 {
						from.Shared(states, base)
						states, base = from.Returned(0, base, states), nil
					}
					to.Merge(0, states, base, age)
					if forked == "here" && len(states) == 0 {
						return // the other side knows nothing of the places that it had given back
					}
					got := ""
					for id := byte('a'); id <= 'd'; id++ {
						if to.Take(&Take{Name: "api", Key: "k", Limit: l, Lease: LeaseID{id}}).Allowed {
							got += string(id)
						}
					}
					if got != c.want {
						t.Errorf("%q are taken, want %q", got, c.want)
					}
				})
			})
		}
	}
}

// What was spent of a quota on two sides of a split adds up, unless it belongs to a period that is over.
func TestMergeOfQuotas(t *testing.T) {
	clock := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	p, _ := Calendar("day", "")
	l, err := NewQuota(10, p)
	if err != nil {
		t.Fatal(err)
	}
	for _, later := range []time.Duration{0, 24 * time.Hour} {
		now := clock
		here := New(Config{Clock: NewClock(func() time.Time { return now })})
		there := New(Config{Clock: NewClock(func() time.Time { return clock })})
		there.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: 4})
		now = now.Add(later)
		here.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: 3})
		states, _ := there.Export(0, -1, 9, nil)
		here.Merge(0, states, nil, 1)
		want := int64(3)
		if later > 0 {
			want = 7
		}
		if got := here.Take(&Take{Name: "api", Key: "k", Limit: l}); got.Remaining != want {
			t.Errorf("%v later, %d are left, want %d", later, got.Remaining, want)
		}
	}
}

// A node whose clock was years ahead has opened periods there. Once its clock is right, what was used counts
// in the present period, and that ends as always.
func TestClockThatWasYearsAhead(t *testing.T) {
	right := time.Date(2026, 5, 5, 12, 0, 0, 0, time.UTC)
	clock := right.AddDate(10, 0, 0)
	p, _ := Calendar("day", "")
	l, err := NewQuota(10, p)
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Clock: NewClock(func() time.Time { return clock })})
	take := func(want int64) {
		t.Helper()
		if got := s.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: 1}); got.Remaining != want {
			t.Errorf("%d are left at %v, want %d", got.Remaining, clock, want)
		}
	}
	take(9)
	clock = right
	take(8)
	clock = right.Add(12 * time.Hour)
	take(9)
	s.Clock().Correct(24 * time.Hour) // other nodes say that it is still yesterday
	take(8)
}

// Checks of one bucket bring different quotas along, by turns. What was used counts for each of them, and none of
// it is forgotten.
func TestQuotasThatReplaceEachOther(t *testing.T) {
	every, err := Every(24 * time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	clock := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	s := New(Config{Clock: NewClock(func() time.Time { return clock })})
	take := func(burst, cost int64) Outcome {
		l, err := NewQuota(burst, every)
		if err != nil {
			t.Fatal(err)
		}
		return s.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: cost, Replace: true})
	}
	for day := range 2 {
		used := int64(0)
		for i := range 200 {
			burst := []int64{30, 10, 20}[i%3]
			got, want := take(burst, 1), used < burst
			if want {
				used++
			}
			if got.Allowed != want || got.Burst != burst || got.Remaining != max(burst-used, 0) {
				t.Fatalf("day %d, check %d of a quota of %d, with %d used: %+v", day, i, burst, used, got)
			}
		}
		if take(10, -25); take(10, 0).Remaining != 5 || take(30, 0).Remaining != 25 {
			t.Errorf("after 25 of 30 were given back: %+v and %+v", take(10, 0), take(30, 0))
		}
		clock = clock.Add(24 * time.Hour)
	}
}
