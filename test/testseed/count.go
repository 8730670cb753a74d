package testseed

import (
	"iter"
	"testing"
)

// Count returns n seeds that count up from that of Get, for a test that runs one history per seed. With SEED set to
// one of them, that history runs first.
func Count(tb testing.TB, n int) iter.Seq[uint64] {
	tb.Helper()
	first := Get(tb)
	return func(yield func(uint64) bool) {
		for i := range uint64(n) {
			if !yield(first + i) {
				return
			}
		}
	}
}
