// Package speed separates assertions that depend on the speed of the machine from those that hold on any machine.
//
// They apply only with SPEED=1, which `make speed` sets, and need an idle machine. The test itself has to call
// a function of this package, not a helper of it: test/select.sh finds these calls.
package speed

import (
	"os"
	"testing"
)

func asserted() bool { return os.Getenv("SPEED") == "1" }

// Only skips a test that asserts nothing but speed, unless speed is asserted.
func Only(tb testing.TB) {
	tb.Helper()
	if !asserted() {
		tb.Skip("depends on the speed of the machine: make speed runs it")
	}
}

// Errorf reports a missed bound. It fails the test if speed is asserted, and only logs otherwise.
func Errorf(tb testing.TB, format string, args ...any) {
	tb.Helper()
	if asserted() {
		tb.Errorf(format, args...)
	} else {
		tb.Logf(format+" (asserted by make speed)", args...)
	}
}
