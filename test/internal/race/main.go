// Race runs go test -race with its arguments, on a runtime whose race detector does not crash in testing/synctest.
//
// All timers of a bubble share one context of the detector. But a timer that is already due fires on the thread that receives from
// it, so two threads can use that context at once: "ThreadSanitizer: CHECK failed", golang/go#78156. With the patch, such a timer
// uses the context of its P, as it does outside a bubble.
//
// With -json, as in make test, it then runs the tests that have called alloc.SkipUnderRace without the detector.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/test/internal/overlay"
	"github.com/tokenring/tokenring/test/support/alloc"
)

var patches = []overlay.Patch{
	{File: "runtime/time.go", Old: "if bubble == nil {\n\t\t\ttsLocal =", New: "if bubble == nil || t.ts == nil {\n\t\t\ttsLocal ="},
	{File: "runtime/time.go", Old: "if bubble == nil {\n\t\t\tgp.racectx =", New: "if bubble == nil || ts == nil {\n\t\t\tgp.racectx ="},
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "race:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	plain := exec.Command("go", "test", "-vet=off", "-json", "-p=1")
	plain.Env, plain.Stdout, plain.Stderr = os.Environ(), os.Stdout, os.Stderr
	// By default, each test binary sleeps for a second before it exits.
	if err := errors.Join(os.Setenv("CGO_ENABLED", "1"), os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE"))); err != nil {
		return err
	}
	var events strings.Builder
	err := overlay.GoTest(patches, append([]string{"-race"}, args...), io.MultiWriter(os.Stdout, &events))
	selection := selectSkipped(events.String())
	if selection == nil {
		return err
	}
	if slices.Contains(args, "-count=1") {
		plain.Args = append(plain.Args, "-count=1")
	}
	plain.Args = append(plain.Args, selection...)
	return errors.Join(err, plain.Run())
}

// selectSkipped returns the arguments of go test for the tests that alloc.SkipUnderRace has skipped, or nil if there are none.
func selectSkipped(events string) []string {
	var tests, packages []string
	for line := range strings.Lines(events) {
		var event struct{ Package, Test string }
		if strings.Contains(line, alloc.SkipMessage) && json.Unmarshal([]byte(line), &event) == nil {
			test, _, _ := strings.Cut(event.Test, "/")
			tests = append(tests, test)
			packages = append(packages, event.Package)
		}
	}
	if tests == nil {
		return nil
	}
	slices.Sort(tests) // the pattern is part of the test cache's key
	slices.Sort(packages)
	return append([]string{"-run=^(" + strings.Join(tests, "|") + ")$"}, slices.Compact(packages)...)
}
