// Race runs go test -race with its arguments, on a runtime whose race detector does not crash in testing/synctest.
//
// All timers of a bubble share one context of the detector. But a timer that is already due fires on the thread that receives from
// it, so two threads can use that context at once: "ThreadSanitizer: CHECK failed", golang/go#78156. With the patch, such a timer
// uses the context of its P, as it does outside a bubble.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/tokenring/tokenring/test/internal/overlay"
)

var patches = []overlay.Patch{
	{File: "runtime/time.go", Old: "if bubble == nil {\n\t\t\ttsLocal =", New: "if bubble == nil || t.ts == nil {\n\t\t\ttsLocal ="},
	{File: "runtime/time.go", Old: "if bubble == nil {\n\t\t\tgp.racectx =", New: "if bubble == nil || ts == nil {\n\t\t\tgp.racectx ="},
}

func main() {
	// By default, each test binary sleeps for a second before it exits.
	err := errors.Join(os.Setenv("CGO_ENABLED", "1"), os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE")))
	if err == nil {
		err = overlay.GoTest(patches, append([]string{"-race"}, os.Args[1:]...), os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "race:", err)
		os.Exit(1)
	}
}
