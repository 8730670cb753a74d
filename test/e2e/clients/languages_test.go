//go:build linux

package clients

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/released"
)

func TestEachLanguage(t *testing.T) {
	n, p := startNode(t), project(t, "fastapi", "httpx", "flask", "django")
	p.Env = append(p.Env, "NODE=http://"+n.HTTP)
	for program, file := range map[string]string{p.Python: "python_test.py", p.Node: "nodejs_test.mjs"} {
		if out, err := p.Command(t, program, file).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", file, err, out)
		}
	}
}

// releasedProject returns a project with the packages of v0.4.0, the first release that has them.
func releasedProject(t *testing.T) packages.Project {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata")))
	return packages.LinkedTo(t, released.Source(t, "72a1f5d"), dir, "httpx")
}

func replaceIn(t *testing.T, file, before, after string) {
	text, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(file, bytes.Replace(text, []byte(before), []byte(after), 1), 0o600))
}

// The tests of the released packages are programs that were written against them.
func TestReleasedPrograms(t *testing.T) {
	long.Only(t)
	// Two tests of v0.4.0 are left out: test_nagle_is_off reaches into the private connection pool, and test_silent_node expects
	// charges to outlast their timeout.
	selections := map[string][]string{
		"72a1f5d": {"-k", "*Arguments*", "-k", "*Async.test_[!s]*", "-k", "*several*", "-k", "*Sync.test_[!n]*"},
		"1a945fd": nil,
	}
	for commit, selection := range selections {
		t.Run(commit, func(t *testing.T) {
			n, dir := startNode(t), t.TempDir()
			must(t, os.CopyFS(dir, os.DirFS(filepath.Join(released.Source(t, commit), "test/clients/testdata"))))
			// v0.5.0 expects an error from a pause in an outage. That was a fault under every policy but this one.
			replaceIn(t, filepath.Join(dir, "python_test.py"), `both = FakeClient({"tokens": 10}`, `both = FakeClient({"tokens": 10}, on_failure="raise"`)
			replaceIn(t, filepath.Join(dir, "nodejs_test.mjs"), `{ tokens: 10 }, logger }), both`, `{ tokens: 10 }, logger, onFailure: "throw" }), both`)
			p := packages.Linked(t, dir, "fastapi", "httpx", "flask", "django")
			p.Env = append(p.Env, "NODE=http://"+n.HTTP)
			python := append([]string{p.Python, "python_test.py"}, selection...)
			for _, args := range [][]string{python, {p.Node, "nodejs_test.mjs"}} {
				if out, err := p.Command(t, args[0], args[1:]...).CombinedOutput(); err != nil {
					t.Errorf("%s: %v\n%s", args[1], err, out)
				}
			}
		})
	}
}

func TestSpeedOfACheck(t *testing.T) {
	speed.Only(t)
	n, projects := startNode(t), []packages.Project{releasedProject(t), project(t)}
	for _, name := range overHTTP {
		var took [2][]float64
		for round := range 10 {
			p := projects[round%2]
			program, file := p.Python, "bench.py"
			if name == "nodejs" {
				program, file = p.Node, "bench.mjs"
			}
			out, err := p.Command(t, program, file, name, "http://"+n.HTTP, "21").CombinedOutput()
			micros, parseErr := strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
			if err != nil || parseErr != nil {
				t.Fatalf("%s: %v\n%s", name, err, out)
			}
			took[round%2] = append(took[round%2], micros)
		}
		before, now := slices.Sorted(slices.Values(took[0]))[2], slices.Sorted(slices.Values(took[1]))[2]
		if t.Logf("%s: a check takes %.0f µs, and %.0f µs in v0.4.0", name, now, before); now > before {
			t.Error("expected it to be no slower")
		}
	}
}
