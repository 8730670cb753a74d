// Package alloc bounds the memory that a function allocates in tests, and marks the tests that run without the race
// detector.
package alloc

import (
	"runtime"
	"testing"
)

// SkipMessage is how test/internal/race recognises the tests that it has to run again.
const SkipMessage = "runs without the race detector"

// SkipUnderRace skips a test under the race detector: one whose allocations or timing the detector distorts, or a long
// computation in one goroutine, which it would only slow down. `make test RACE=1` then runs it without the detector.
func SkipUnderRace(tb testing.TB) {
	tb.Helper()
	if raceDetector {
		tb.Skip(SkipMessage)
	}
}

// Within fails the test if f allocates more than most bytes, including memory that f frees again. Other
// goroutines may allocate meanwhile, so f is called up to five times, and the least value counts. what names
// f in the failure message.
func Within(tb testing.TB, most int, what string, f func()) {
	tb.Helper()
	least := uint64(0)
	for try := range 5 {
		if n := measure(f); try == 0 || n < least {
			least = n
		}
		if least <= uint64(most) {
			return
		}
	}
	tb.Errorf("%s allocates %d bytes, want at most %d", what, least, most)
}

func measure(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// LiveHeap collects the garbage, and returns the bytes that stay in use.
func LiveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
