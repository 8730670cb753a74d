//go:build long

package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Workers under a vendor's rate need one check per permit, use the rate and never exceed it, also while a node joins and
// the key's owner leaves and returns.
func TestWorkersKeepToARate(t *testing.T) {
	t.Parallel()
	permits := vendorRate / 2 // after each change
	if fixture.Chaos {
		permits = 10 * vendorRate
	}
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 3, Flags: flags, Limits: vendorLimits})
		c.WaitSettled(false)
		l := startWorkers(t, c.Nodes())
		l.Await(t, workers+permits)
		proceed := func() {
			c.WaitSettled(false)
			l.Ask(fixture.Running(c)...)
			l.Await(t, permits)
		}
		c.Add().Start()
		proceed()
		owner := fixture.OwnerOf(t, c, reservePermit)
		l.Ask(without(fixture.Running(c), owner)...)
		owner.Leave()
		proceed()
		owner.Restart()
		proceed()

		samples, owners := l.End(), map[string]bool{}
		var longest int64
		for _, s := range samples {
			if s.Err != nil || !s.Answer.Allowed || s.Answer.Degraded {
				t.Fatalf("a check at %s got no permit from the bucket: %+v, %v", s.Asked, s.Answer, s.Err)
			}
			longest, owners[s.Answer.Node] = max(longest, s.Answer.WaitMS), true
		}
		if len(owners) < 2 {
			t.Errorf("only %v decided, expected the key to move", owners)
		}
		all := starts(samples, decided)
		inASecond, excess := crowding(all, vendorRate)
		first := slices.MinFunc(all, func(a, b start) int { return a.earliest.Compare(b.earliest) })
		took := all[len(all)-1].latest.Sub(first.earliest)
		used := float64(len(all)-1) / took.Seconds() / vendorRate
		t.Logf("%d permits for %d checks in %v: %.2f%% of the rate, at most %d in a second, longest wait %d ms; %s",
			len(all), len(samples), took.Round(time.Millisecond), 100*used, inASecond, longest, fixture.Latencies(samples))
		if inASecond > vendorRate+1 || excess > 0 {
			t.Errorf("%d starts in a second, and %.2f more in some interval than the limit allows", inASecond, excess)
		}
		if used < 0.98 { // workers that get no CPU time leave permits unused
			speed.Errorf(t, "%.2f%% of the rate, expected 98%%", 100*used)
		}
		// A handover prolongs the queue by its own duration. Reservations that count twice would double it.
		fair := int64(1000 * workers / vendorRate)
		if longest >= 2*fair {
			t.Errorf("waits of up to %d ms, expected about %d ms", longest, fair)
		} else if longest > fair+100 {
			speed.Errorf(t, "waits of up to %d ms, expected about %d ms", longest, fair)
		}
	})
}

// The replica of a killed owner continues behind the pending reservations. It gives again only the slots that it had not
// heard of. In Redis mode, a kill adds nothing.
func TestWorkersWhenTheOwnerIsKilled(t *testing.T) {
	t.Parallel()
	rounds := 1
	if fixture.Chaos {
		rounds = 10
	}
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		inRedis := slices.Contains(flags, "redis")
		c := harness.New(t, harness.Config{Nodes: 3, Flags: flags, Limits: vendorLimits})
		for range rounds {
			for _, n := range c.Nodes() {
				if !n.Running() {
					n.Start()
				}
			}
			c.WaitSettled(!inRedis)
			l, owner := startWorkers(t, c.Nodes()), fixture.OwnerOf(t, c, reservePermit)
			l.Await(t, workers+vendorRate/2)
			f := fall{victim: owner.ID, at: time.Now()}
			if inRedis {
				owner.Kill()
			} else {
				f = bringDown(t, owner, (*harness.Node).Kill)
			}
			l.Ask(fixture.Running(c)...)
			l.Await(t, vendorRate)
			samples := l.End()
			assessCallers(t, samples, []fall{f})
			if inRedis {
				assessStarts(t, samples, fixture.NoSample)
			} else {
				assessStarts(t, samples, f.mayRepeatSlot)
			}
		}
	})
}

// mayRepeatSlot reports whether a fall may cause one start too many because of this check. Either the replica has not
// heard of its slot, or the check was resent and shares the last slot.
func (f fall) mayRepeatSlot(s fixture.Sample) bool { return f.mayForget(s) || f.open(s) }

// assessStarts expects no denial, and the owners together to exceed the limit by at most one start for each check in doubt.
func assessStarts(t *testing.T, samples []fixture.Sample, inDoubt func(fixture.Sample) bool) {
	t.Helper()
	bound := 0
	for _, s := range samples {
		if s.Err == nil && !s.Answer.Allowed {
			t.Fatalf("a check at %s was denied: %+v", s.Asked, s.Answer)
		}
		if inDoubt(s) {
			bound++
		}
	}
	inASecond, excess := crowding(starts(samples, decided), vendorRate)
	t.Logf("at most %d decided starts in a second, and %.2f above the limit, with %d checks in doubt", inASecond, excess, bound)
	if excess > float64(bound) {
		t.Errorf("%.2f starts more than the limit allows, expected at most %d", excess, bound)
	}
}

// While the owner is silent, checks fail open, but each node paces its workers by its share of the rate.
func TestWorkersWhenTheOwnerStalls(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 3, Hasty: true, Limits: vendorLimits})
	c.WaitSettled(true)
	owner := fixture.OwnerOf(t, c, reservePermit)
	others := without(c.Nodes(), owner)
	l := startWorkers(t, others)
	l.Await(t, workers+vendorRate/2)
	f := bringDown(t, owner, (*harness.Node).Stop)
	wait.For(t, harness.Slow, "another node to take the key over", func() bool {
		_, found := l.Seen(0, func(s fixture.Sample) bool { return s.Err == nil && decided(s) && s.Answer.Node != owner.ID })
		return found
	})
	l.Await(t, 2*vendorRate)
	samples := l.End()
	owner.Kill()
	if i := slices.IndexFunc(samples, func(s fixture.Sample) bool { return s.Err != nil }); i >= 0 {
		t.Errorf("a caller got %v", samples[i].Err)
	}
	assessStarts(t, samples, f.mayRepeatSlot)
	for _, n := range others {
		degraded := starts(samples, func(s fixture.Sample) bool { return s.Asked == n.ID && s.Answer.Degraded })
		// The share grows from a third to a half when the owner is declared dead.
		inASecond, excess := crowding(degraded, vendorRate/2)
		t.Logf("%s gave %d degraded permits, at most %d in a second", n.ID, len(degraded), inASecond)
		if len(degraded) == 0 || excess > 0 {
			t.Errorf("%s gave %d degraded permits, %.2f more than its share, expected some within it", n.ID, len(degraded), excess)
		}
	}
	inASecond, _ := crowding(starts(samples, func(fixture.Sample) bool { return true }), vendorRate)
	t.Logf("at most %d starts of both sorts in a second", inASecond)
}
