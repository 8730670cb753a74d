//go:build linux

package gateways

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/test/packages"
)

var frameworks = []string{"flask", "fastapi", "uvicorn"}

func TestRecipesWithThePackages(t *testing.T) {
	long.Only(t)
	recipesWith(t, packages.Installed(t, t.TempDir(), false, frameworks...))
}

func TestRecipesWithPythonFromGit(t *testing.T) {
	long.Only(t)
	recipesWith(t, packages.Installed(t, t.TempDir(), true, frameworks...))
}

func recipesWith(t *testing.T, p packages.Project) {
	t.Run("first check", func(t *testing.T) { firstCheck(t, p) })
	t.Run("login", func(t *testing.T) { login(t, p) })
	t.Run("LLM budget", func(t *testing.T) { llmBudget(t, p) })
	t.Run("SaaS", func(t *testing.T) { saasMiddleware(t, p) })
}

// projectTerminal returns a terminal in which the packages are installed.
func projectTerminal(t *testing.T, p packages.Project, limits string) terminal {
	term := newTerminal(t, limits)
	term.dir, term.env = p.Dir, p.Env
	return term
}

// saveProgram writes a program that has a client, with a timeout that a busy machine does not reach.
func (term terminal) saveProgram(t *testing.T, name, text string) {
	t.Helper()
	timeout := ", timeout: 60000"
	if strings.HasSuffix(name, ".py") {
		timeout = ", timeout=60"
	}
	term.save(t, name, replaced(t, text, `:8080"]`, `:8080"]`+timeout))
}

func firstCheck(t *testing.T, p packages.Project) {
	page := pageBlocks(t, "clients.md")
	blocks, term := page["First check"], projectTerminal(t, p, "limits: [{name: unused, rate: 1/s}]")
	if len(blocks) != 2 {
		t.Fatalf("docs/clients.md has code blocks that no test runs: %v", page)
	}
	term.saveProgram(t, "first.py", blocks[0])
	term.saveProgram(t, "first.mjs", blocks[1])
	if got := string(term.run(t, "python3 first.py 2>&1; node first.mjs 2>&1")); got != "True 9\ntrue 9\n" {
		t.Errorf("the first checks printed %q", got)
	}
}
