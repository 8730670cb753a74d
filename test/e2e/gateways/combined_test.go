//go:build linux

package gateways

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A location has only one auth_request, so nginx has to reject a file in which the limiter would replace a sign-on.
func TestNginxRejectsASecondAuthRequest(t *testing.T) {
	s := servers[0]
	s.need(t)
	for _, after := range []string{"access_log off;", "listen 8000;", "proxy_pass http://127.0.0.1:3000;"} {
		dir := t.TempDir()
		s.configure(t, dir, []map[string]string{{after: after + "auth_request /sign-on;", "/tmp/tokenring-nginx": ownPath(t, dir)}})
		out, _ := exec.Command(s.path(), "-t", "-c", filepath.Join(dir, s.files[0])).CombinedOutput() // the output has the error
		if !strings.Contains(string(out), `"auth_request" directive is duplicate`) {
			t.Errorf("with a sign-on after %q: %s", after, out)
		}
	}
}

func TestNginxKeepsTheSitesBoundOnConnections(t *testing.T) {
	s := nginxPasted("limit_conn_zone all zone=all:32k; limit_conn all 1;", "", "", nil)
	g := s.open(t, startRecorder(t).addr, "default")
	stream := g.dial(t)
	defer stream.Close()
	fmt.Fprint(stream, rawRequest("GET /events"))
	if first, second := finalStatus(stream), g.send(t, rawRequest("GET /")); first != 200 || second != 503 {
		t.Errorf("a stream got %d, and a request beside it %d", first, second)
	}
}

func TestNginxProxyKeepsRedirectsAndCookies(t *testing.T) {
	s := nginxProxy("proxy_cookie_path / /app/;", "absolute_redirect off; location /app/ { proxy_pass http://LIMITER/; }")
	s.changes[" # your application"] = "location /files { alias DIR; }"
	g := s.open(t, startRecorder(t).addr, "default")
	for _, c := range []struct{ path, header, want string }{
		{"/app/moved", "Location", "/app/new"}, {"/app/moved", "Set-Cookie", "a=b; Path=/app/"}, {"/files", "Location", "/files/"},
	} {
		if got := sendRaw(t, stranger, g.addr, "GET "+c.path).Header.Get(c.header); got != c.want {
			t.Errorf("%s got %s %q, want %q", c.path, c.header, got, c.want)
		}
	}
}

func TestHAProxyKeepsDenialsOutOfCaches(t *testing.T) {
	rule := map[string]string{"    default_backend": "    http-response set-header Cache-Control max-age=60\n    default_backend"}
	got := sendRaw(t, stranger, servers[2].startClosed(t, startDenyingNode(t), rule).addr, "GET /")
	if got.Status != http.StatusTooManyRequests || got.Header.Get("Cache-Control") != "no-store" {
		t.Errorf("got %d %v", got.Status, got.Header)
	}
}

func TestNginxProxyKeepsDenialsOutOfCaches(t *testing.T) {
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: siteLimits, Flags: trustGateways}).Nodes()[0].HTTP
	g := nginxProxy("", "proxy_cache pages; proxy_cache_valid any 1h; proxy_ignore_headers X-Accel-Expires;").open(t, node, "default")
	for _, v := range []visit{{from: stranger, path: "/a", status: 200}, {from: stranger, path: "/b", status: 429}, {from: office, path: "/b", status: 200}} {
		if got := sendRaw(t, v.from, g.addr, "GET "+v.path); got.Status != v.status {
			t.Errorf("%+v got %d", v, got.Status)
		}
	}
}

// Most tests run only nginx-site.conf, so the other file has to call the nodes with the same lines.
func TestNginxFilesCheckAlike(t *testing.T) {
	site, proxy := readDoc(t, "gateways/nginx-site.conf"), readDoc(t, "gateways/nginx-proxy.conf")
	for from, to := range map[string]string{
		"upstream tokenring": "# limit_conn and", "# nginx repeats": "\n\n", "# auth_request accepts": "location @refused",
	} {
		_, rest, _ := strings.Cut(site, from)
		if lines, _, found := strings.Cut(rest, to); !found || !strings.Contains(proxy, lines) {
			t.Errorf("the files differ between %q and %q", from, to)
		}
	}
}

func TestSitesNameTheirClients(t *testing.T) {
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: siteLimits, Flags: trustGateways}).Nodes()[0].HTTP
	t.Run("nginx-proxy takes the last address", func(t *testing.T) {
		s := nginxProxy("real_ip_recursive on;", "")
		s.local = strings.Replace(s.local, "$remote_addr", "$proxy_add_x_forwarded_for", 1)
		g := s.open(t, node, "default")
		for _, from := range []string{office, stranger} {
			for n, want := range []int{200, 429} {
				if got := sendRaw(t, from, g.addr, "GET /", fmt.Sprint("X-Forwarded-For: 192.0.2.", n)); got.Status != want {
					t.Errorf("request %d from %s got %d", n+1, from, got.Status)
				}
			}
		}
	})
	t.Run("nginx-proxy needs an address", func(t *testing.T) {
		s := nginxProxy("", "")
		s.local = strings.Replace(s.local, "X-Forwarded-For", "X-Real-Ip", 1)
		if status := s.open(t, node, "default").send(t, rawRequest("GET /")); status != http.StatusInternalServerError {
			t.Errorf("got %d", status)
		}
	})
	t.Run("haproxy with forwardfor", func(t *testing.T) {
		r := startRecorder(t)
		s := site{server: servers[2], changes: map[string]string{"\ndefaults\n": "\ndefaults\n    option forwardfor\n"}}
		sendRaw(t, stranger, s.open(t, r.addr, "default").addr, "GET /")
		var named []string
		for _, got := range r.taken() {
			named = append(named, got.header.Values("X-Forwarded-For")...)
		}
		if strings.Join(named, ",") != stranger {
			t.Errorf("the node got the addresses %q", named)
		}
	})
}

func TestApplicationKeepsItsRateLimitHeaders(t *testing.T) {
	inEachFile(t, startNodes(t)[0], func(t *testing.T, g *gateway) {
		got := sendRaw(t, stranger, g.addr, "GET /export")
		for name, own := range ownLimitHeaders {
			values, isList := strings.Join(got.Header.Values(name), ","), strings.HasPrefix(name, "RateLimit")
			if isList && !(strings.Contains(values, own) && strings.Contains(values, `"default"`)) || !isList && values != own {
				t.Errorf("the application sent %s: %s, and the client got %s", name, own, values)
			}
		}
	})
}

func TestNoResetForABucketThatNeverRefills(t *testing.T) {
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: siteLimits, Flags: trustGateways}).Nodes()[0].HTTP
	inEachFile(t, node, func(t *testing.T, g *gateway) {
		got := sendRaw(t, stranger, g.addr, "GET /", "X-Api-Key: "+t.Name())
		if got.Status != http.StatusOK || got.Header.Get("X-RateLimit-Remaining") != "0" || got.Header.Values("X-RateLimit-Reset") != nil {
			t.Errorf("got %d %v", got.Status, got.Header)
		}
	})
}

func TestSkippedPaths(t *testing.T) {
	node := startDenyingNode(t)
	for i, line := range []string{`"~^\S+ /(healthz`, "not vars_regexp", "acl tokenring_skip"} {
		t.Run(servers[i].program, func(t *testing.T) {
			g := servers[i].startClosed(t, node, map[string]string{"#" + line: line})
			for want, paths := range map[int][]string{
				200: {"/healthz", "/healthz?full", "/static/a.css", "/static/js/app-1.min.js?v=2"},
				429: {
					"/healthzz", "/healthz/a", "/statics/a", "/a/static/b", "/?/healthz", "/static/../login", "/static/%2e%2e/login",
					"/static/a/..;/..;/login", "/static/a%2f..%2f..%2flogin", "/login/../static/a",
				},
			} {
				for _, path := range paths {
					if status := g.send(t, rawRequest("GET "+path)); status != want {
						t.Errorf("%s got %d, want %d", path, status, want)
					}
				}
			}
		})
	}
}

func TestDeniedRequestsAreNotBilled(t *testing.T) {
	const file = "limits: [{name: monthly, rate: 0, burst: 100}, {name: tight, rate: 0, burst: 2}]"
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: trustGateways}).Nodes()[0]
	for i, c := range []struct {
		server
		limits string
	}{
		{servers[0], "monthly,tight"}, {servers[1], "monthly,tight"}, {servers[2], "monthly,tight"},
		{servers[2], "tight\n" + servers[2].naming + "monthly"},
	} {
		t.Run(c.program, func(t *testing.T) {
			g, from := c.start(t, []string{node.HTTP, node.HTTP, node.HTTP}, c.patient, c.limit(c.limits)), fmt.Sprint("127.0.41.", i+1)
			for range 6 {
				sendRaw(t, from, g.addr, "GET /")
			}
			if served, billed := len(g.app.taken()), 100-remainingOf(t, node, "monthly", from); served != 2 || billed != 2 {
				t.Errorf("%d requests were served and %d billed, want 2", served, billed)
			}
		})
	}
}

func TestHAProxyReleasesTheSlotsOfSeveralRules(t *testing.T) {
	const file = "limits: [{name: a, concurrent: 1, hold: 1h}, {name: b, concurrent: 1, hold: 1h}]"
	node, s := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: trustGateways}).Nodes()[0], servers[2]
	g := s.start(t, []string{node.HTTP, node.HTTP, node.HTTP}, s.patient, s.limit("a\n"+s.naming+"b"))
	if got := sendRaw(t, stranger, g.addr, "GET /"); !isDecided(got) {
		t.Fatalf("got %d %v", got.Status, got.Header)
	}
	wait.For(t, harness.Slow, "both slots to be free", func() bool {
		return remainingOf(t, node, "a", stranger)+remainingOf(t, node, "b", stranger) == 2
	})
}

func remainingOf(t *testing.T, node *harness.Node, limit, key string) int64 {
	t.Helper()
	return fixture.MustCheck(t, node, harness.Check{Limit: limit, Key: key}, 0).Remaining
}
