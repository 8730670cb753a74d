package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A fall is the death of one node, or the begin of its standstill. A signal takes time, so the node fell at
// some moment between at and done.
type fall struct {
	victim   string
	at, done time.Time
	window   time.Duration // how long before at an answer of the victim may be forgotten

	probes []fixture.Sample // checks of the buckets that the victim held, sent right after the fall
}

// bringDown makes a node fall by its method Kill or Stop.
func bringDown(t *testing.T, victim *harness.Node, by func(*harness.Node)) fall {
	asked := time.Now()
	lag := lagOf(t, victim)
	f := fall{victim: victim.ID, at: time.Now()}
	f.window = crashWindow + lag + f.at.Sub(asked) // the lag may have grown since the node reported it
	by(victim)
	f.done = time.Now()
	return f
}

// open reports whether a check may have been under way when the node fell.
func (f fall) open(s fixture.Sample) bool { return s.Overlaps(f.at, f.done) }

// mayForget reports whether a check was in flight when the signal was sent, or is among the last ones that
// the victim allowed.
func (f fall) mayForget(s fixture.Sample) bool {
	return s.Overlaps(f.at, f.at) || s.Answer.Node == f.victim && s.Answer.Allowed && s.Overlaps(f.at.Add(-f.window), f.done)
}

// crashWindow is how long before a fall an answer may be forgotten, besides the largest replication lag until
// then.
const crashWindow = 10 * time.Millisecond

// lagOf returns the largest replication lag of a node in the last ten seconds or a little longer.
func lagOf(t *testing.T, n *harness.Node) time.Duration {
	return time.Duration(n.Metric("tokenring_replication_lag_max_seconds") * float64(time.Second))
}

// assessCallers wants every check to be decided by a bucket, unless it was sent to a node that died.
func assessCallers(t *testing.T, samples []fixture.Sample, falls []fall) {
	t.Helper()
	lost, bad := 0, 0
	for _, s := range samples {
		switch {
		case s.Err == nil && !s.Answer.Degraded:
		case slices.ContainsFunc(falls, func(f fall) bool { return f.victim == s.Asked && s.At.After(f.at) && s.At.Sub(f.at) < time.Second }):
			lost++
		default:
			if bad++; bad <= 5 {
				t.Errorf("a caller of %s got %+v, %v after %v, at %s", s.Asked, s.Answer, s.Err, s.Took, s.At.Format("05.000"))
			}
		}
	}
	t.Logf("%d falls; %s; %d answers lost since the asked node died, %d other errors or degraded answers",
		len(falls), fixture.Latencies(samples), lost, bad)
}

// assessLosses wants no bucket to give more beyond its burst than the falls may have made it forget, and none
// to deny a check while it had tokens left.
func assessLosses(t *testing.T, samples []fixture.Sample, falls []fall) {
	t.Helper()
	type tally struct{ asked, allowed, unsure int } // unsure: may have been charged without being allowed
	keys := map[string]*tally{}
	lost := make([]map[string]int, len(falls)) // by fall and key: how many answers may be forgotten
	for i := range falls {
		lost[i] = map[string]int{}
	}
	for _, s := range samples {
		k := keys[s.Key]
		if k == nil {
			k = &tally{}
			keys[s.Key] = k
		}
		k.asked++
		decided := s.Err == nil && !s.Answer.Degraded
		if decided && s.Answer.Allowed {
			k.allowed++
		}
		if !decided {
			k.unsure++
		}
		for i, f := range falls {
			if f.mayForget(s) {
				lost[i][s.Key]++
			}
			if f.open(s) && decided {
				k.unsure++ // the dead node may have charged the check as well
			}
		}
	}
	beyond := 0
	for name, k := range keys {
		may := 0
		for i := range falls {
			may += lost[i][name]
		}
		over := max(0, k.allowed-fixture.TwentyBurst)
		beyond += over
		if over > may {
			t.Errorf("%s gave %d beyond %d, want at most %d:\n%s", name, over, fixture.TwentyBurst, may, checksOf(name, samples, falls))
		}
		if k.asked >= generationAsks && k.allowed+k.unsure < fixture.TwentyBurst {
			t.Errorf("%s allowed %d of %d, and %d more may have been charged: denied with tokens left",
				name, k.allowed, k.asked, k.unsure)
		}
	}
	bound := 0
	for i, f := range falls {
		n := 0
		for _, of := range lost[i] {
			n += of
		}
		bound += n
		t.Logf("%s fell: of its answers in the last %v, and of checks in flight, %d may be forgotten",
			f.victim, f.window.Round(100*time.Microsecond), n)
	}
	t.Logf("%d buckets gave %d beyond their limits, want at most %d", len(keys), beyond, bound)
	if beyond > bound {
		t.Errorf("%d beyond the limits, want at most %d", beyond, bound)
	}
}

// checksOf lists the falls and the checks of one key, so that a rare failure can be understood from its log.
func checksOf(key string, samples []fixture.Sample, falls []fall) string {
	const clock = "04:05.000000"
	var b strings.Builder
	for _, f := range falls {
		fmt.Fprintf(&b, "%s to %s %s fell\n", f.at.Format(clock), f.done.Format(clock), f.victim)
	}
	for _, s := range samples {
		if s.Key == key {
			fmt.Fprintf(&b, "%s to %s asked %s, decided by %q, allowed %t, degraded %t, %d left, error %v\n",
				s.At.Add(-s.Took).Format(clock), s.At.Format(clock), s.Asked, s.Answer.Node, s.Answer.Allowed, s.Answer.Degraded, s.Answer.Remaining, s.Err)
		}
	}
	return b.String()
}
