//go:build linux && long

package gateways

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/packages"
)

var frameworks = []string{"flask", "fastapi", "uvicorn", "django", "httpx"}

func TestRecipesWithThePackages(t *testing.T) {
	p := packages.Installed(t, t.TempDir(), frameworks...)
	t.Run("first check", func(t *testing.T) { firstCheck(t, p) })
	t.Run("routes and fakes", func(t *testing.T) { routesAndFakes(t, p) })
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

// otherNodes are those of a local cluster that a terminal lacks.
const otherNodes = `, "http://127.0.0.1:8090", "http://127.0.0.1:8100"`

// saveExample writes the example application, with the terminal's node as its only one, and more code at the end of app.py.
func (term terminal) saveExample(t *testing.T, more string) {
	t.Helper()
	app := replaced(t, readDoc(t, "example/app.py"), otherNodes, "")
	term.save(t, "app.py", replaced(t, app, "Client(NODES", "Client(NODES, timeout=60")+more)
	term.save(t, "plans.py", readDoc(t, "example/plans.py"))
	term.save(t, "invoices.py", replaced(t, readDoc(t, "example/invoices.py"), "127.0.0.1:8082", term.node.Admin))
}

func firstCheck(t *testing.T, p packages.Project) {
	page := pageBlocks(t, languageGuides...)
	blocks, term := page["First check"], projectTerminal(t, p, "limits: [{name: unused, rate: 1/s}]")
	term.saveProgram(t, "first.py", blocks[0])
	term.saveProgram(t, "first.mjs", blocks[1])
	if got := string(term.run(t, "python3 first.py 2>&1; node first.mjs 2>&1")); got != "True 9\ntrue 9\n" {
		t.Errorf("the first checks printed %q", got)
	}
}

// routesAndFakes runs the examples for routes, each between what it leaves to the reader and three requests with a fake client.
func routesAndFakes(t *testing.T, p packages.Project) {
	page, term := pageBlocks(t, languageGuides...), projectTerminal(t, p, "limits: [{name: unused, rate: 1/s}]")
	const python = "import tokenring, tokenring.testing, types\nuser, fake = types.SimpleNamespace(id=7, pk=7), tokenring.testing.FakeClient({'exports': 2})\n"
	const report = "\nprint(*(get().status_code for _ in range(3)), *fake.calls[0].keys)"
	for i, around := range [][2]string{
		{python + "from fastapi import Depends, FastAPI, testclient\napp, current_user_id = FastAPI(), lambda: 7\n",
			"limiter.client, get = fake, lambda: testclient.TestClient(app).get('/export')" + report},
		{python + "from flask import Flask\napp, g = Flask('app'), types.SimpleNamespace(user=user)\n",
			"limiter.client, get = fake, lambda: app.test_client().get('/export')" + report},
		{python + "from django.conf import settings\nfrom django.http import HttpResponse\nsettings.configure(TOKENRING={'client': fake})\n",
			"get = lambda: export(types.SimpleNamespace(user=user, META={}))" + report},
		{`const app = require("express")().use((req, res, next) => next(void (req.user = { id: 7 })));
const { rateLimit } = require("tokenring"), client = new (require("tokenring/testing").FakeClient)({ limits: { exports: 2 } });
`, `const server = app.listen(0, "127.0.0.1", async () => {
  const get = async () => (await fetch("http://127.0.0.1:" + server.address().port + "/export")).status;
  console.log([await get(), await get(), await get(), ...client.calls[0].keys].join(" "));
  process.exit();
});`},
	} {
		command := []string{"python3 -W ignore route.py", "node route.cjs"}[i/3]
		term.save(t, command[strings.LastIndex(command, " ")+1:], around[0]+page["Limit a route"][i]+around[1])
		if got := string(term.run(t, command+" 2>&1")); got != "200 200 429 7\n" {
			t.Errorf("example %d of a route printed %q", i+1, got)
		}
	}
	term.save(t, "fake.py", page["Test without a node"][0])
	term.save(t, "fake.mjs", page["Test without a node"][1])
	if got := string(term.run(t, "python3 fake.py 2>&1; node fake.mjs 2>&1")); got != "True False ['a']\nfalse [ 'user:1' ]\n" {
		t.Errorf("the fake clients printed %q", got)
	}
}
