package gaps

import (
	"testing"
	"time"
)

func TestLeap(t *testing.T) {
	type step struct {
		by                       time.Duration
		restart, overruled, want bool
	}
	for name, steps := range map[string][]step{
		"within the skew":           {{by: -20 * time.Second}, {by: 20 * time.Second, overruled: true}},
		"a suspension":              {{by: time.Hour}},
		"a long downtime":           {{by: 1000 * time.Hour, restart: true}},
		"overruled":                 {{by: time.Hour, overruled: true, want: true}},
		"back and forth":            {{by: -time.Hour, want: true}, {}, {by: time.Hour, want: true}, {by: time.Hour}},
		"the same between restarts": {{by: -time.Hour, restart: true, want: true}, {restart: true}, {by: time.Hour, restart: true, want: true}},
		"time catches up":           {{by: -40 * time.Second, want: true}, {by: 20 * time.Second}, {by: 20 * time.Second}},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC).UnixNano()
			latest := now
			start := func(boot uint64) *Register {
				return New("a", boot, func() int64 { return now }, func() time.Duration { return 0 })
			}
			r := start(1)
			r.Leap(false)
			for i, s := range steps {
				r.Update(Status{})
				note, _ := r.Save(0)
				latest = max(latest, now)
				now += int64(s.by)
				if s.restart {
					r = start(uint64(i + 2))
					r.CountedAt(latest)
					r.Restore(Disk{Notes: [][]byte{note}})
				}
				if _, _, got := r.Leap(s.overruled); got != s.want {
					t.Errorf("step %d is a leap: %v, want %v", i, got, s.want)
				}
			}
		})
	}
}
