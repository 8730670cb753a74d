package cluster

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// lockingLimits begins a limits file with a lockout on each kind. The buckets recover within a second, so only the lock
// can deny a key after that.
const lockingLimits = `limits:
  - {name: locking-rate, rate: 10/s, burst: 1, lockout: 1h}
  - {name: locking-quota, quota: 1/second, lockout: 1h}
  - {name: locking-window, window: 1/100ms, lockout: 1h}
`

var lockingKinds = []string{"locking-rate", "locking-quota", "locking-window"}

// A span bounds a moment that a test cannot observe exactly.
type span struct{ from, to time.Time }

// during returns the span in which do ran, moved by an offset.
func during(offset time.Duration, do func()) span {
	from := time.Now()
	do()
	return span{from.Add(offset), time.Now().Add(offset)}
}

// isIn returns an error unless the moment may be so many milliseconds after a decision made between asked and now.
func (s span) isIn(ms int64, asked time.Time) error {
	const rounding = 20 * time.Millisecond // of the clocks of several processes
	left := time.Duration(ms) * time.Millisecond
	if time.Until(s.from)-rounding > left || s.to.Sub(asked)+rounding < left {
		return fmt.Errorf("expected between %v and %v, not %v", time.Until(s.from), s.to.Sub(asked), left)
	}
	return nil
}

// lockOut gets each key denied by each of lockingKinds, and returns when the locks end.
func (g *customers) lockOut(t *testing.T) span {
	t.Helper()
	return during(time.Hour, func() {
		for _, limit := range lockingKinds {
			for _, key := range g.keys {
				wait.For(t, harness.Slow, "a denial", func() bool {
					a := mustCheck(t, running(g.cluster)[0], harness.Check{Limit: limit, Key: key}, 1)
					if a.Degraded || a.Locked == a.Allowed {
						t.Fatalf("%+v, expected the first denial to lock the key", a)
					}
					return a.Locked
				})
			}
		}
	})
}

// wantLocked expects the locks to end when they did at first. It begins with dry runs, which cannot lock a key again.
func (g *customers) wantLocked(t *testing.T, end span) {
	t.Helper()
	for _, limit := range lockingKinds {
		for _, dryRun := range []bool{true, false} {
			asked := time.Now()
			g.send(t, harness.Check{Limit: limit, DryRun: dryRun}, func(a harness.Answer) error {
				if a.Allowed || !a.Locked || a.Remaining != 0 {
					return errors.New("expected a locked key")
				}
				return end.isIn(a.RetryAfterMS, asked)
			})
		}
	}
}
