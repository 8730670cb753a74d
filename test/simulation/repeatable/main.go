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
	"os/exec"
	"slices"

	"github.com/tokenring/tokenring/test/overlay"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "repeatable:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	dir, err := os.MkdirTemp("", "repeatable")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	command := []string{"test", "-vet=off"}
	switch flag, err := overlay.Write(dir, patches); {
	case err == nil:
		command = append(command, flag)
	case os.Getenv("CI") == "true":
		return err
	default:
		fmt.Fprintf(os.Stderr, "repeatable: seeds will not repeat exactly: %v\n", err)
	}
	test := exec.Command("go", slices.Concat(command, []string{"github.com/tokenring/tokenring/test/simulation"}, args)...)
	test.Stdout, test.Stderr = os.Stdout, os.Stderr
	return test.Run()
}
