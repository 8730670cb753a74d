//go:build linux && long

package gateways

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
)

// wantLimited expects a visitor to get the home page twice, and the exempt paths without a limit.
func wantLimited(t *testing.T, from, addr string, exempt ...string) {
	t.Helper()
	for i, status := range []int{200, 200, 429} {
		for _, path := range exempt {
			if got := sendRaw(t, from, addr, "GET "+path); got.Status != http.StatusOK {
				t.Errorf("%s got %d", path, got.Status)
			}
		}
		if got := sendRaw(t, from, addr, "GET /"); got.Status != status {
			t.Errorf("request %d got %d, expected %d", i+1, got.Status, status)
		}
	}
}

const (
	flaskSite = `import flask, tokenring.flask
app, client = flask.Flask(__name__), tokenring.Client(["http://127.0.0.1:8080"])
application, limiter = app, tokenring.flask.Limiter(client, app)
app.get("/")(app.get("/health")(lambda: "OK"))
`
	fastAPISite = `import tokenring.fastapi
from fastapi import APIRouter, Depends, FastAPI
from fastapi.staticfiles import StaticFiles
app, router, client = FastAPI(), APIRouter(), tokenring.AsyncClient(["http://127.0.0.1:8080"])
limiter = tokenring.fastapi.Limiter(client, app)
router.get("/{path:path}")(lambda: "OK")
`
	djangoSite = `import tokenring
from django import conf, http, urls
from django.core.wsgi import get_wsgi_application
conf.settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="unused", MIDDLEWARE=[%s],
                        TOKENRING={"client": tokenring.Client(["http://127.0.0.1:8080"]), "choose": choose})
application, urlpatterns = get_wsgi_application(), [urls.re_path("", lambda request: http.HttpResponse())]
`
	expressSite = `const express = require("express"), { Client, rateLimit } = require("tokenring");
const app = express(), client = new Client({ urls: ["http://127.0.0.1:8080"] });
%s
const server = app.get("/", (req, res) => res.end()).listen(Number(process.argv[2]), "127.0.0.1");
`
)

func TestGuideLimitsAllRoutes(t *testing.T) {
	packages.NeedExpress(t)
	term := projectTerminal(t, packages.Linked(t, t.TempDir(), frameworks...), guideLimits)
	term.run(t, "mkdir static; touch static/a.css")
	page := pageBlocks(t, languageGuides...)
	choose, both := page[skipping][0], []string{"/static/a.css", "/health"}
	setup := func(start string) string { return inlineCode(t, "python.md", start) + "\n" }
	choosing := func(start, end string) string { return choose + replaced(t, setup(start), end, ", choose=choose)") }
	const wsgi, asgi = "python3 -m uvicorn --interface wsgi shop:application --port ", "python3 -m uvicorn shop:app --port "
	const node, routes = "node shop.cjs ", "app.include_router(router)"
	for i, c := range []struct {
		name, command, program string
		exempt                 []string
	}{
		{"Flask", wsgi, flaskSite + setup("limiter.limit_all"), nil},
		{"Flask that skips", wsgi, flaskSite + choosing("limiter.limit_all", `, "api")`), both},
		{"Django", wsgi, choose + fmt.Sprintf(djangoSite, setup(`"tokenring.django`)), both},
		{"WSGI", wsgi, flaskSite + choosing("application = ", ")"), both},
		{"ASGI", asgi, fastAPISite + choosing("app.add_middleware", ")") + routes, both},
		{"FastAPI", asgi, fastAPISite + setup("app = FastAPI") + routes, nil},
		{"FastAPI that skips", asgi, fastAPISite + page[skipping][1], both},
		{"Express", node, fmt.Sprintf(expressSite, inlineCode(t, "nodejs.md", "app.use(")), nil},
		{"Express that skips", node, fmt.Sprintf(expressSite, page[skipping][2]), both},
	} {
		t.Run(c.name, func(t *testing.T) {
			term.saveProgram(t, map[bool]string{false: "shop.py", true: "shop.cjs"}[c.command == node], c.program)
			addr := term.startOnPort(t, c.command)
			wantLimited(t, fmt.Sprint("127.0.45.", i+1), addr, c.exempt...)
		})
	}
	term.saveProgram(t, "shop.cjs", fmt.Sprintf(expressSite, page["Shut down"][0])+`server.on("listening", () => process.kill(process.pid));`)
	term.run(t, node+"0") // fails if the signal kills it
}

func TestGuideProbesARoute(t *testing.T) {
	packages.NeedExpress(t)
	term := projectTerminal(t, packages.Linked(t, t.TempDir(), frameworks...), "limits: [{name: exports, rate: 1/h, burst: 500}]")
	page := pageBlocks(t, languageGuides...)
	// Without a login, the key is the client's address.
	route := func(i int, user, nobody string) string { return replaced(t, page["Limit a route"][i], user, nobody) }
	fastAPI := fastAPISite + route(0, "current_user_id", "None")
	django := "from django.http import HttpResponse\nchoose = None\n" + fmt.Sprintf(djangoSite, "") + route(2, "request.user.pk", "None")
	const uvicorn = "python3 -m uvicorn --no-proxy-headers "
	for _, c := range []struct{ name, file, program, command string }{
		{"FastAPI", "fast.py", fastAPI, uvicorn + "fast:app --port "},
		{"Flask", "app.py", flaskSite + route(1, "g.user.id", "None"), "python3 -m flask run --port "},
		{"Django", "shop.py", django + `urlpatterns = [urls.path("export", export)]`, uvicorn + "--interface wsgi shop:application --port "},
		{"Express", "shop.cjs", fmt.Sprintf(expressSite, route(3, "req.user.id", "undefined")), "node shop.cjs "},
	} {
		command := regexp.MustCompile(".*" + c.name).FindString(strings.Join(page["Verify the limit"], ""))
		term.saveProgram(t, c.file, c.program)
		term.run(t, aimedAt(t, command, term.startOnPort(t, c.command)))
	}
	wantVerdict(t, forgedAddress, "http://"+term.startOnPort(t, "python3 -m uvicorn fast:app --port ")+"/export")
}

const djangoLogin = `import unicodedata, django, tokenring.testing
from django.conf import settings
settings.configure(
    ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="unused", TOKENRING={"client": tokenring.Client(["http://127.0.0.1:8080"])},
    INSTALLED_APPS=["django.contrib." + name for name in ("auth", "contenttypes", "sessions")],
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"], PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "DIRS": ["."]}])
django.setup()
from django.contrib.auth.views import LoginView, UserModel
from django.core import management
from django.test import Client, override_settings
from django.urls import path
from django.utils.decorators import method_decorator
from tokenring.django import limit
%s
whole = limit(["login-user", "login-address"], key=login_keys, counts=lambda status: status != 302)
flood = limit("login-user", counts=lambda status: status < 500)
urlpatterns = [path("ann", Login.as_view()), path("abe", whole(LoginView.as_view())), path("flood", flood(LoginView.as_view()))]
management.call_command("migrate", verbosity=0)
for user in "ann", "abe":
    UserModel.objects.create_user(user, password="right")
    post = lambda name, password: Client().post("/" + user, {"username": name, "password": password}).status_code
    print(*{(Client().get("/" + user).status_code, post(user, "right")) for _ in range(7)}, end=" ")
    print(*(post(name, "guess") for name in (user, user.upper(), " " + user, "\uff41" + user[1:], user)), post(user, "right"))
print(*(Client().get("/flood").status_code for _ in range(6)))
fake = tokenring.testing.FakeClient()
with %s:
    print(post(user, "right"))
`

// The guide's view is tried, then one that is limited in all its methods, then a limit against floods, and then a fake client.
func TestGuideProtectsTheLoginOfDjango(t *testing.T) {
	term := projectTerminal(t, packages.Linked(t, t.TempDir(), "django"), readDoc(t, "example/limits.yaml"))
	term.saveProgram(t, "login.py", fmt.Sprintf(djangoLogin, examples(t, "Limit the login route")[2], inlineCode(t, "python.md", "override_settings")))
	const five = "200 200 200 200 200 429\n"
	want := strings.Repeat("(200, 302) "+five, 2) + five + "302\n"
	if got := string(term.run(t, "mkdir registration; touch registration/login.html; python3 login.py")); got != want {
		t.Errorf("got\n%sexpected\n%s", got, want)
	}
}

const goSite = `package main
import ("context"; "fmt"; "net"; "net/http"; "strings"; "time")
import ("github.com/tokenring/tokenring/node/limits"; "github.com/tokenring/tokenring/transport/client"; "github.com/tokenring/tokenring/transport/embedded")
var ctx, hostname = context.Background(), "shop-1"
var set, _ = limits.Parse([]byte(%q), limits.Allow)
var peer, _ = net.Listen("tcp", "127.0.0.1:0")
var home = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
func main() { go func() { panic(remote(home)) }(); panic(embed(home)) }
func remote(handler http.Handler) error { %s }
func embed(handler http.Handler) error { %s; go skip(n.Client(), home); return http.ListenAndServe(%q, handler) }
func skip(c *client.Client, handler http.Handler) { %s; panic(http.ListenAndServe(%q, handler)) }
`

func TestGuideInGo(t *testing.T) {
	t.Parallel()
	page, term := pageBlocks(t, languageGuides...), newTerminal(t, guideLimits)
	addrs := []string{harness.FreeAddr(t), harness.FreeAddr(t), harness.FreeAddr(t)}
	remote := replaced(t, page["Limit all routes"][0], `":3000"`, `"`+addrs[0]+`"`)
	remote = replaced(t, remote, `127.0.0.1:8081", "127.0.0.1:8091", "127.0.0.1:8101"}`, term.node.GRPC+`"}, Timeout: time.Minute`)
	embed := replaced(t, page["Embedded node"][0], `"shop-headless:7946"}`, `}, Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: peer}`)
	term.save(t, "main.go", fmt.Sprintf(goSite, guideLimits, remote, embed, addrs[1], page[skipping][3], addrs[2]))
	term.build(t, "shop")
	term.start(t, "./shop", addrs[0])
	for i, exempt := range [][]string{nil, nil, {"/static/a.css", "/health"}} {
		waitListening(t, "shop", addrs[i])
		wantLimited(t, fmt.Sprint("127.0.46.", i+1), addrs[i], exempt...)
	}
	term.run(t, replaced(t, page["Verify the limit"][2], "127.0.0.1:3000", addrs[0]))
}

// Each call in the table of operations runs with the names that it leaves open. A wrong argument would raise.
func TestGuideOperations(t *testing.T) {
	day := fmt.Sprint(time.Now().UTC().AddDate(0, 0, 14).Day()) // no period ends during the test
	term := projectTerminal(t, packages.Linked(t, t.TempDir()), `limits: [{name: api, rate: 9/s}, {name: rps, rate: 9/s},
  {name: tokens, quota: 9000/month, anchor_day: `+day+`}, {name: vendor, rate: 9/s, max_pause: 1m}, {name: reports, concurrent: 9}]`)
	python := `import tokenring, types
limiter, key, used, response = tokenring.Client(["http://127.0.0.1:8080"]), "python", 7, types.SimpleNamespace(headers={})
result = limiter.check("tokens", key)
`
	node := `import { Client } from "tokenring";
const limiter = new Client({ urls: ["http://127.0.0.1:8080"] }), key = "node", limit = "tokens", used = 7, cost = 340, headers = {};
const result = await limiter.check({ limit, key }), { period } = result, { signal } = new AbortController();
`
	_, table, _ := strings.Cut(readDoc(t, "clients.md"), "| Task | Python | Node.js |\n|---|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	call := regexp.MustCompile("`(?:with limiter.)?(\\w+\\([^`]*\\))[^`]*`")
	for row := range strings.Lines(table) {
		cells := strings.Split(row, "|")
		for _, found := range call.FindAllStringSubmatch(cells[2], -1) {
			python += "limiter." + strings.ReplaceAll(found[1], "...", "'tokens', key") + "\n"
		}
		for _, found := range call.FindAllStringSubmatch(cells[3], -1) {
			node += "await limiter." + strings.NewReplacer("=> ...", "=> 0", "...", "limit, key").Replace(found[1]) + ";\n"
		}
	}
	term.saveProgram(t, "calls.py", python+"print(limiter.check('tokens', key, cost=0).remaining)")
	term.saveProgram(t, "calls.mjs", node+"console.log((await limiter.check({ limit, key, cost: 0 })).remaining);")
	if got := string(term.run(t, "python3 calls.py; node calls.mjs")); got != "8153\n8153\n" { // 500, 1, 7 and 340 are taken, and 1 is refunded
		t.Errorf("the tokens that are left: %q", got)
	}
}
