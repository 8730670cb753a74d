//go:build linux && long

package clients

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// send sends a request, and does not wait for its response.
func (s service) send(t *testing.T, path string, headers ...string) net.Conn {
	conn, err := net.Dial("tcp", s.addr)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	_, err = fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\n%s\r\n\r\n", path, strings.Join(headers, "\r\n"))
	must(t, err)
	return conn
}

// whileWorking runs a test while handlers wait, and then lets them end.
func (s service) whileWorking(t *testing.T, test func()) {
	_ = os.Remove(filepath.Join(s.dir, "end")) // they may not exist
	_ = os.Remove(filepath.Join(s.dir, "working"))
	defer func() { must(t, os.WriteFile(filepath.Join(s.dir, "end"), nil, 0o600)) }()
	test()
}

func (s service) user(name string) (key, header string) {
	return s.name + ":" + name, "X-User: " + s.name + ":" + name
}

var frameworks = []string{"flask", "gevent", "django", "django-asgi", "fastapi", "express", "go"}

func TestRoutes(t *testing.T) {
	n := startNode(t)
	for _, name := range frameworks {
		t.Run(name, func(t *testing.T) {
			s := startRoutes(t, name, n, "deny", patient)
			t.Run("by user", s.byUser)
			t.Run("failed logins", s.failedLogins)
			t.Run("no charge for a 5xx", s.noChargeForErrors)
			t.Run("a client that leaves", s.clientLeaves)
			t.Run("stacked limits", s.stackedLimits)
			t.Run("cancelled requests", s.cancelledRequests)
			if name != "go" {
				t.Run("uncaught denial", s.uncaughtDenial)
				t.Run("shutdown", s.shutdown)
			}
		})
	}
}

func (s service) byUser(t *testing.T) {
	const origin = "Origin: https://shop.example"
	hasCORS := s.name != "go" && s.name != "express"
	key, user := s.user("alice")
	for i, status := range []int{200, 200, 200, 429} {
		if hasCORS {
			if preflight, _ := s.open(t, visitor, "OPTIONS /export", "", origin, "Access-Control-Request-Method: GET"); preflight.StatusCode != http.StatusOK {
				t.Errorf("a preflight got %d", preflight.StatusCode)
			}
		}
		got := s.get(t, fmt.Sprint("127.0.1.", i+1), "/export", user, origin)
		described := strings.HasPrefix(got.Header.Get("RateLimit"), `"default";r=`) && (got.Header.Get("Retry-After") != "") == (status == 429)
		if got.Status != status || !described || hasCORS && got.Header.Get("Access-Control-Allow-Origin") == "" {
			t.Errorf("request %d got %d %v, expected %d", i+1, got.Status, got.Header, status)
		}
	}
	if left := fixture.Peek(t, s.node, "default", key).Remaining; left != 0 {
		t.Errorf("the user has %d tokens left", left)
	}
	anonymous := fmt.Sprint("127.0.2.", slices.Index(frameworks, s.name)+1)
	s.get(t, anonymous, "/export?request=forged&connection=forged")
	if left := fixture.Peek(t, s.node, "default", anonymous).Remaining; left != 2 {
		t.Errorf("the address of a client without a user has %d tokens left, expected 2", left)
	}
}

func (s service) failedLogins(t *testing.T) {
	key, user := s.user("bob")
	for range 19 {
		s.get(t, visitor, "/login", user, "X-Password: wrong")
	}
	for i := range 5 { // each takes the last token
		if got := s.get(t, visitor, "/login", user, "X-Password: right"); got.Status != http.StatusOK {
			t.Fatalf("login %d with the right password got %d", i+1, got.Status)
		}
	}
	awaitUsed(t, s.node, "locking", key, 19)
	s.whileWorking(t, func() {
		conn := s.send(t, "/login", user, "X-Password: slow")
		wait.For(t, harness.Slow, "the handler", func() bool { return s.has("working") })
		conn.Close() // which earns no refund
		if got := s.get(t, visitor, "/login", user, "X-Password: wrong"); got.Status != http.StatusTooManyRequests {
			t.Errorf("a guess beside the last one got %d", got.Status)
		}
	})
}

func (s service) noChargeForErrors(t *testing.T) {
	key, user := s.user("carol")
	before := allowedChecks(s.node, "quota")
	s.send(t, "/fail", user)
	wait.For(t, harness.Slow, "the check", func() bool { return allowedChecks(s.node, "quota") > before })
	awaitUsed(t, s.node, "quota", key, 0)
}

func (s service) clientLeaves(t *testing.T) {
	key, user := s.user("dave")
	s.whileWorking(t, func() {
		conn := s.send(t, "/work", user)
		wait.For(t, harness.Slow, "the handler", func() bool { return s.has("working") })
		conn.Close()
		for range 10 {
			if got := s.get(t, visitor, "/work", user); got.Status != http.StatusTooManyRequests {
				t.Fatalf("a request beside the handler got %d", got.Status)
			}
		}
	})
	awaitFree(t, s.node, "one", key)
	for i := range 50 {
		if got := s.get(t, visitor, "/work", user); got.Status != http.StatusOK {
			t.Fatalf("request %d, after the response to the one before, got %d", i+1, got.Status)
		}
	}
}

func (s service) uncaughtDenial(t *testing.T) {
	key, user := s.user("grace")
	if got := s.get(t, visitor, "/uncaught", user); got.Status != http.StatusTooManyRequests || got.Header.Get("X-RateLimit-Limit") != "20" {
		t.Errorf("got %d %v", got.Status, got.Header)
	}
	if s.name != "express" { // its middleware does not see the errors of a handler
		awaitUsed(t, s.node, "window", key, 1)
		awaitUsed(t, s.node, "quota", key, 1) // the handler may have done its work
	}
}

func (s service) shutdown(t *testing.T) {
	key, user := s.user("erin")
	s.whileWorking(t, func() {
		s.send(t, "/work", user, "Connection: close")
		wait.For(t, harness.Slow, "the handler", func() bool { return s.has("working") })
		must(t, s.process.Signal(syscall.SIGTERM))
	})
	awaitFree(t, s.node, "one", key)
}

func TestWrongLimitFailsAtStartup(t *testing.T) {
	for app, server := range map[string][]string{
		"flask_app()": {"gunicorn", "--preload"}, "django_app()": {"gunicorn", "--preload"},
		"fastapi_app": {"uvicorn", "--factory"}, "fastapi_with_middleware": {"uvicorn", "--factory"},
	} {
		p := project(t, "fastapi", "flask_cors", "corsheaders", server[0])
		p.Env = append(p.Env, "NODE=http://127.0.0.1:1", "TIMEOUT=1", "LIMIT=5/minute")
		listen := map[string]string{"gunicorn": "--bind=unix:socket", "uvicorn": "--uds=socket"}[server[0]]
		// A server that starts runs until the timeout.
		out, _ := p.Command(t, "timeout", fmt.Sprint(harness.Slow.Seconds()), p.Python, "-m", server[0], server[1], listen, "routes:"+app).CombinedOutput()
		if !strings.Contains(string(out), "'5/minute' is not the name of a limit") || strings.Contains(string(out), "startup complete") {
			t.Errorf("%s:\n%s", app, out)
		}
	}
}
