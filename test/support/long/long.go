// Package long separates the tests of `make test`, which runs in a few minutes, from the tests that only
// `make test-all` runs.
//
// `make test` skips a long test or runs a short form of it. The test itself has to call a function of this
// package for that: test/scripts/select.sh finds these calls, so that `make test-long` runs these system tests
// and no others. `go test` without -short runs everything.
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
