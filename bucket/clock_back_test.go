package bucket

import (
	"testing"
	"time"
)

// hourly returns a store with a billed hourly quota that reads its time from a variable, and functions for one key.
func hourly(t *testing.T, now *time.Time) (s *Store, take func(cost int64), used func(previous bool) int64) {
	const keep = 7 * 24 * time.Hour
	hour, _ := Every(time.Hour)
	l, _ := NewQuota(1000, hour)
	l, err := l.WithBilling(Billing{Keep: keep})
	if err != nil {
		t.Fatal(err)
	}
	s = New(Config{Clock: NewClock(func() time.Time { return *now })})
	take = func(cost int64) { s.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: cost}) }
	used = func(previous bool) (sum int64) {
		for i := range s.shards {
			rows, _ := s.Usage(i, UsageQuery{Name: "api", Previous: previous, Keep: keep}, nil)
			for _, row := range rows {
				sum += row.Used
			}
		}
		return sum
	}
	return s, take, used
}

// Rows of a future period would make each report incomplete, with no gap to accept.
func TestUsageAfterTheClockWasAhead(t *testing.T) {
	right := time.Date(2026, 5, 5, 12, 10, 0, 0, time.UTC)
	now := right
	_, take, used := hourly(t, &now)
	take(5)
	now = right.Add(3 * time.Hour)
	take(70)
	now = right
	if current, previous := used(false), used(true); current != 5 || previous != 0 {
		t.Errorf("the current period has %d and the previous one %d, want 5 and 0", current, previous)
	}
}

func TestNoPeriodIsSkippedAfterTheClockWasAhead(t *testing.T) {
	right := time.Date(2026, 5, 5, 12, 10, 0, 0, time.UTC)
	now := right.Add(2 * time.Hour)
	s, take, used := hourly(t, &now)
	take(1)
	now = right
	s.Clock().Forget()
	take(1)
	now = right.Add(time.Hour)
	take(30)
	now = right.Add(2 * time.Hour)
	if got := used(true); got != 30 {
		t.Errorf("the hour before the one that the wrong clock had begun has a usage of %d, want 30", got)
	}
}
