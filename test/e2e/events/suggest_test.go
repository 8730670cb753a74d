//go:build linux

package events

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// spend sends a check with this cost 25 times for each of 40 keys.
func spend(t *testing.T, n *harness.Node, limit string, cost int64) {
	t.Helper()
	var checks []harness.Check
	for i := range 1000 {
		checks = append(checks, harness.Check{Limit: limit, Key: fmt.Sprint("user:", i%40), Cost: &cost})
	}
	if _, err := harness.Checks(t.Context(), n.HTTP, checks); err != nil {
		t.Fatal(err)
	}
}

// followAdvice lets a shell run the command that limits suggest prints, and returns all that both have printed.
func followAdvice(t *testing.T, n *harness.Node, args ...string) string {
	t.Helper()
	advice := n.Command(append([]string{"limits", "suggest"}, args...)...)
	_, rest, _ := strings.Cut(advice, "\n  tokenring limits set ")
	line, _, _ := strings.Cut(rest, "\n")
	shell := exec.CommandContext(t.Context(), "sh", "-c", `"$0" limits set `+line, harness.Binary(t))
	shell.Env = append(os.Environ(), "TOKENRING_ADMIN="+n.Admin)
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Errorf("%v: %s after\n%s", err, out, advice)
	}
	return advice + string(out)
}

func TestTrialLimits(t *testing.T) {
	const file = `limits:
- {name: api, rate: 1000/s, identify: "header:X-Key$a&b'c", secret: true}
- {name: api-trial, rate: 5/h}
- {name: monthly, quota: 9000/month, timezone: Europe/Berlin, anchor_day: 17, secret: true}
- {name: brief, quota: 9000/second}
- {name: login, window: 100/1s, identify: "header:X-User"}
- {name: reports, concurrent: 400, hold: 10m}`
	inBothBackends(t, func(t *testing.T, flags []string) {
		n := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: flags}).Nodes()[0]
		for _, limit := range []string{"api", "api-trial", "monthly", "brief", "login", "reports"} {
			spend(t, n, limit, 1)
		}
		for _, test := range []struct {
			args, never string
			parts       []string
		}{
			{"api", "api-trial:", []string{"api-trial-2: ", "identify: header:X-Key$a&b'c", "secret: true", "shadow: true"}},
			{"api --rate 100/day", "(yours)", []string{"Nothing is predicted for 100/day, since it takes 24h", "api-trial-2: 100/", "secret: true"}},
			{"api-trial", "secret", []string{"api-trial-3: "}},
			{"monthly", "DENIED", []string{"covers at most a day", "usage monthly", "--quota 9000/month --timezone Europe/Berlin --secret --shadow --anchor-day 17"}},
			{"brief", "--rate", []string{"QUOTA", "/second --shadow"}},
			{"login", "--rate", []string{"WINDOW", "/second --identify header:X-User --shadow"}},
			{"reports", "DENIED", []string{"how long slots are held", "--concurrent 400 --hold 10m --shadow"}},
		} {
			out := followAdvice(t, n, strings.Fields(test.args)...)
			if strings.Contains(out, test.never) || slices.ContainsFunc(test.parts, func(part string) bool { return !strings.Contains(out, part) }) {
				t.Errorf("limits suggest %s:\n%s\nexpected %q, and not %q", test.args, out, test.parts, test.never)
			}
		}
	})
}

func TestSuggestForAnEnvoyRule(t *testing.T) {
	rules := filepath.Join(t.TempDir(), "rules.yaml")
	fixture.WriteFile(t, rules, "{domain: shop, descriptors: [{key: user, rate_limit: {unit: day, requests_per_unit: 5}}]}")
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--envoy-config", rules}}).Nodes()[0]
	expectOutput(t, n, "limits suggest envoy:shop.user", 0, "it takes 24h to refill", "shadow_mode: true")
}
