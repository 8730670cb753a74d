package bucket_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A ratePlan has tokens each second, and a burst.
type ratePlan struct{ rate, burst int64 }

// anyRatePlans returns some plans, and the least and the most that they have of each number.
func anyRatePlans(r *rand.Rand) (plans []ratePlan, least, most ratePlan) {
	for i := range 2 + r.IntN(3) {
		p := ratePlan{[]int64{1, 3, 10, 70}[r.IntN(4)], []int64{3, 10, 40, 200}[r.IntN(4)]}
		if plans = append(plans, p); i == 0 {
			least = p
		}
		least, most = ratePlan{min(least.rate, p.rate), min(least.burst, p.burst)}, ratePlan{max(most.rate, p.rate), max(most.burst, p.burst)}
	}
	return plans, least, most
}

func (p ratePlan) take(o *movingOwner, cost, since int64) bucket.Outcome {
	l, err := bucket.NewLimit(p.rate, time.Second, p.burst)
	o.must(err)
	return o.Take(&bucket.Take{Name: "api", Key: "k", Limit: l, Cost: cost, Own: true, Planned: true, Since: since})
}

// A meter is a token bucket that follows what another one has allowed.
type meter struct {
	ratePlan
	used float64
	at   time.Time
}

// add enters tokens, and returns how many are left.
func (m *meter) add(tokens int64) float64 {
	m.used, m.at = max(m.used-time.Since(m.at).Seconds()*float64(m.rate), 0)+float64(tokens), time.Now()
	return float64(m.burst) - m.used
}

// playPlans calls step with a random plan, while time passes and the bucket moves.
func playPlans(o *movingOwner, plans []ratePlan, logf func(string, ...any), step func(take func(cost int64) bucket.Outcome)) {
	r, plan := o.rand, plans[0]
	since := time.Now().UnixNano() * r.Int64N(2) // of the limit's last edit, if that is known
	for range 300 {
		switch n := r.IntN(20); {
		case n < 5:
			time.Sleep(time.Duration(r.Int64N(int64([]time.Duration{1, 50, 50, 500, 4000}[n] * time.Millisecond))))
		case n < 6:
			logf("%s", o.disturb())
		case n < 11:
			plan = plans[r.IntN(len(plans))]
		default:
			step(func(cost int64) bucket.Outcome {
				got := plan.take(o, cost, since)
				logf("%d of %+v: %+v", cost, plan, got.Decision)
				return got
			})
		}
	}
}

// A client that changes its plan at will, and takes all that it can, gets no more than the highest rate and burst allow.
func TestAlternatingPlansAllowNoMoreThanTheLargest(t *testing.T) {
	forSeeds(t, 48, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o := newMovingOwner(t, seed)
		plans, _, most := anyRatePlans(o.rand)
		m := meter{ratePlan: most}
		playPlans(o, plans, logf, func(take func(int64) bucket.Outcome) {
			left := take(0).Remaining
			cost := []int64{left, left, left + 1, 1}[o.rand.IntN(4)]
			if allowed := take(cost).Allowed; allowed != (cost <= left) {
				t.Fatalf("a peek has found %d tokens, and a take of %d is allowed: %t", left, cost, allowed)
			} else if allowed && m.add(cost) < -1e-6 {
				t.Fatalf("%+v have allowed %.2f tokens too many", plans, -m.add(0))
			}
		})
	})
}

// A client that keeps within the lowest rate and burst is never denied under any plan.
func TestAlternatingPlansAllowWhatTheSmallestAllows(t *testing.T) {
	forSeeds(t, 48, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o := newMovingOwner(t, seed)
		o.forgets = true // a copy from before a change of plan can count its usage again, until that has refilled
		plans, least, _ := anyRatePlans(o.rand)
		m := meter{ratePlan: least}
		playPlans(o, plans, logf, func(take func(int64) bucket.Outcome) {
			cost := int64(m.add(0) - 1e-3) // each change of plan rounds the usage up
			if m.add(cost); !take(cost).Allowed {
				t.Fatalf("%+v have denied %d tokens", plans, cost)
			}
		})
	})
}
