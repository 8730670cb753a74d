//go:build long

package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/tokenring/tokenring/test/support/testneed"
)

var project = fstest.MapFS{
	"go.mod": {Data: []byte("module sample\n")},
	"Makefile": {Data: []byte(`
Passes Fails Exits:
	@go test -vet=off -json -run $@ .
build:
	@go test -vet=off -json ./broken
lacks:
	@printf 'nginx\tsample.TestA\nredis\tsample.TestA\nredis\tsample.TestPassesInPart\nredis\tsample.TestPassesInPart\n' >>"$$TEST_MISSING"
`)},
	"broken/a_test.go": {Data: []byte("package broken\nvar _ = absent\n")},
	"a_test.go": {Data: []byte(`package sample
import ("os"; "testing")
func TestPasses(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Log("noise") }) }
func TestPassesLater(t *testing.T) { t.Skip("noise") }
func TestPassesInPart(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Skip() }) }
func TestFails(t *testing.T) { TestPasses(t); t.Run("bad", func(t *testing.T) { t.Error("a wrong count") }) }
func TestExits(t *testing.T) { t.Log("its last line"); os.Exit(1) }
`)},
}

func TestSummary(t *testing.T) {
	testneed.Program(t, "make")
	t.Chdir(t.TempDir())
	if err := os.CopyFS(".", project); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		targets, wants string
		passes         bool
	}{
		{"Passes lacks", "2  redis\n    1  nginx\n|\n1 passed, 0 failed, 2 skipped\n", true},
		{"Fails Passes", "a wrong count|Failed: sample TestFails\n2 passed, 1 failed, 0 skipped\n", false},
		{"Exits", "its last line|0 passed, 1 failed|make Exits", false},
		{"build Passes", "undefined: absent|Failed: sample/broken|2 passed, 1 failed|make build", false},
	} {
		var out strings.Builder
		err := run(1, strings.Fields(c.targets), &out)
		fmt.Fprint(&out, err)
		if (err == nil) != c.passes || strings.Contains(out.String(), "noise") {
			t.Errorf("%s: want it to pass: %t, and no output of good tests, in:\n%s", c.targets, c.passes, &out)
		}
		for want := range strings.SplitSeq(c.wants, "|") {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%s: %q is missing in:\n%s", c.targets, want, &out)
			}
		}
	}
}
