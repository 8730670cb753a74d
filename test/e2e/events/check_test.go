//go:build linux

package events

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestShellWorkersWaitAndPause(t *testing.T) {
	const file = `limits:
- {name: tokens, rate: 1000/s, burst: 900, max_wait: 1m, max_pause: 2h}
- {name: requests, rate: 1000/s, max_wait: 1m, colocate_with: tokens}
- {name: trial, rate: 1/s, max_pause: 1h, shadow: true}
`
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: patient}).Nodes()[0]
	expectCheck := func(args string, code int, want string) {
		t.Helper()
		c := exec.CommandContext(t.Context(), harness.Binary(t), strings.Fields("check --addr "+n.HTTP+" "+args)...)
		out, err := c.CombinedOutput()
		if c.ProcessState.ExitCode() != code || !regexp.MustCompile(want).Match(out) {
			t.Errorf("%s: %v, output %q, want exit code %d and %q", args, err, out, code, want)
		}
	}
	begin := time.Now()
	expectCheck("requests,tokens k --costs 1,900 --wait", 0, "allowed")
	expectCheck("requests,tokens k --costs 1,500 --wait", 0, "allowed")
	if took := time.Since(begin); took < 500*time.Millisecond {
		t.Errorf("1400 tokens took %v, expected the time in which 500 refill", took)
	}
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"requests,tokens a --costs 1,901 --wait", 1, "a retry with this cost can never succeed"},
		{"trial,tokens a --wait", 2, "not colocated"},
		{"tokens a --pause 30m", 0, "paused, resumes in "},
		{"tokens a", 1, "denied, paused"},
		{"requests,tokens a --costs 1,1 --wait=1m", 1, "denied, paused"},
		{"requests,tokens b --pause 30m", 0, `\(limit tokens`},
		{"requests b --cost 1000", 0, "allowed"},
		{"trial a --pause 30m", 1, "no pause: "},
		{"requests a --pause 30m", 2, "cannot be paused"},
		{"tokens a --pause 0", 2, "at least 1ms"},
		{"tokens a --pause soon", 2, "expected a duration"},
		{"tokens a --pause 1s --cost 2", 2, "--pause .*--cost"},
		{"tokens a --pause 1s --wait=1s", 2, "--pause .*--wait"},
	} {
		expectCheck(c.args, c.code, c.want)
	}
}
