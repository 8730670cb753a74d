package repository

import (
	"os/exec"
	"strings"
	"testing"
)

// A failed stage fails .ci/run, and hides no other. One that could check nothing is not reported as passed.
func TestStagesOfCI(t *testing.T) {
	for _, c := range []struct {
		stages, want string
		passes       bool
	}{
		{"stage a true; beside stage b true", "a: passed|b: passed", true},
		{"stage a false; stage b false; stage c true", "a: FAILED|b: FAILED|c: passed", false},
		{"beside stage a false; stage b true", "a: FAILED|b: passed", false},
		{"beside stage a idly 19 false; stage b idly 19 true", "a: FAILED|b: passed", false},
		{"beside stage a exit 1; stage b true", "b: passed|1 of 2 stages", false},
		{`stage a false; rm "$results"`, "1 of 1 stages", false},
		{"stage a sh -c 'exit 77'", "a: skipped", true},
		{"docker() { false; }; stage a with_docker false", "a: skipped", true},
		{"docker() { true; }; stage a with_docker false; stage b with_docker true", "a: FAILED|b: passed", false},
	} {
		out, err := exec.CommandContext(t.Context(), "bash", "-c", "source ../../.ci/stages.sh; "+c.stages+"; finish").CombinedOutput()
		_, results, _ := strings.Cut(string(out), "== results")
		for want := range strings.SplitSeq(c.want, "|") {
			if !strings.Contains(results, want) || (err == nil) != c.passes {
				t.Errorf("%s: %v, want %q and to pass: %t, in:\n%s", c.stages, err, want, c.passes, out)
			}
		}
	}
}
