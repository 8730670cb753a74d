// Package property runs property-based tests.
package property

import (
	"flag"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/tokenring/tokenring/test/support/testseed"
)

// Check is rapid.Check with the seed of testseed, and without failure files. Only flags configure rapid, so the
// test must not be parallel.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	seed := testseed.Get(t) + 1 // for 0, rapid draws a seed itself
	for name, value := range map[string]string{"rapid.seed": strconv.FormatUint(seed, 10), "rapid.nofailfile": "true"} {
		if err := flag.Set(name, value); err != nil {
			t.Fatal(err)
		}
	}
	rapid.Check(t, property)
}
