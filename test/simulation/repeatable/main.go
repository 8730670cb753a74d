// Command repeatable runs go test on the simulation with a patched Go runtime, in which a seed also fixes the order of
// goroutines, select cases, timers and map entries. Its arguments are those of go test:
//
//	go run ./test/simulation/repeatable -run TestUsageCountsOnce
//	go run ./test/simulation/repeatable -c -o simulation.test
//
// The patches are a build overlay, so the Go installation does not change. The first build compiles every dependency
// again, and later ones use the build cache. If the patches do not fit the toolchain, the simulation runs without them,
// and with CI=true the command fails.
package main

import (
	"fmt"
	"os"

	"github.com/tokenring/tokenring/test/overlay"
)

func main() {
	if err := overlay.GoTest(patches, append([]string{"github.com/tokenring/tokenring/test/simulation"}, os.Args[1:]...)); err != nil {
		fmt.Fprintln(os.Stderr, "repeatable:", err)
		os.Exit(1)
	}
}
