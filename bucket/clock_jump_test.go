package bucket

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// jumping returns an owner that goes on from some copies, and a function that sets its time of day forward.
func jumping(l Limit, copies ...[]State) (o owner, jump func(time.Duration)) {
	var ahead time.Duration
	o = owner{New(Config{Clock: NewClock(func() time.Time { return time.Now().Add(ahead) })}), l}
	for _, states := range copies {
		o.Join(0, states)
	}
	time.Sleep(20 * time.Millisecond)
	o.Claim(0)
	return o, func(d time.Duration) { ahead += d }
}

// One side of a network partition acquires a lease, and the other one releases it. Found by nemesis seed 11.
func TestReleaseOutlastsAClockJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := NewConcurrent(1, 1000*time.Hour)
		acquirer := claim(l)
		releaser, jump := jumping(l)
		acquirer.take(1, 1)
		releaser.take(-1, 1)
		jump(2 * algo.StrayLife)
		time.Sleep(time.Second)
		if used := claim(l, acquirer.copy(), releaser.copy()).used(); used != 0 {
			t.Errorf("%d slots are in use, want 0", used)
		}
	})
}

func TestResetOutlastsAClockJump(t *testing.T) {
	forKinds(t, func(t *testing.T, l Limit) {
		first := claim(l)
		first.spend(1)
		old := first.copy()
		o, jump := jumping(l, old)
		o.take(Reset, 0)
		jump(20 * time.Hour)
		time.Sleep(time.Second)
		o.Sweep(1)
		if o.Join(0, old); o.used() != 0 {
			t.Errorf("%d are in use, want 0", o.used())
		}
	})
}

func TestTombstonesExpireAfterAClockJump(t *testing.T) {
	for _, by := range []time.Duration{algo.StrayLife, 50 * 365 * 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			l, _ := NewConcurrent(1, 1000*time.Hour)
			o, jump := jumping(l)
			jump(by)
			o.take(-1, 1)
			kept := len(o.copy())
			time.Sleep(min(by, calendar.MaxLag)/2 + algo.StrayLife)
			if left := len(o.copy()); kept != 1 || left != 0 {
				t.Errorf("after a jump by %v: %d tombstones, and then %d, want 1 and 0", by, kept, left)
			}
		})
	}
}

// The period has just ended for the owner, which exports its bucket without usage. The clock of the next owner is a little behind.
func TestHandoverDoesNotReopenAPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := LimitOf("quota month UTC", 0, time.Hour, 1000)
		_, end := l.Period(time.Now())
		time.Sleep(time.Until(end) - time.Second)
		first := claim(l)
		first.take(1000, 0)
		time.Sleep(time.Second)
		states, _ := first.Export(0, -1, math.MaxInt, nil)

		next := owner{New(Config{Clock: NewClock(func() time.Time { return time.Now().Add(-300 * time.Millisecond) })}), l}
		next.Clock().Heard(first.Clock().Latest())
		next.Join(0, states)
		next.Claim(0)
		next.take(1, 0)
		time.Sleep(time.Second)
		if used := next.used(); used != 1 {
			t.Errorf("the new period has a usage of %d, want 1: the take went to the period that was over", used)
		}
	})
}
