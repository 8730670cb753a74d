//go:build linux && long

package clients

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
)

func replaceIn(t *testing.T, file, before, after string) {
	text, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(file, bytes.Replace(text, []byte(before), []byte(after), 1), 0o600))
}

// The tests of the released packages are programs that were written against them.
func TestReleasedPrograms(t *testing.T) {
	// Two tests of v0.4.0 are left out: test_nagle_is_off reaches into the private connection pool, and test_silent_node expects
	// charges to outlast their timeout.
	selections := map[string][]string{
		"72a1f5d": {"-k", "*Arguments*", "-k", "*Async.test_[!s]*", "-k", "*several*", "-k", "*Sync.test_[!n]*"},
		"1a945fd": nil, "3f8ebd6e": nil,
	}
	for commit, selection := range selections {
		t.Run(commit, func(t *testing.T) {
			n, dir := startNode(t), t.TempDir()
			if commit == "3f8ebd6e" {
				must(t, os.CopyFS(dir, os.DirFS(filepath.Join(released.Source(t, commit), "test/e2e/clients/testdata"))))
			} else {
				must(t, os.CopyFS(dir, os.DirFS(filepath.Join(released.Source(t, commit), "test/clients/testdata"))))
				// v0.5.0 expects an error from a pause in an outage. That was a fault under every policy but this one.
				replaceIn(t, filepath.Join(dir, "python_test.py"), `both = FakeClient({"tokens": 10}`, `both = FakeClient({"tokens": 10}, on_failure="raise"`)
				replaceIn(t, filepath.Join(dir, "nodejs_test.mjs"), `{ tokens: 10 }, logger }), both`, `{ tokens: 10 }, logger, onFailure: "throw" }), both`)
			}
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

// Such a node ignores the header Prefer.
func TestClientsBesideAnOldNode(t *testing.T) {
	cluster := harness.New(t, harness.Config{Nodes: 1, Limits: limits})
	n := cluster.Nodes()[0]
	n.Program = harness.Released(t, "56d3547")
	n.Start()
	cluster.WaitReady()
	each(t, overHTTP, func(t *testing.T, d *driver) {
		b, loss := startBalancer(t, n), losses["502"]
		c := b.connect(d, "raise", 2)
		for _, run := range []scenario{plansAndCosts, dryRun, waiting, estimates, renewal} {
			run(t, c, n)
		}
		lenient, both := b.connect(d, "allow", 1), check{Limits: []string{"rps", "twenty"}, Key: "old"}
		paused, waited := lenient.pause(both, time.Minute), lenient.call("wait", both)
		if paused.Failure != "invalid_argument" || waited.Failure != "invalid_argument" || fixture.Peek(t, n, "rps", d.key("old")).Remaining != 5 {
			t.Errorf("a pause: %+v, and a wait for two limits: %+v, expected refusals that take nothing", paused, waited)
		}
		b.lose.Store(&loss)
		if r := c.call("check", check{Limit: "quota", Key: "k"}); r.Failure != "in doubt" || fixture.Peek(t, n, "quota", d.key("k")).Used != 1 {
			t.Errorf("a take whose response was lost: %+v, expected it to count once", r)
		}
	})
}
