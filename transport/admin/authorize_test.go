package admin

import (
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/identity"
)

// Other machines need a token that may admin for every path. Processes on the machine of the node need none.
func TestWhoMayAdministrate(t *testing.T) {
	tokens, err := identity.ParseTokens([]byte(`
tokens:
  - {name: operator, token: administrates-all, may: [admin]}
  - {name: gateway, token: checks-for-others, may: [key, check]}`))
	if err != nil {
		t.Fatal(err)
	}
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Tokens: tokens})
	for _, c := range []struct {
		from, authorization string
		status              int
	}{
		{"127.0.0.1:1", "", 200},
		{"[::1]:1", "", 200},
		{"192.0.2.1:1", "", 401},
		{"192.0.2.1:1", "Bearer checks-for-others", 403},
		{"192.0.2.1:1", "Bearer nobody-has-this-one", 401},
		{"192.0.2.1:1", "Bearer administrates-all", 200},
		{"nowhere", "", 401},
		{"127.0.0.6:1", "", 401}, // the proxy of a service mesh
		{"127.0.0.6:1", "Bearer administrates-all", 200},
		// A browser sends the token as a password.
		{"192.0.2.1:1", "Basic " + base64.StdEncoding.EncodeToString([]byte("anybody:administrates-all")), 200},
		{"192.0.2.1:1", "Basic " + base64.StdEncoding.EncodeToString([]byte(":administrates-all")), 200},
		{"192.0.2.1:1", "Basic " + base64.StdEncoding.EncodeToString([]byte("administrates-all:")), 401},
		{"192.0.2.1:1", "Basic " + base64.StdEncoding.EncodeToString([]byte("anybody:checks-for-others")), 403},
	} {
		for _, path := range []string{"/metrics", "/debug/pprof/cmdline"} {
			r, w := httptest.NewRequest("GET", here+path, nil), httptest.NewRecorder()
			r.RemoteAddr = c.from
			r.Header.Set("Authorization", c.authorization)
			if h.ServeHTTP(w, r); w.Code != c.status {
				t.Errorf("%s from %s with %q: %d, want %d", path, c.from, c.authorization, w.Code, c.status)
			}
			if asks := strings.Contains(strings.Join(w.Header().Values("WWW-Authenticate"), ","), `Basic realm="`); asks != (c.status == 401) {
				t.Errorf("%s from %s with %q: a browser asks for a password: %t", path, c.from, c.authorization, asks)
			}
		}
	}
}

// Somebody who has given a browser a token without the right is asked for another one, but not by each refresh of the
// page.
func TestBrowserAsksForAnotherToken(t *testing.T) {
	tokens, err := identity.ParseTokens([]byte("tokens: [{name: gateway, token: checks-for-others, may: [key]}]"))
	if err != nil {
		t.Fatal(err)
	}
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Tokens: tokens})
	for path, status := range map[string]int{"/": 401, "/v1/overview": 403} {
		r, w := httptest.NewRequest("GET", here+path, nil), httptest.NewRecorder()
		r.RemoteAddr = "192.0.2.1:1"
		r.SetBasicAuth("anybody", "checks-for-others")
		if h.ServeHTTP(w, r); w.Code != status {
			t.Errorf("%s: %d %s, want %d", path, w.Code, w.Body, status)
		}
	}
}

// Without tokens, the port is only open on loopback. Other machines can reach it through a service mesh, and
// are refused.
func TestNoOperatorThroughAMesh(t *testing.T) {
	h := Handler(Config{Metrics: prometheus.NewRegistry()})
	for from, status := range map[string]int{"127.0.0.1:1": 200, "[::1]:1": 200, "127.0.0.6:1": 403, "[::ffff:127.0.0.6]:1": 403} {
		r, w := httptest.NewRequest("GET", here+"/metrics", nil), httptest.NewRecorder()
		r.RemoteAddr = from
		if h.ServeHTTP(w, r); w.Code != status {
			t.Errorf("from %s: %d %s, want %d", from, w.Code, w.Body, status)
		}
	}
}

// A browser on the machine of the node can reach the admin port, so web pages can send some requests to it.
// They must not change or read anything.
func TestWebPages(t *testing.T) {
	tokens, err := identity.ParseTokens([]byte("tokens: [{name: operator, token: administrates-all, may: [admin]}]"))
	if err != nil {
		t.Fatal(err)
	}
	const (
		elsewhere = "cross-origin"
		rebound   = "example.com:8082"
	)
	for _, c := range []struct {
		who, method, host string
		tokens            *identity.Tokens  // tokens that the node knows
		sent              map[string]string // headers
		status            int
		said              string
	}{
		{"a command", "POST", "127.0.0.1:8082", nil, nil, 200, ""},
		{"a command over IPv6", "POST", "[::1]:8082", nil, nil, 200, ""},
		{"a command by name", "POST", "localhost", nil, nil, 200, ""},
		{"somebody who opens the port in a browser", "GET", "localhost:8082", nil, map[string]string{"Sec-Fetch-Site": "none", "Sec-Fetch-Mode": "navigate"}, 200, ""},
		{"a form on another site", "POST", "127.0.0.1:8082", nil, map[string]string{
			"Origin": "https://example.com", "Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors", "Content-Type": "text/plain"}, 403, elsewhere},
		{"a page from another port", "POST", "localhost:8082", nil, map[string]string{"Origin": "http://localhost:3000", "Sec-Fetch-Site": "same-site"}, 403, elsewhere},
		{"an old browser", "POST", "127.0.0.1:8082", nil, map[string]string{"Origin": "null"}, 403, elsewhere},
		{"a page whose name resolves to this machine", "POST", "example.com:8082", nil, map[string]string{"Origin": "http://example.com:8082", "Sec-Fetch-Site": "same-origin"}, 403, rebound},
		{"the same, to read", "GET", "example.com:8082", nil, map[string]string{"Sec-Fetch-Site": "same-origin"}, 403, rebound},
		{"the same, where there are tokens", "GET", "example.com:8082", tokens, map[string]string{"Sec-Fetch-Site": "same-origin"}, 403, rebound},
		{"an operator with a token", "POST", "node-1:8082", tokens, map[string]string{"Authorization": "Bearer administrates-all"}, 200, ""},
	} {
		k := &keyring{names: []string{"a"}}
		r, w := httptest.NewRequest(c.method, "/v1/keyring", nil), httptest.NewRecorder()
		if c.method == "POST" {
			r = httptest.NewRequest(c.method, "/v1/keyring/install", strings.NewReader(`{"key":"MTIz"}`))
		}
		r.Host, r.RemoteAddr = c.host, "127.0.0.1:1"
		for name, value := range c.sent {
			r.Header.Set(name, value)
		}
		Handler(Config{Metrics: prometheus.NewRegistry(), Keyring: k, Tokens: c.tokens}).ServeHTTP(w, r)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.said) || (k.asked != "") != (c.method == "POST" && c.status == 200) {
			t.Errorf("%s: %d %s, asked for %q, want %d with %s", c.who, w.Code, w.Body, k.asked, c.status, c.said)
		}
		if c.status == 403 && !strings.HasPrefix(cutMessage(t, c.said, w.Body.String()), `{"error":{"code":"permission_denied"`) {
			t.Errorf("%s: %s, want permission_denied", c.who, w.Body)
		}
	}
}

// patterns is a router that only records the routes.
type patterns []string

func (p *patterns) Handle(pattern string, _ http.Handler) { *p = append(*p, pattern) }
func (p *patterns) HandleFunc(pattern string, _ func(http.ResponseWriter, *http.Request)) {
	*p = append(*p, pattern)
}

func TestReadPermission(t *testing.T) {
	const read, admin = true, false
	want := map[string]bool{
		"GET /{$}": read, "GET /page.css": read, "GET /page.js": read, "GET /favicon.ico": read, "GET /openapi.json": read,
		"GET /metrics": read, "GET /v1/overview": read, "GET /v1/top": read, "GET /v1/members": read, "GET /v1/ring": read,
		"GET /rlconfig": read, "GET /v1/usage/{name}": read,
		"GET /v1/limits": read, "PUT /v1/limits": admin, "POST /v1/limits/diff": admin,
		"GET /v1/limits/{name}": read, "PUT /v1/limits/{name}": admin, "DELETE /v1/limits/{name}": admin,
		"GET /v1/limits/{name}/overrides": read, "PUT /v1/limits/{name}/overrides": admin, "DELETE /v1/limits/{name}/overrides": admin,
		"GET /v1/keys": read, "GET /v1/keys/{limit}": read, "DELETE /v1/keys/{limit}": admin,
		"PATCH /v1/limits/{name}/overrides": admin, "DELETE /v1/keys/{limit}/lock": admin,
		"PUT /v1/keys/{limit}/ban": admin, "DELETE /v1/keys/{limit}/ban": admin,
		"PUT /v1/keys/{limit}/grant": admin, "DELETE /v1/keys/{limit}/grant": admin,
		"GET /scripts/{file}": read, "GET /v1/events": read, "GET /v1/limits/{name}/suggest": read,
		"GET /v1/gaps": read, "GET /v1/doctor": read, "PUT /v1/gaps/{id}/accepted": admin,
		"GET /v1/access": admin, "GET /v1/keyring": admin, "POST /v1/keyring/{change}": admin,
		"GET /debug/pprof/": admin, "GET /debug/pprof/cmdline": admin, "GET /debug/pprof/profile": admin,
		"GET /debug/pprof/symbol": admin, "GET /debug/pprof/trace": admin,
	}
	tokens, err := identity.ParseTokens([]byte(`
tokens:
  - {name: operator, token: administrates-all, may: [admin]}
  - {name: dashboard, token: reads-everything, may: [read]}
  - {name: helpdesk, token: helps-the-customers, may: [support]}
  - {name: gateway, token: checks-for-others, may: [key]}`))
	if err != nil {
		t.Fatal(err)
	}
	var routes patterns
	register(&routes, Config{Metrics: prometheus.NewRegistry(), Envoy: struct{ Envoy }{}})
	mux := http.NewServeMux()
	for _, route := range routes {
		mux.HandleFunc(route, func(http.ResponseWriter, *http.Request) {})
	}
	h := authorize(tokens, false, mux)
	for _, route := range routes {
		readable, listed := want[route]
		if !listed {
			t.Errorf("%s is new: decide whether it belongs in readRoutes, and add it to this table", route)
		}
		method, path, _ := strings.Cut(strings.NewReplacer("{$}", "", "{", "", "}", "").Replace(route), " ")
		for _, c := range []struct {
			from, token string
			allowed     bool
			refusal     string
			query       string
		}{
			{"192.0.2.1:1", "administrates-all", true, "", "?all=true"},
			{"192.0.2.1:1", "reads-everything", readable, "read-only", ""},
			{"127.0.0.1:1", "reads-everything", readable, "read-only", ""},
			{"192.0.2.1:1", "helps-the-customers", readable || strings.HasPrefix(path, "/v1/keys/"), "all=true", "?key=k"},
			{"127.0.0.1:1", "helps-the-customers", readable, "all=true", "?key=k&%61ll=true"},
			{"192.0.2.1:1", "checks-for-others", false, "permission_denied", ""},
		} {
			r, w := httptest.NewRequest(method, "http://node-1"+path+c.query, nil), httptest.NewRecorder()
			r.RemoteAddr = c.from
			r.Header.Set("Authorization", "Bearer "+c.token)
			h.ServeHTTP(w, r)
			if c.allowed && w.Code != 200 || !c.allowed && (w.Code != 403 || !strings.Contains(w.Body.String(), c.refusal)) {
				t.Errorf("%s from %s with %s: %d %s, want allowed %t", route, c.from, c.token, w.Code, w.Body, c.allowed)
			}
			if !c.allowed && c.token != "checks-for-others" { // package identity words that refusal
				golden.Text(t, c.token, w.Body.String())
			}
		}
	}
	// A browser sends the token as a password, and other spellings of a path lead to the same permission.
	for path, status := range map[string]int{
		"/": 200, "/v1/overview": 200, "/nothing": 404, "/debug/pprof/heap": 403, "/debug/pprof": 403, "/v1/limits/../keyring": 403,
	} {
		r, w := httptest.NewRequest("GET", "http://node-1"+path, nil), httptest.NewRecorder()
		r.SetBasicAuth("anybody", "reads-everything")
		if h.ServeHTTP(w, r); w.Code != status {
			t.Errorf("%s in a browser: %d %s, want %d", path, w.Code, w.Body, status)
		}
	}
}

func TestSupportActsOnOneClient(t *testing.T) {
	tokens, err := identity.ParseTokens([]byte(`
tokens:
  - {name: operator, token: administrates-all, may: [admin]}
  - {name: helpdesk, token: helps-the-customers, may: [support]}`))
	if err != nil {
		t.Fatal(err)
	}
	set, err := limits.Parse([]byte("limits: [{name: api, quota: 5/day, lockout: 1h, identify: 'header:Authorization'}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(node.Config{ID: "a", Limits: set, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
	registry := limits.NewRegistry(limits.RegistryConfig{Node: "a", Read: set, OnChange: n.SetLimits})
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Tokens: tokens, Limits: registry, Limiter: n, Cluster: noMembers{}})
	expect := func(token, route, key string, status int) {
		t.Helper()
		method, path, _ := strings.Cut(route, " ")
		r, w := httptest.NewRequest(method, here+"/v1/keys/"+path+"key="+url.QueryEscape(key), nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+token)
		if h.ServeHTTP(w, r); w.Code != status || status == 403 && !strings.Contains(w.Body.String(), "networks") {
			t.Errorf("%s of %q with %s: %d %s, want %d", route, key, token, w.Code, w.Body, status)
		}
	}
	networks := []string{
		"0.0.0.0/0", "203.0.113.7/24", "203.0.113.6/31", " 10.0.0.0/8 ", "::/0", "2001:DB8::1/63", "::ffff:0:0/96", "::ffff:203.0.113.0/120",
		"::ffff:cb00:7106/127", "64:ff9b::203.0.113.7", "64:ff9b::/64",
	}
	clients := []string{
		"alice", "team/7", "203.0.113.7", "203.0.113.7/32", "::ffff:203.0.113.7", "::ffff:203.0.113.7/128", "2001:db8::1", "2001:db8::/64",
		"2001:db8::1/128",
	}
	for _, route := range []string{
		"PUT api/ban?", "DELETE api/ban?", "PUT api/grant?amount=5&for=1h&", "DELETE api/grant?", "DELETE api?", "DELETE api/lock?",
	} {
		for _, key := range networks {
			expect("helps-the-customers", route, key, 403)
			expect("helps-the-customers", route+"key=alice&", key, 403)
			expect("helps-the-customers", "GET api?", key, 200)
			expect("administrates-all", route, key, 200)
		}
		for _, key := range clients {
			expect("helps-the-customers", route, key, 200)
		}
	}
}

type noMembers struct{}

func (noMembers) View() members.View { return nil }
