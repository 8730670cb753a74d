// Package long skips or shortens unit tests and simulations under -short, which `make test` sets. System tests use the
// build tag long instead.
package long

import "testing"

// Only skips a test in a short run.
func Only(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip("takes long: make test-all runs it")
	}
}

// Form returns the first value in a short run, and the second one otherwise.
func Form[T any](short, long T) T {
	if testing.Short() {
		return short
	}
	return long
}
