package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// An event is a line of go test -json. Test is empty for a whole package.
type event struct{ Action, Package, Test, Output string }

// verboseOnly matches the lines that go test adds with -v or -json.
var verboseOnly = regexp.MustCompile(`^(PASS\n|=== (RUN|PAUSE|CONT|NAME) )`)

// A report collects the results of top-level tests.
type report struct {
	mu     sync.Mutex // guards all fields while targets run
	w      io.Writer
	passed []string // named as in package testneed
	failed []event
}

// read prints the output of one target, without that of the tests that pass or skip.
func (r *report) read(from io.Reader) {
	held := map[string][]event{} // by package, the output of tests that have not passed or skipped
	for lines := bufio.NewReader(from); ; {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) != nil || e.Action == "" {
			e = event{Output: string(line)}
		}
		held[e.Package] = r.add(e, held[e.Package])
		if err != nil {
			return
		}
	}
}

// add counts an event, and returns the output of its package that is still held back.
func (r *report) add(e event, held []event) []event {
	r.mu.Lock()
	defer r.mu.Unlock()
	isTopLevel := !strings.Contains(e.Test, "/")
	if e.Action == "fail" && isTopLevel {
		r.addFailure(e)
	}
	switch {
	case verboseOnly.MatchString(e.Output):
	case e.Test == "": // the package ends, perhaps by a panic or a timeout, after which its tests have no result
		for _, line := range append(held, e) {
			fmt.Fprint(r.w, line.Output)
		}
		return nil
	case e.Action == "output":
		return append(held, e)
	case e.Action == "pass" || e.Action == "skip":
		if e.Action == "pass" && isTopLevel {
			r.passed = append(r.passed, path.Base(e.Package)+"."+e.Test)
		}
		return slices.DeleteFunc(held, func(line event) bool { return line.Test == e.Test })
	}
	return held
}

// addFailure records a failed test, or a package that has failed without one. The caller holds the lock.
func (r *report) addFailure(e event) {
	isExplained := e.Test == "" && slices.ContainsFunc(r.failed, func(f event) bool { return f.Package == e.Package })
	if !isExplained {
		r.failed = append(r.failed, e)
	}
}

// summarize prints the counts. Each line of missing has a need, a tab and the name of a test.
func (r *report) summarize(missing string) {
	skipped, byNeed := map[string]bool{}, map[string]int{}
	for _, line := range slices.Compact(slices.Sorted(strings.Lines(missing))) {
		need, test, _ := strings.Cut(strings.TrimSpace(line), "\t")
		skipped[test] = true
		byNeed[need]++
	}
	fmt.Fprintln(r.w)
	if len(skipped) > 0 {
		fmt.Fprintln(r.w, "Tests that were skipped, in whole or in part, for lack of one or more of:")
		mostFirst := func(a, b string) int { return cmp.Or(cmp.Compare(byNeed[b], byNeed[a]), cmp.Compare(a, b)) }
		for _, need := range slices.SortedFunc(maps.Keys(byNeed), mostFirst) {
			fmt.Fprintf(r.w, "%5d  %s\n", byNeed[need], need)
		}
		fmt.Fprintf(r.w, "make test-deps installs the programs, and %s names the tests.\n", missingFile)
	}
	for _, e := range r.failed {
		fmt.Fprintln(r.w, "Failed:", e.Package, cmp.Or(e.Test, "as a whole"))
	}
	passed := slices.DeleteFunc(r.passed, func(name string) bool { return skipped[name] }) // a test passes if its subtests skip
	if len(passed)+len(r.failed) > 0 {
		fmt.Fprintf(r.w, "%d passed, %d failed, %d skipped\n", len(passed), len(r.failed), len(skipped))
	}
}
