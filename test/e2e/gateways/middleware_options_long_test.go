//go:build linux && long

package gateways

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/repo"
	goclient "github.com/tokenring/tokenring/transport/client"
)

const optionsPage = "middleware.md"

// optionSites has a server for each language. It has one application for each example, which the header X-Example selects.
var optionSites = map[string]struct{ program, example string }{
	"python": {`import sys, flask, tokenring.flask, tokenring.wsgi, wsgiref.simple_server
apps, client = {}, tokenring.Client(["http://127.0.0.1:8080"])
%s
serve = lambda environ, start: apps[environ["HTTP_X_EXAMPLE"]](environ, start)
wsgiref.simple_server.make_server("127.0.0.1", int(sys.argv[1]), serve).serve_forever()
`, `app = flask.Flask(__name__)
app.get("/<page>")(lambda page: ("", 500 if page == "error" else 200))
limiter = tokenring.flask.Limiter(client, app)
%s
apps[%q] = app
`},
	"js": {`const express = require("express"), { Client, SKIP, rateLimit } = require("tokenring");
const apps = {}, client = new Client({ urls: ["http://127.0.0.1:8080"] });
%s
require("http").createServer((req, res) => apps[req.headers["x-example"]](req, res)).listen(Number(process.argv[2]), "127.0.0.1");
`, `{ const app = express(); %s; apps[%q] = app.use((req, res) => res.sendStatus(req.path === "/error" ? 500 : 200)); }
`},
	"go": {`package main
import ("net/http"; "net/netip"; "os"; "time")
import ("github.com/tokenring/tokenring/transport/client"; "github.com/tokenring/tokenring/transport/identity")
var apps = map[string]http.Handler{}
var site http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { if r.URL.Path == "/error" { w.WriteHeader(500) } })
func serve(w http.ResponseWriter, r *http.Request) { apps[r.Header.Get("X-Example")].ServeHTTP(w, r) }
func main() {
	c, err := client.New(client.Config{Addrs: os.Args[1:2], Timeout: time.Minute})
	if err != nil { panic(err) }
	c.Start()
	%s
	panic(http.ListenAndServe("127.0.0.1:"+os.Args[2], http.HandlerFunc(serve)))
}
`, "{ handler := site\n%s\napps[%q] = handler }\n"},
}

// A pageVisit is a request, and the statuses that it gets when it is repeated.
type pageVisit struct {
	path, header string
	statuses     []int
}

// optionVisits has requests that would get other statuses without the option.
var optionVisits = map[string][]pageVisit{
	"client":           {{"/a", "", []int{200, 429}}},
	"limit":            {{"/a", "", []int{200, 200, 429}}},
	"key":              twoVisitors("X-Account: key-"),
	"cost":             {{"/a", "", []int{200, 429}}},
	"choose":           append(twoVisitors("X-Account: choose-"), pageVisit{"/health", "", []int{200, 200, 200}}),
	"counts":           {{"/error", "", []int{500, 500, 500}}, {"/a", "", []int{200, 200, 429}}},
	"trusted_proxies":  twoVisitors("X-Forwarded-For: 192.0.2."),
	"client_ip_header": twoVisitors("X-Real-IP: 198.51.100."),
	"denied":           {{"/a", "", []int{200, 200, 303}}},
}

func twoVisitors(header string) []pageVisit {
	return []pageVisit{{"/a", header + "1", []int{200, 200, 429}}, {"/a", header + "2", []int{200}}}
}

func TestMiddlewareOptionExamples(t *testing.T) {
	packages.NeedExpress(t)
	code, options := map[string]string{}, map[string][]string{}
	for _, b := range manual.Blocks(t, repo.Path("docs", optionsPage)) {
		option := strings.Trim(b.Heading, "`")
		site, known := optionSites[b.Language]
		if !known || optionVisits[option] == nil {
			t.Fatalf("no test runs this block:\n%s", b.Text)
		}
		code[b.Language] += fmt.Sprintf(site.example, strings.ReplaceAll(b.Text, "10.0.1.", "127.0.47."), option)
		options[b.Language] = append(options[b.Language], option)
	}
	for language, site := range optionSites {
		t.Run(language, func(t *testing.T) {
			addr := startOptionSite(t, language, fmt.Sprintf(site.program, code[language]))
			for i, option := range options[language] {
				for _, visit := range optionVisits[option] {
					visit.send(t, fmt.Sprint("127.0.47.", i+1), addr, option)
				}
			}
		})
	}
}

func startOptionSite(t *testing.T, language, program string) (addr string) {
	const limits = "limits: [{name: api, rate: 1/h, burst: 2}, {name: default, rate: 1/h, burst: 1}]"
	if language == "go" {
		term := newTerminal(t, limits)
		term.save(t, "main.go", program)
		term.build(t, "shop")
		return term.startOnPort(t, "./shop "+term.node.GRPC+" ")
	}
	term := projectTerminal(t, packages.Linked(t, t.TempDir(), "flask"), limits)
	command := map[string]string{"python": "python3 shop.py ", "js": "node shop.cjs "}[language]
	term.saveProgram(t, strings.Fields(command)[1], program)
	return term.startOnPort(t, command)
}

func (v pageVisit) send(t *testing.T, from, addr, option string) {
	t.Helper()
	headers := []string{"X-Example: " + option}
	if v.header != "" {
		headers = append(headers, v.header)
	}
	for i, want := range v.statuses {
		if got := sendRaw(t, from, addr, "GET "+v.path, headers...); got.Status != want {
			t.Errorf("%s %q: request %d got %d, expected %d", v.path, headers, i+1, got.Status, want)
		}
	}
}

// listOptions prints the options of FastAPI, Flask, Django, ASGI and WSGI, with one line for each.
const listOptions = `python3 - <<'END'
import inspect
from tokenring import asgi, django, fastapi, flask, wsgi
def options(*functions):
    return {name for f in functions for name in inspect.signature(f).parameters} - {"self", "app", "routes"}
print(*options(fastapi.Limiter, fastapi.Limiter.limit))
print(*options(flask.Limiter, flask.Limiter.limit, flask.Limiter.limit_all))
print(*options(django.limit), *django._NAMES)
print(*options(asgi.RateLimitMiddleware))
print(*options(wsgi.RateLimitMiddleware))
END`

func TestEveryMiddlewareOptionIsDocumented(t *testing.T) {
	page, columns := readDoc(t, optionsPage), map[int][]string{}
	for _, row := range regexp.MustCompile(`(?m)^\| \[.*\]\(#(\w+)\) \| (.*) \|$`).FindAllStringSubmatch(page, -1) {
		_, section, _ := strings.Cut(page, "\n## `"+row[1]+"`\n")
		section, _, _ = strings.Cut(section, "\n## ")
		for _, part := range []string{"**Type:**", "**Default:**", "```"} {
			if !strings.Contains(section, part) {
				t.Errorf("%s has no section with %s", row[1], part)
			}
		}
		for i, cell := range strings.Split(row[2], " | ") {
			if strings.HasPrefix(cell, "`") {
				columns[i] = append(columns[i], strings.Trim(cell, "`"))
			}
		}
	}
	set := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	wantColumn := func(column int, options []string) {
		t.Helper()
		if !slices.Equal(set(columns[column]), set(options)) {
			t.Errorf("the page has the options %q, and the code has %q", set(columns[column]), set(options))
		}
	}
	const views, servers, express, golang = 0, 1, 2, 3

	python := strings.Split(packages.Linked(t, t.TempDir(), frameworks...).Shell(t, listOptions), "\n")
	for i, column := range []int{views, views, views, servers, servers} {
		wantColumn(column, strings.Fields(python[i]))
	}

	_, accepted, _ := strings.Cut(readDoc(t, "../transport/client/nodejs/lib/guard.js"), `const OPTIONS = ["`)
	accepted, _, _ = strings.Cut(accepted, `"]`)
	wantColumn(express, strings.Split(accepted, `", "`))

	for _, config := range []any{goclient.HTTPConfig{}, goclient.GRPCConfig{}} {
		var fields []string
		for field := range reflect.TypeOf(config).Fields() {
			fields = append(fields, field.Name)
		}
		wantColumn(golang, fields)
	}
}
