package testseed

import (
	"iter"
	"os"
	"strconv"
	"testing"
)

// Count returns n seeds that count up from that of Get, for a test that runs one history per seed. With SEED set to
// one of them, that history runs first.
func Count(tb testing.TB, n int) iter.Seq[uint64] {
	tb.Helper()
	if n < 1 {
		tb.Fatalf("%d seeds: expected a number from 1", n)
	}
	first := Get(tb)
	return func(yield func(uint64) bool) {
		for i := range uint64(n) {
			if !yield(first + i) {
				return
			}
		}
	}
}

// Size returns the number in an environment variable that scales a randomized test, or usual if it is not set.
func Size(tb testing.TB, variable string, usual int) int {
	tb.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return usual
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		tb.Fatalf("%s is %q: expected a number from 1", variable, text)
	}
	return n
}
