//go:build linux

package gateways

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// routeEdits makes the changes to the shipped files that their guides describe.
func routeEdits(t *testing.T, program string) map[string]string {
	if program == "nginx" {
		blocks := examples(t, "Limit routes in nginx")
		return map[string]string{
			"\nserver {":        "\n" + blocks[0] + "server {",
			"\n    location / ": "\n" + blocks[1] + "location / ",
			"proxy_pass http://tokenring/v1/authorize/default?deny_status=403;": blocks[2],
		}
	}
	blocks := examples(t, "Limit routes in Caddy")
	return map[string]string{"route {\n": "route {\n" + blocks[0], "rewrite /v1/authorize/default?": blocks[1]}
}

func TestRecipeRoutes(t *testing.T) {
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: examples(t, "Limits per route and method")[0], Flags: trustGateways}).Nodes()[0].HTTP
	for i, s := range servers[:2] {
		t.Run(s.program, func(t *testing.T) {
			g := s.start(t, []string{node, node, node}, s.patient, routeEdits(t, s.program))
			clients := 0
			fresh := func() string { clients++; return fmt.Sprintf("127.0.%d.%d", 30+i, clients) }

			routes := map[string][]string{
				"login": {
					"POST /login", "POST /%6cogin", "POST /%4Cogin", "POST //login", "POST /login/", "POST /LOGIN", "POST /./login",
					"POST /x/../login", "POST /x/%2e%2e/login", "POST /%2flogin", "POST /login.json", "POST /login;a=b", "POST /login%0a",
					"POST /login#x", "POST /login?next=/search", "POST /login?deny_status=200", "POST http://localhost/login",
				},
				"search":  {"GET /search", "HEAD /search", "POST /search", "GET //Search/?q=/login"},
				"writes":  {"POST /", "DELETE /login", "POST /logins", "PUT /a/login", "POST /?/login", "POST /a%20/search"},
				"default": {"GET /", "HEAD /", "GET /login", "GET /searches", "GET /?/search"},
			}
			if s.program == "caddy" { // nginx rejects such a method
				routes["login"] = append(routes["login"], "post /login")
			}
			for limit, lines := range routes {
				for _, line := range lines {
					got := sendRaw(t, fresh(), g.addr, line)
					if policy := got.Header.Get("RateLimit-Policy"); got.Status != http.StatusOK || !strings.HasPrefix(policy, `"`+limit+`"`) {
						t.Errorf("%s got %d under %q, want the limit %s", line, got.Status, policy, limit)
					}
				}
			}

			passes := func(want int, what string, send func(n int) harness.Reply) {
				t.Helper()
				g.app.taken()
				for n := range want + 3 {
					if got := send(n); (got.Status == http.StatusTooManyRequests) != (n >= want) {
						t.Errorf("%s: request %d got %d", what, n+1, got.Status)
					}
				}
				if passed := len(g.app.taken()); passed != want {
					t.Errorf("%s: %d requests reached the application, want %d", what, passed, want)
				}
			}
			addr := fresh()
			passes(5, "spellings of /login", func(n int) harness.Reply { return sendRaw(t, addr, g.addr, routes["login"][n]) })
			for _, token := range []string{"a", "b"} {
				passes(20, "token "+token, func(int) harness.Reply {
					return sendRaw(t, addr, g.addr, "GET /search", "Authorization: Bearer "+s.program+token)
				})
			}
		})
	}
}
