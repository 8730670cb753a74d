// Package speed separates assertions that depend on the speed of the machine from those that hold on any machine.
//
// They apply only with SPEED=1, which `make speed` sets, and need an idle machine. It runs the files with _timed_ or
// _speed_ in their names. A time that the manual promises also needs a test on a virtual clock, which always runs.
// A count of tokens, checks or messages is not speed: give it a bound that a busy machine keeps, and report it with t.Errorf.
package speed

import (
	"os"
	"testing"
	"time"
)

// Asserted reports whether bounds of speed fail a test.
func Asserted() bool { return os.Getenv("SPEED") == "1" }

// slack is how much longer than its bound something may take on a busy machine.
const slack = 10 * time.Second

// Within fails the test if something took longer than its bound. Unless speed is asserted, it allows for a busy machine.
func Within(tb testing.TB, what string, took, bound time.Duration) {
	tb.Helper()
	const missed = "%s took %v, want at most %v"
	switch rounded := took.Round(time.Millisecond); {
	case took > bound+slack:
		tb.Errorf(missed, what, rounded, bound)
	case took > bound:
		Errorf(tb, missed, what, rounded, bound)
	}
}

// Errorf reports a missed bound. It fails the test if speed is asserted, and only logs otherwise.
func Errorf(tb testing.TB, format string, args ...any) {
	tb.Helper()
	if Asserted() {
		tb.Errorf(format, args...)
	} else {
		tb.Logf(format+" (asserted by make speed)", args...)
	}
}
