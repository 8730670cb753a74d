package bucket_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/alloc"
)

func windowOf(t *testing.T, hits int64, length time.Duration) bucket.Limit {
	l, err := bucket.NewWindow(hits, length)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// A hitLog is the model of a window: the times of all hits.
type hitLog struct {
	most   int64
	length time.Duration
	hits   []time.Time
}

// within returns the hits that count at a time.
func (m *hitLog) within(now time.Time) []time.Time {
	return slices.DeleteFunc(slices.Clone(m.hits), func(at time.Time) bool { return now.Sub(at) >= m.length })
}

// retry tries the expiry of each hit, and returns the time until the first that makes room for a cost.
func (m *hitLog) retry(cost int64) time.Duration {
	for _, at := range m.within(time.Now()) {
		if end := at.Add(m.length); int64(len(m.within(end)))+cost <= m.most {
			return time.Until(end)
		}
	}
	return bucket.Never
}

func (m *hitLog) decide(t *bucket.Take) bucket.Decision {
	used, d := int64(len(m.within(time.Now()))), bucket.Decision{Allowed: true, Burst: m.most}
	add := func(count int64) { m.hits = append(m.hits, slices.Repeat([]time.Time{time.Now()}, int(count))...) }
	switch cost := t.Cost + t.DryCost; {
	case cost < 0:
		m.hits = m.hits[:int64(len(m.hits))-min(-cost, used)]
	case t.Charge:
		if add(max(min(cost, 2*m.most-used), 0)); used+cost > m.most {
			d.Allowed, d.RetryAfter = false, m.retry(1)
		}
	case cost > 0 && used+cost > m.most:
		d.Allowed, d.RetryAfter = false, m.retry(cost)
	default:
		add(t.Cost)
	}
	left := m.within(time.Now())
	if d.Remaining = max(m.most-int64(len(left)), 0); len(left) > 0 {
		d.ResetAfter = time.Until(left[len(left)-1].Add(m.length))
	}
	return d
}

// No interval of a window's length holds more allowed hits than its number, and no check is denied that would keep to that.
// Meanwhile the bucket moves between stores in every way.
func TestNoIntervalExceedsItsWindow(t *testing.T) {
	alloc.SkipUnderRace(t)
	forSeeds(t, 100, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o := newMovingOwner(t, seed)
		m := hitLog{most: 1 + o.rand.Int64N(20), length: time.Duration(1+o.rand.IntN(900)) * time.Second}
		l := windowOf(t, m.most, m.length)
		var allowed []time.Time
		for range 150 {
			take := &bucket.Take{Name: "login", Key: "k", Limit: l, Cost: 1 + o.rand.Int64N(2)*o.rand.Int64N(m.most+1)}
			want, got := m.decide(take), o.Take(take).Decision
			if logf("cost %d: %+v", take.Cost, got); got != want {
				t.Fatalf("want %+v", want)
			}
			if got.Allowed {
				allowed = append(allowed, slices.Repeat([]time.Time{time.Now()}, int(take.Cost))...)
			}
			switch o.rand.IntN(4) {
			case 0:
				logf("%s", o.disturb())
			case 1: // to the very edge
				time.Sleep(got.RetryAfter - time.Duration(o.rand.IntN(2)))
			case 2:
				time.Sleep(time.Duration(o.rand.Int64N(int64(m.length) / 3)))
			}
		}
		for i := int(m.most); i < len(allowed); i++ {
			if apart := allowed[i].Sub(allowed[i-int(m.most)]); apart < m.length {
				t.Fatalf("%d hits within %v, under a window of %d in %v", m.most+1, apart, m.most, m.length)
			}
		}
	})
}

func TestWindowOperationsAtRandom(t *testing.T) {
	alloc.SkipUnderRace(t)
	forSeeds(t, 100, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o := newMovingOwner(t, seed)
		m := hitLog{length: time.Minute}
		for range 150 {
			m.most = []int64{3, 12}[o.rand.IntN(2)] // two plans
			take := &bucket.Take{Name: "login", Key: "k", Limit: windowOf(t, m.most, m.length), Planned: true, Cost: o.rand.Int64N(14)}
			switch o.rand.IntN(12) {
			case 0, 1:
				take.Cost, take.DryCost = 0, take.Cost
			case 2:
				take.Charge = true
			case 3, 4:
				take.Cost = -take.Cost
			case 5:
				take.Cost = bucket.Reset
			default:
				take.Cost = 1
			}
			want, got := m.decide(take), o.Take(take).Decision
			if logf("%v %d%+d of %d: %+v", take.Op(), take.Cost, take.DryCost, m.most, got); got != want {
				t.Fatalf("want %+v", want)
			}
			if time.Sleep(time.Duration(o.rand.Int64N(int64(5 * time.Second)))); o.rand.IntN(3) == 0 {
				logf("%s", o.disturb())
			}
		}
	})
}

func TestEditsOfAWindowKeepItsHits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newMovingOwner(t, 1)
		short, long := windowOf(t, 2, time.Minute), windowOf(t, 2, time.Hour)
		o.Take(&bucket.Take{Name: "login", Key: "k", Limit: short, Cost: 2})
		before := exportAll(o.Store)
		o.FollowEdits(func(t *bucket.Take) { t.Limit, t.Version = long, 1 })
		time.Sleep(50 * time.Second)
		o.Sweep(1) // the key is idle, and its hits would expire under the old length
		time.Sleep(10*time.Minute - 50*time.Second)
		o.Sweep(1)
		if got := o.Take(&bucket.Take{Name: "login", Key: "k", Limit: long, Version: 1, Cost: 1}); got.RetryAfter != 50*time.Minute {
			t.Errorf("ten minutes after two hits, under a longer window: %+v", got)
		}
		if got := o.Take(&bucket.Take{Name: "login", Key: "k", Limit: short, Version: 2, Cost: 1}); !got.Allowed || got.Remaining != 1 {
			t.Errorf("under the short window again: %+v", got)
		}

		other := newMovingOwner(t, 1)
		other.Take(&bucket.Take{Name: "login", Key: "k", Limit: long, Version: 1, Cost: 1})
		other.Join(0, before)
		time.Sleep(10 * time.Minute)
		if got := other.Take(&bucket.Take{Name: "login", Key: "k", Limit: long, Version: 1}); got.Remaining != 0 {
			t.Errorf("after a merge with a copy that has missed the edit: %+v", got)
		}
	})
}

// A refund that was owed must not remove a later hit, which would then expire early.
func TestOwedRefundRemovesAnEarlierHit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, take := newMovingOwner(t, 1), bucket.Take{Name: "login", Key: "k", Limit: windowOf(t, 2, time.Hour), Cost: 1}
		o.Take(&take)
		time.Sleep(time.Minute)
		o.Take(&take)
		take.Cost, take.Age = -1, 30*time.Second
		if got := o.Take(&take); got.Remaining != 1 || got.ResetAfter != time.Hour {
			t.Errorf("%+v, want the later hit to be left", got)
		}
	})
}

func TestOwedHitsAreDated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newMovingOwner(t, 1)
		for _, c := range []struct {
			cost, remaining int64
			age, reset      time.Duration
		}{
			{3, 5, time.Hour, 0},
			{2, 3, 20 * time.Minute, 40 * time.Minute},
			{-1, 3, 30 * time.Minute, 40 * time.Minute},
			{-2, 5, 20*time.Minute + time.Millisecond, 0}, // it has spent less time on the network than its charge
		} {
			got := o.Take(&bucket.Take{Name: "login", Key: "k", Limit: windowOf(t, 5, time.Hour), Cost: c.cost, Charge: true, Age: c.age})
			if got.Remaining != c.remaining || got.ResetAfter != c.reset {
				t.Errorf("%+v: %+v", c, got.Decision)
			}
		}
	})
}

// Otherwise a read or a sweep before the edit would change what comes after it.
func TestALongerWindowRevivesNoHits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newMovingOwner(t, 1)
		o.Take(&bucket.Take{Name: "login", Key: "k", Limit: windowOf(t, 5, time.Minute), Cost: 3})
		time.Sleep(50 * time.Second)
		o.Take(&bucket.Take{Name: "login", Key: "k", Limit: windowOf(t, 5, time.Minute), Cost: 1})
		time.Sleep(20 * time.Second)
		take := bucket.Take{Name: "login", Key: "k", Limit: windowOf(t, 5, time.Hour), Version: 1, Since: time.Now().UnixNano()}
		time.Sleep(5 * time.Minute)
		for _, take.Cost = range []int64{0, 1} {
			if got := o.Take(&take); got.Remaining != 4-take.Cost {
				t.Errorf("cost %d: %+v, want only the hit that counted at the edit", take.Cost, got.Decision)
			}
		}
	})
}
