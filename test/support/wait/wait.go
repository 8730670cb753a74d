// Package wait lets tests wait for conditions.
package wait

import (
	"testing"
	"time"
)

// For calls cond until it returns true, and ends the test if that takes longer than the limit. what names the
// condition in the failure message.
func For(tb testing.TB, limit time.Duration, what string, cond func() bool) {
	tb.Helper()
	if err := Until(limit, cond); err != nil {
		tb.Fatalf("waited %v for %s", limit, what)
	}
}

// Until is For for other goroutines than the test's own. It returns an error in place of ending the test.
func Until(limit time.Duration, cond func() bool) error {
	for begin := time.Now(); ; {
		asked := time.Now()
		if cond() {
			return nil
		}
		if asked.Sub(begin) >= limit {
			return errTimeout
		}
		// Many conditions ask several nodes. So that polling leaves the CPU to them, the pause grows with the cost of the
		// condition, and with the time waited so far.
		time.Sleep(max(2*time.Millisecond, min(3*time.Since(asked), 300*time.Millisecond), min(time.Since(begin)/20, 100*time.Millisecond)))
	}
}

var errTimeout = timeoutError{}

type timeoutError struct{}

func (timeoutError) Error() string { return "waited too long" }
