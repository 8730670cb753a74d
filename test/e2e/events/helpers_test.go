//go:build linux

// Package events tests the feed of events, key show and limits suggest with real nodes.
package events

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
)

func TestMain(m *testing.M) { harness.Main(m) }

// patient keeps a busy machine from degrading a response.
var patient = []string{"--forward-timeout", "20s"}

func inBothBackends(t *testing.T, test func(t *testing.T, flags []string)) {
	t.Run("cluster", func(t *testing.T) { test(t, patient) })
	t.Run("redis", func(t *testing.T) {
		test(t, slices.Concat(patient, fixture.RedisMode(redistest.Start(t).URL())))
	})
}

type event struct {
	ID, Type, Limit, Key, Plan, Node string
	Reason, Parameters, Period       string
	Time, Until                      time.Time
	Count, Percent, Used, Quota      int
	Shadow                           bool
}

type page struct {
	Events         []event
	NextCursor     string `json:"next_cursor"`
	More, Complete bool
	Gaps           []struct{ Reason, Node string }
}

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v: %.300s", err, text)
	}
	return v
}

func read(t *testing.T, n *harness.Node, query string) page {
	t.Helper()
	return decode[page](t, n.Operate("GET", "/v1/events?"+query, ""))
}

// tally adds up the events that have the same description.
func tally(events []event) (lines []string) {
	counts := map[string]int{}
	for _, e := range events {
		text := fmt.Sprint(e.Type, " ", e.Limit, " ", e.Key, " ", e.Plan, " ", e.Reason)
		if e.Shadow {
			text += " shadow"
		}
		if e.Type == "threshold" {
			text += fmt.Sprint(e.Percent, "% of ", e.Quota)
		}
		counts[strings.Join(strings.Fields(text), " ")] += max(e.Count, 1)
	}
	for _, text := range slices.Sorted(maps.Keys(counts)) {
		lines = append(lines, fmt.Sprint(text, ": ", counts[text]))
	}
	return lines
}

func expectTally(t *testing.T, events []event, want ...string) {
	t.Helper()
	if got := tally(events); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("the events are\n%s\nexpected\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// send sends a check so many times at once, through all nodes in turn, and returns how many were allowed.
func send(t *testing.T, nodes []*harness.Node, times int, c harness.Check) (allowed int) {
	t.Helper()
	var callers sync.WaitGroup
	var mu sync.Mutex
	for i := range times {
		callers.Go(func() {
			a, err := nodes[i%len(nodes)].Check(t.Context(), c)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				t.Error(err)
			} else if a.Allowed {
				allowed++
			}
		})
	}
	callers.Wait()
	return allowed
}

// run runs a command of a binary against a node, and returns all that it prints and its exit code.
func run(t *testing.T, binary string, n *harness.Node, args ...string) (string, int) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), binary, append(args, "--admin", n.Admin)...).CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return string(out), exit.ExitCode()
	} else if err != nil {
		t.Fatal(err)
	}
	return string(out), 0
}

// expectOutput runs a command line, which has no spaces within an argument, and returns its output.
func expectOutput(t *testing.T, n *harness.Node, line string, code int, parts ...string) string {
	t.Helper()
	out, got := run(t, harness.Binary(t), n, strings.Fields(line)...)
	if got != code || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(out, part) }) {
		t.Errorf("tokenring %s: exit code %d and\n%s\nexpected %d and %q", line, got, out, code, parts)
	}
	return out
}

// expectError runs a command line that must exit with 1, and compares its output with the recorded one.
func expectError(t *testing.T, n *harness.Node, line string) {
	t.Helper()
	golden.Text(t, line, expectOutput(t, n, line, 1), n.Admin, "ADMIN")
}

// expectWarning runs a command line that must succeed with warnings, and compares those with the recorded ones.
func expectWarning(t *testing.T, n *harness.Node, line string, parts ...string) {
	t.Helper()
	out := expectOutput(t, n, line, 0, append(parts, "warning: ")...)
	warnings := regexp.MustCompile(`warning: .*`).FindAllString(out, -1)
	golden.Text(t, line, strings.Join(warnings, "\n"))
}
