// Package testseed is the one source of random choices in tests, so that a result depends only on the code.
//
// The environment variable SEED selects the seed:
//
//	unset   the recorded seed, as in make test and in CI
//	fresh   a new seed for each test, as in make chaos
//	7       that seed, to repeat a failure
//
// A test must pass with every seed. A seed that has found a fault becomes a named case of its test.
package testseed

import (
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
)

const recorded = 1

// Get returns the seed for a test. If the test fails, its log says how to repeat it. Call it once per test, since each
// call draws again with SEED=fresh.
func Get(tb testing.TB) uint64 {
	tb.Helper()
	var seed uint64
	switch text := os.Getenv("SEED"); text {
	case "":
		seed = recorded
	case "fresh":
		seed = rand.Uint64N(1 << 53) // leaves room to count up from it
	default:
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			tb.Fatalf(`SEED is %q: allowed are a number from 0, and "fresh"`, text)
		}
	}
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("repeat with SEED=%d", seed)
		}
	})
	return seed
}

// Rand returns a generator with the seed of Get. It is safe for concurrent use, but goroutines that share it draw in
// the order in which they happen to run.
func Rand(tb testing.TB) *rand.Rand {
	tb.Helper()
	return rand.New(&lockedSource{source: rand.NewPCG(Get(tb), 0)})
}

type lockedSource struct {
	mu     sync.Mutex
	source rand.Source
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Uint64()
}
