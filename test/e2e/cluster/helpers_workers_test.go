package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// Workers share one key of a vendor's rate. Each reserves a permit, sleeps until it is due, and reserves the next.
const (
	vendorLimits = "limits: [{name: vendor, rate: 50/s, burst: 1, max_wait: 5s}]"
	vendorRate   = 50
	workers      = 40
)

var reservePermit = harness.Check{Limit: "vendor", Key: "api", MaxWaitMS: 5000}

// startWorkers runs the workers as a load. Each of its samples is a check.
func startWorkers(t *testing.T, nodes []*harness.Node) *fixture.Load {
	ctx, cancel := context.WithCancel(t.Context())
	l := &fixture.Load{Stop: cancel}
	l.Ask(nodes...)
	for worker := range workers {
		l.Clients.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				s := l.One(worker, i, reservePermit)
				select {
				case <-ctx.Done():
				case <-time.After(time.Duration(s.Answer.WaitMS+s.Answer.RetryAfterMS) * time.Millisecond):
				}
			}
		})
	}
	t.Cleanup(func() { l.End() })
	return l
}

// A start bounds the time at which a permit is due. The wait counts from the decision, which is somewhere between the
// request and the response, so a slow machine widens the bounds but cannot make them wrong.
type start struct{ earliest, latest time.Time }

// starts returns the permits among the samples that match, ordered by their latest time.
func starts(samples []fixture.Sample, match func(fixture.Sample) bool) (all []start) {
	for _, s := range samples {
		if s.Err == nil && s.Answer.Allowed && match(s) {
			latest := s.At.Add(time.Duration(s.Answer.WaitMS) * time.Millisecond)
			all = append(all, start{latest.Add(-s.Took - time.Millisecond), latest}) // wait_ms is rounded up
		}
	}
	slices.SortFunc(all, func(a, b start) int { return a.latest.Compare(b.latest) })
	return all
}

func decided(s fixture.Sample) bool { return !s.Answer.Degraded }

// crowding looks at all intervals, and counts only the starts that are certainly inside. It returns the most starts in one
// second, and the most by which an interval of any length exceeds a burst of one at a rate per second. With narrow bounds,
// a single slot that is given twice makes the excess positive.
func crowding(all []start, rate float64) (inASecond int, excess float64) {
	for _, first := range all {
		count := 0
		for _, last := range all {
			if last.earliest.Before(first.earliest) {
				continue
			}
			count++
			length := last.latest.Sub(first.earliest)
			excess = max(excess, float64(count-1)-rate*length.Seconds())
			if length <= time.Second {
				inASecond = max(inASecond, count)
			}
		}
	}
	return inASecond, excess
}

func TestCrowding(t *testing.T) {
	const slot = time.Second / vendorRate
	for name, c := range map[string]struct {
		apart, doubt time.Duration
		twice        bool // one slot is given twice
		inASecond    int
		exceeds      bool
	}{
		"exact":           {apart: slot, inASecond: 51},
		"uncertain":       {apart: slot, doubt: 5 * slot, inASecond: 46},
		"one too many":    {apart: slot, doubt: slot / 2, twice: true, inASecond: 51, exceeds: true},
		"2% too frequent": {apart: slot * 98 / 100, inASecond: 52, exceeds: true},
	} {
		var all []start
		for i := range 100 {
			at := time.Time{}.Add(time.Duration(i) * c.apart)
			if all = append(all, start{at, at.Add(c.doubt)}); c.twice && i == 70 {
				all = append(all, all[i])
			}
		}
		if inASecond, excess := crowding(all, vendorRate); inASecond != c.inASecond || excess > 1e-9 != c.exceeds {
			t.Errorf("%s: %d in a second and an excess of %v, expected %+v", name, inASecond, excess, c)
		}
	}
}
