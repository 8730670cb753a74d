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
	"hash/fnv"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
)

const recorded = 1

// A draw is the seed and the generator of one test.
type draw struct {
	seed uint64
	rand *rand.Rand
}

var (
	mu    sync.Mutex // guards draws
	draws = map[testing.TB]draw{}
)

// Get returns the seed of a test. If the test fails, its log says how to repeat it.
func Get(tb testing.TB) uint64 {
	tb.Helper()
	return drawOf(tb).seed
}

// Rand returns the generator of a test, which depends on its seed and its name. It is safe for concurrent use, but
// goroutines draw in the order in which they happen to run.
func Rand(tb testing.TB) *rand.Rand {
	tb.Helper()
	return drawOf(tb).rand
}

func drawOf(tb testing.TB) draw {
	tb.Helper()
	mu.Lock()
	defer mu.Unlock()
	if d, ok := draws[tb]; ok {
		return d
	}
	seed, name := chosen(tb), fnv.New64a()
	name.Write([]byte(tb.Name()))
	draws[tb] = draw{seed, rand.New(&lockedSource{source: rand.NewPCG(seed, name.Sum64())})}
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("repeat with SEED=%d", seed)
		}
		mu.Lock()
		defer mu.Unlock()
		delete(draws, tb)
	})
	return draws[tb]
}

func chosen(tb testing.TB) uint64 {
	tb.Helper()
	text := os.Getenv("SEED")
	switch text {
	case "":
		return recorded
	case "fresh":
		return rand.Uint64N(1 << 53) // leaves room to count up from it
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		tb.Fatalf(`SEED is %q: allowed are a number from 0, and "fresh"`, text)
	}
	return seed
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
