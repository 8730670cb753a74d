//go:build linux

package gateways

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A page of another site sends its requests in two steps: its browser asks first whether it may, which costs
// nothing, and the page can read a denial.
func TestPagesOfOtherSites(t *testing.T) {
	nodes := startNodes(t)
	for i, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			g := s.start(t, nodes, s.patient)
			c := newClient(t, []string{"127.0.21.1", "127.0.21.2", "127.0.21.3"}[i])
			for n := range burst + 2 {
				if got := c.send(http.MethodOptions, g.url("/"), "", "Origin", "https://shop.example", "Access-Control-Request-Method", "PUT"); got.Status != http.StatusOK {
					t.Errorf("the browser's question %d got %d", n+1, got.Status)
				}
				got := c.get(g.url("/"), "Origin", "https://shop.example")
				want, origin := http.StatusOK, ""
				if n >= burst {
					want, origin = http.StatusTooManyRequests, "https://shop.example"
				}
				exposed := got.Header.Get("Access-Control-Expose-Headers")
				if got.Status != want || got.Header.Get("Access-Control-Allow-Origin") != origin || strings.Contains(exposed, "Retry-After") != (origin != "") {
					t.Errorf("request %d got %d %v, want %d that %q may read", n+1, got.Status, got.Header, want, origin)
				}
				for name, value := range map[string]string{"Access-Control-Allow-Credentials": "true", "Vary": "*"} {
					if (got.Header.Get(name) == value) != (n >= burst) {
						t.Errorf("request %d got %d with %s %q", n+1, got.Status, name, got.Header.Get(name))
					}
				}
			}
		})
	}
}

// Any origin may read a denial, also with cookies. An error page from the application could have the visitor's data.
func TestNginxSharesNoPageOfTheApplication(t *testing.T) {
	node := startDenyingNode(t)
	for page, shared := range map[string]bool{"return 200 sorry;": true, "proxy_pass http://APPLICATION;": false} {
		s := nginxPasted("", "error_page 429 /busy; location = /busy { "+page+" }", "", nil)
		got := sendRaw(t, stranger, s.open(t, node, "default").addr, "GET /", pageOrigin)
		for _, name := range []string{"Access-Control-Allow-Origin", "Access-Control-Allow-Credentials"} {
			if got.Status != http.StatusTooManyRequests || (got.Header.Get(name) != "") != shared {
				t.Errorf("the page of %q got %d with %s %q", page, got.Status, name, got.Header.Get(name))
			}
		}
	}
}

const (
	pageOrigin      = "Origin: https://shop.example"
	requestedMethod = "Access-Control-Request-Method: PUT"
)

// inEachFile runs a test with each shipped file in front of siteApplication.
func inEachFile(t *testing.T, node string, test func(t *testing.T, g *gateway)) {
	for name, s := range map[string]site{
		"nginx-site": {server: servers[0]}, "nginx-proxy": nginxProxy("", ""), "caddy": {server: servers[1]}, "haproxy": {server: servers[2]},
	} {
		t.Run(name, func(t *testing.T) { test(t, s.open(t, node, "default")) })
	}
}

// Many applications serve OPTIONS like any other method.
func TestOnlyPreflightsAreFree(t *testing.T) {
	inEachFile(t, startDenyingNode(t), func(t *testing.T, g *gateway) {
		expectOnlyPreflightsFree(t, g)
		for header, body := range map[string]string{"Content-Length: 5": "order", "Transfer-Encoding: chunked": "5\r\norder\r\n0\r\n\r\n"} {
			if status := g.send(t, rawRequest("OPTIONS /", pageOrigin, requestedMethod, header)+body); status < http.StatusBadRequest {
				t.Errorf("a preflight with %q got %d", header, status)
			}
		}
	})
}

// expectOnlyPreflightsFree needs a gateway whose limit denies everything.
func expectOnlyPreflightsFree(t *testing.T, g *gateway) {
	t.Helper()
	preflight := []string{pageOrigin, requestedMethod}
	with := func(header string) []string { return slices.Concat(preflight, []string{header}) }
	for want, requests := range map[int][][]string{
		200: {preflight, with("Content-Length: 0"), with("Access-Control-Request-Headers: authorization")},
		429: {
			nil, {pageOrigin}, {requestedMethod},
			with("Cookie: session=ann"), with("Authorization: Bearer ann"), with("X-Api-Key: 0"), with("Content-Type: application/json"),
		},
	} {
		for _, headers := range requests {
			if status := g.send(t, rawRequest("OPTIONS /", headers...)); status != want {
				t.Errorf("OPTIONS with %q got %d, want %d", headers, status, want)
			}
		}
	}
	if status := g.send(t, rawRequest("GET /", preflight...)); status != http.StatusTooManyRequests {
		t.Errorf("GET with the headers of a preflight got %d", status)
	}
}

// nginx goes on from a directory to its index, and refuses some requests by itself: neither costs a second
// token, and what it says stays as it is.
func TestFilesOfNginx(t *testing.T) {
	s := servers[0]
	s.need(t)
	site, err := os.MkdirTemp("", "tokenring-site-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(site)
	for _, dir := range []string{site, filepath.Join(site, "closed"), filepath.Join(site, "empty")} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range map[string]string{"index.html": "the index", "closed/index.html": "closed", "users": ""} {
		if err := os.WriteFile(filepath.Join(site, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chmod(site, 0o755); err != nil {
		t.Fatal(err)
	}
	g := s.start(t, startNodes(t), s.patient, map[string]string{
		"proxy_pass http://127.0.0.1:3000;": "root " + site + "; auth_basic $closed; auth_basic_user_file " + site + "/users;",
		"upstream tokenring":                "map $uri $closed { default off; ~^/closed closed; }\nupstream tokenring",
	})
	c := newClient(t, "127.0.22.1")
	for n, want := range []struct {
		path   string
		status int
		left   string // tokens
	}{
		{"/", 200, "4"},
		{"/empty/", 403, "3"},
		{"/index.html", 200, "2"},
		{"/closed/", 401, ""},
		{"/", 200, "1"},
		{"/", 200, "0"},
		{"/", 429, "0"},
		{"/empty/", 429, "0"},
	} {
		got := c.get(g.url(want.path))
		if got.Status != want.status || got.Header.Get("X-RateLimit-Remaining") != want.left || (got.Status == 401) != (got.Header.Get("WWW-Authenticate") != "") {
			t.Errorf("request %d, %s: got %d %v, want %d with %q left", n+1, want.path, got.Status, got.Header, want.status, want.left)
		}
	}
}
