package bucket_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/alloc"
)

// An estimatedCall is open from its reservation to its end. If it is cancelled or rolled back, it uses nothing.
type estimatedCall struct {
	reserved, start, end time.Time
	estimate, used       int64
}

func (c estimatedCall) isOpen(at time.Time) bool { return !at.Before(c.reserved) && !at.After(c.end) }

// A fleet has workers that each reserve an estimate, call, and return what they have not used.
type fleet struct {
	*movingOwner
	interval time.Duration // of one token
	tokens   bucket.Take
	requests *bucket.Take // a second limit with a burst of 1, or nil
	settles  bool         // otherwise each call that starts uses its whole estimate
	calls    []estimatedCall
	credited []time.Time // when refunds found no debt, so that even plain ones counted
}

// reserve returns the next call of a worker, which has no estimate if it was denied. Frugal calls use one token.
func (f *fleet) reserve(frugal bool) estimatedCall {
	takes := []bucket.Take{f.tokens}
	takes[0].Cost, takes[0].MaxWait = 1+f.rand.Int64N(f.tokens.Limit.Burst()), time.Hour
	if f.requests != nil {
		takes = append(takes, *f.requests)
	}
	out, now := f.TakeAll(takes...)[0], time.Now()
	if !out.Allowed || out.Withheld {
		return estimatedCall{end: now.Add(time.Duration(takes[0].Cost) * f.interval)}
	}
	c := estimatedCall{reserved: now, start: now.Add(out.Wait), estimate: takes[0].Cost, used: takes[0].Cost}
	c.end = c.start.Add(time.Duration(1 + f.rand.Int64N(int64(5*f.interval))))
	switch {
	case f.rand.IntN(5) == 0:
		c.used, c.end = 0, now.Add(time.Duration(f.rand.Float64()*float64(out.Wait)))
	case f.settles && frugal:
		c.used = 1
	case f.settles:
		c.used = 1 + f.rand.Int64N(c.estimate)
	}
	f.calls = append(f.calls, c)
	return c
}

// finish returns the unused tokens of a call.
func (f *fleet) finish(c estimatedCall) {
	refund := f.tokens
	refund.Cost = c.used - c.estimate
	switch {
	case refund.Cost == 0:
		return
	case f.rand.IntN(4) == 0: // a node has owed it
		refund.Charge, refund.Age = true, time.Millisecond
	case c.used > 0, c.estimate == refund.Limit.Burst(): // not even a negative charge may cancel a whole burst
		refund.Charge = true
	}
	burst := refund.Limit.Burst()
	hasQueue := f.Take(&f.tokens).ResetAfter > time.Duration(burst)*f.interval
	if burst > 1 && !hasQueue {
		f.credited = append(f.credited, time.Now())
	}
	f.Take(&refund)
}

// openEstimates sums the estimates of the calls that are waiting or running at a time.
func openEstimates(calls []estimatedCall, at time.Time) (sum int64) {
	for _, c := range calls {
		if c.reserved.Before(at) && c.isOpen(at) {
			sum += c.estimate
		}
	}
	return sum
}

// audit checks each interval between two starts.
func (f *fleet) audit() {
	started := slices.DeleteFunc(slices.Clone(f.calls), func(c estimatedCall) bool { return c.used == 0 })
	slices.SortFunc(started, func(a, b estimatedCall) int { return a.start.Compare(b.start) })
	isStrict := !f.settles || f.tokens.Limit.Burst() == 1
	mayAdd := f.calls
	if isStrict { // a call may wait for the other limit, while this one has no debt and accepts refunds
		mayAdd = slices.DeleteFunc(slices.Clone(f.calls), func(c estimatedCall) bool {
			return f.requests == nil || !slices.ContainsFunc(f.credited, c.isOpen)
		})
	}
	for i, first := range started {
		spare := f.tokens.Limit.Burst() + openEstimates(mayAdd, first.start)
		for n, c := range started[i:] {
			spare -= c.used
			length := c.start.Sub(first.start)
			if excess := -spare - int64(length/f.interval); excess > 0 {
				f.t.Fatalf("%d tokens too many in the %v from %v", excess, length, first.start)
			}
			sharesStart := n > 0 && length == 0 && c.start.After(c.reserved) && first.start.After(first.reserved)
			if isStrict && sharesStart {
				f.t.Fatalf("two callers have waited for %v", c.start)
			}
			if f.requests != nil && length < time.Duration(n)*f.interval {
				f.t.Fatalf("%d requests in %v", n+1, length)
			}
		}
	}
}

// Invariant I2, with workers that settle, cancel and roll back at random, while their buckets move between stores.
func TestEstimatesKeepToTheirBound(t *testing.T) {
	alloc.SkipUnderRace(t)
	forSeeds(t, 120, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		f := &fleet{movingOwner: newMovingOwner(t, seed), interval: time.Second}
		burst := []int64{1, 2, 8, 50}[f.rand.IntN(4)]
		maxWait := time.Duration(burst*(1+f.rand.Int64N(40))) * f.interval
		f.tokens = bucket.Take{Name: "tokens", Key: "k", Limit: pacedRate(t, f.interval, burst, maxWait)}
		f.settles = f.rand.IntN(3) > 0
		if f.rand.IntN(4) == 0 {
			f.requests = &bucket.Take{Name: "requests", Key: "k", Limit: pacedRate(t, f.interval, 1, maxWait), Cost: 1, MaxWait: maxWait}
		}
		workers := make([]estimatedCall, []int{2, 3, 8, 40}[f.rand.IntN(4)])
		logf("%d workers, burst %d, settles: %v, two limits: %v", len(workers), burst, f.settles, f.requests != nil)
		for step := range 400 {
			slices.SortFunc(workers, func(a, b estimatedCall) int { return a.end.Compare(b.end) })
			time.Sleep(time.Until(workers[0].end))
			f.finish(workers[0])
			workers[0] = f.reserve(step/100%2 == 0)
			isIdle := !slices.ContainsFunc(workers, func(c estimatedCall) bool { return time.Until(c.end) < f.interval })
			if isIdle && f.rand.IntN(10) == 0 { // a move takes time, and must not delay the end of a call
				logf("%s", f.disturb())
			}
		}
		f.audit()
	})
}

// Calls from before a pause end during it, and their workers wait again.
func TestNegativeChargesDuringAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := bucket.New(bucket.Config{}), pacedRate(t, time.Second, 12, time.Hour)
		wait, settle := bucket.Take{Limit: l, Cost: 4, MaxWait: time.Hour}, bucket.Take{Limit: l, Cost: -3, Charge: true}
		for range 3 {
			s.Take(&wait)
		}
		s.Take(&bucket.Take{Limit: l, Pause: time.Minute})
		expect := func(seconds time.Duration) {
			t.Helper()
			s.Take(&settle)
			if got := s.Take(&wait); got.Wait != seconds*time.Second {
				t.Errorf("%+v, want a wait of %d s", got.Decision, seconds)
			}
		}
		expect(63)
		expect(67)
		expect(71)
		time.Sleep(63 * time.Second)
		expect(9) // the first call after the pause settles
	})
}
