//go:build long

package main

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/testneed"
)

func TestRun(t *testing.T) {
	usual := options{bin: t.TempDir(), whole: regexp.MustCompile("^$"), parallel: 2, timeout: time.Minute}
	expect := func(t *testing.T, o options, passes bool, wants ...string) {
		t.Helper()
		var out strings.Builder
		err := run(t.Context(), o, []string{"./testdata/sample"}, &out)
		if fmt.Fprint(&out, err); (err == nil) != passes {
			t.Errorf("want it to pass: %t, got:\n%s", passes, &out)
		}
		for _, want := range wants {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%q is missing in:\n%s", want, &out)
			}
		}
	}
	only := func(pattern string) options { o := usual; o.run = pattern; return o }

	t.Run("passes", func(t *testing.T) {
		expect(t, only("Passes"), true, "--- PASS: TestPasses", "1 test processes, 0 failed")
	})
	t.Run("refuses bad options", func(t *testing.T) {
		expect(t, only("a)|(Passes"), false, "-run: ", "`a)|(Passes`")
		expect(t, only("Passes|Fails/x"), false, "names a subtest")
		o := only("Passes")
		o.timeout = -time.Second
		expect(t, o, false, "-timeout is -1s")
		for _, packages := range [][]string{nil, {"./testdata/sample", "-run", "Passes"}} {
			if err := run(t.Context(), usual, packages, io.Discard); !strings.Contains(fmt.Sprint(err), "[flags] packages") {
				t.Errorf("packages %q: %v, want the usage", packages, err)
			}
		}
	})
	t.Run("reports all failures", func(t *testing.T) {
		expect(t, only("Fails|Panics|Exits|Passes"), false, "4 test processes, 3 failed", "a wrong count", "a nil map",
			"FAIL\tsample.TestFails", "FAIL\tsample.TestPanics", "FAIL\tsample.TestExits")
	})
	t.Run("prints events", func(t *testing.T) {
		o := only("Exits|Passes")
		o.json = true
		const event = `{"Action":%q,"Package":"github.com/tokenring/tokenring/test/internal/testrun/testdata/sample","Test":%q}`
		expect(t, o, false, fmt.Sprintf(event, "pass", "TestPasses"), fmt.Sprintf(event, "fail", "TestExits"))
	})
	t.Run("ends a test that hangs", func(t *testing.T) {
		o := only("Hangs")
		o.timeout = 100 * time.Millisecond
		expect(t, o, false, "test timed out")
	})
	t.Run("runs a test alone after the others", func(t *testing.T) {
		o := only("Fails|Hangs")
		o.alone, o.timeout = regexp.MustCompile("Fails"), time.Second
		var out strings.Builder
		_ = run(t.Context(), o, []string{"./testdata/sample"}, &out) // both fail
		if _, later, _ := strings.Cut(out.String(), "=== sample.TestHangs"); !strings.Contains(later, "=== sample.TestFails") {
			t.Errorf("expected TestFails to end after TestHangs, got:\n%s", &out)
		}
	})
	t.Run("starts no process for a skipped test", func(t *testing.T) {
		o := only("Fails|Passes")
		o.skip = regexp.MustCompile("^TestFails$")
		expect(t, o, true, "1 test processes, 0 failed")
	})
	t.Run("selects a tier", func(t *testing.T) {
		o := usual
		o.files = regexp.MustCompile("_long_")
		expect(t, o, false, "no test is selected")
		o.tags = "long"
		expect(t, o, true, "--- PASS: TestTagged", "1 test processes")
		o.run = "Passes"
		expect(t, o, true, "--- PASS: TestPasses", "1 test processes")
	})
	t.Run("fails without a test", func(t *testing.T) { expect(t, only("Absent"), false, "no test is selected") })
	t.Run("isolates all but whole packages", func(t *testing.T) {
		testneed.Namespaces(t)
		testneed.Program(t, "unshare")
		taken, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer taken.Close()
		t.Setenv("TAKEN", taken.Addr().String())
		o := only("Listens|Passes")
		expect(t, o, true, "2 test processes")
		o.whole = regexp.MustCompile("sample$")
		expect(t, o, false, "1 test processes", "address already in use")
	})
}
