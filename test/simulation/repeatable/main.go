// Command repeatable runs go test on the simulation with a patched Go runtime, in which a seed also fixes the order of
// goroutines, select cases, timers and map entries. Its arguments are those of go test:
//
//	go run ./test/simulation/repeatable -run TestUsageCountsOnce
//	go run ./test/simulation/repeatable -c -o simulation.test
//
// The patches are a build overlay, so the Go installation does not change. The first build compiles every dependency
// again, and later ones use the build cache. If the patches do not fit the toolchain, the simulation runs without them,
// and with CI=true the command fails. Unlike go test, it also fails if no test is selected.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/tokenring/tokenring/test/internal/overlay"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "repeatable:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	var out strings.Builder
	args = append([]string{"github.com/tokenring/tokenring/test/simulation"}, args...)
	if err := overlay.GoTest(patches, args, io.MultiWriter(os.Stdout, &out)); err != nil {
		return err
	}
	if strings.Contains(out.String(), "[no tests to run]") {
		return errors.New("no test is selected: -list . names all")
	}
	return nil
}
