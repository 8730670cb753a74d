//go:build linux

package clients

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A service is an application of testdata, in its framework's usual server.
type service struct {
	name, addr, dir string
	node            *harness.Node
	log             logFile
	process         *os.Process
}

func startService(t *testing.T, name string, n *harness.Node, policy string, timeout time.Duration) service {
	return startApp(t, name, "apps", n, policy, timeout)
}

// startApp starts the application for a framework in a file of testdata.
func startApp(t *testing.T, name, file string, n *harness.Node, policy string, timeout time.Duration) service {
	s := service{name: name, addr: harness.FreeAddr(t), node: n, log: newLogFile(t)}
	_, port, _ := net.SplitHostPort(s.addr)
	uvicorn := []string{"-m", "uvicorn", "--factory", "--port", port, "--no-proxy-headers", "--no-access-log"}
	gunicorn := []string{"-m", "gunicorn", "--preload", "--threads", "4", "--bind", s.addr}
	p := project(t, "fastapi", "uvicorn", "wsproto", "gunicorn", "gevent", "flask_cors", "corsheaders")
	program, args := p.Python, append(gunicorn, file+":"+name+"_app()")
	switch name {
	case "express":
		packages.NeedExpress(t)
		program, args = p.Node, []string{file + ".js", port}
	case "fastapi":
		args = append(uvicorn, file+":fastapi_app")
	case "django-asgi":
		args = append(uvicorn, file+":django_asgi_app")
	case "gevent":
		args = append(gunicorn, "--worker-class", "gevent", file+":flask_app()")
	}
	s.dir, p.Env = p.Dir, append(p.Env, "NODE=http://"+n.HTTP, "POLICY="+policy, fmt.Sprint("TIMEOUT=", timeout.Seconds()))
	cmd := p.Command(t, program, args...)
	s.log.start(t, cmd)
	s.process = cmd.Process
	wait.For(t, harness.Slow, name+" to listen", func() bool {
		conn, err := net.Dial("tcp", s.addr)
		return err == nil && conn.Close() == nil
	})
	return s
}

// open sends a request from an address, byte for byte, and returns when the response begins.
func (s service) open(t *testing.T, from, line, body string, headers ...string) (*http.Response, net.Conn) {
	t.Helper()
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}).Dial("tcp", s.addr)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(2*harness.Slow)))
	head := append([]string{line + " HTTP/1.1", "Host: localhost", "Content-Length: " + strconv.Itoa(len(body))}, headers...)
	go func() { _, _ = io.WriteString(conn, strings.Join(head, "\r\n")+"\r\n\r\n"+body) }() // a failure shows below
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(t, err)
	return resp, conn
}

func (s service) get(t *testing.T, from, path string, headers ...string) harness.Reply {
	t.Helper()
	resp, conn := s.open(t, from, "GET "+path, "", headers...)
	defer conn.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	return harness.Reply{Status: resp.StatusCode, Header: resp.Header, Body: body}
}

const (
	visitor = "127.0.0.2"
	proxy   = "127.0.0.9" // trusted
)

var upgrade = []string{"Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="}

func TestMiddleware(t *testing.T) { testMiddleware(t, "flask", "fastapi", "express") }

func testMiddleware(t *testing.T, frameworks ...string) {
	for _, name := range frameworks {
		t.Run(name, func(t *testing.T) {
			s := startService(t, name, harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0], "allow", patient)
			t.Run("headers", s.headers)
			t.Run("keys", s.keys)
			t.Run("choices", s.choices)
			t.Run("slots", s.slots)
			s.node.Kill()
			s.expectUnchecked(t, http.StatusOK, "cannot connect", "X-Api-Key: stranger")
			if got := s.get(t, visitor, "/"); got.Status != http.StatusTooManyRequests || got.Header.Get("Retry-After") == "" {
				t.Errorf("the visitor that was denied got %d %v", got.Status, got.Header)
			}
		})
	}
}

func (s service) headers(t *testing.T) {
	for n := range 5 {
		got := s.get(t, visitor, "/")
		expected, h := http.StatusOK, got.Header
		if n >= 3 {
			expected = http.StatusTooManyRequests
		}
		if got.Status != expected || (h.Get("Retry-After") != "") != (n >= 3) || !strings.HasPrefix(h.Get("RateLimit"), `"default";r=`) ||
			h.Get("RateLimit-Policy") != `"default";q=3;w=10800` || h.Get("X-RateLimit-Remaining") != strconv.Itoa(max(2-n, 0)) ||
			bytes.Contains(got.Body, []byte(`"code":"rate_limited"`)) != (n >= 3) {
			t.Errorf("request %d got %d %v %s, expected %d", n+1, got.Status, h, got.Body, expected)
		}
	}
}

func (s service) keys(t *testing.T) {
	long := strings.Repeat("k", 5000)
	twice := map[string]string{"flask": "first,second", "django": "first,second", "fastapi": "first", "express": "first, second"}[s.name] // as each reads it
	for _, c := range []struct {
		from, key string
		headers   []string
	}{
		{visitor, visitor, []string{"X-Forwarded-For: 192.0.2.1"}},
		{proxy, "192.0.2.2", []string{"X-Forwarded-For: 192.0.2.1, 192.0.2.2, " + proxy}},
		{proxy, "2001:db8:1:2::/64", []string{"X-Forwarded-For: 192.0.2.1", "X-Forwarded-For: 2001:db8:1:2::3"}},
		{proxy, proxy, []string{"X-Forwarded-For: unknown"}},
		{visitor, visitor, []string{"X-Api-Key: "}},
		{visitor, twice, []string{"X-Api-Key: first", "X-Api-Key: second"}},
		{visitor, `"&limit=large\`, []string{`X-Api-Key: "&limit=large\`}},
		{visitor, "ÿþ", []string{"X-Api-Key: \xff\xfe"}},
		{visitor, bucket.Digest(long), []string{"X-Api-Key: " + long}},
	} {
		if got := s.get(t, c.from, "/", append(c.headers, "X-Limit: twenty")...); got.Status != http.StatusOK || string(got.Body) != c.key {
			t.Errorf("from %s with %.60q: %d, key %.80q, expected %q", c.from, c.headers, got.Status, got.Body, c.key)
		}
	}
}

func (s service) choices(t *testing.T) {
	got := s.get(t, visitor, "/", "X-Limit: rps,monthly", "X-Plan: pro")
	if policy := got.Header.Get("RateLimit-Policy"); !strings.Contains(policy, `"rps";q=50;`) || !strings.Contains(policy, `"monthly";q=100000;`) {
		t.Errorf("the pro plan of two limits: %d %v", got.Status, got.Header)
	}
	if got := s.get(t, visitor, "/health"); got.Status != http.StatusOK || got.Header.Get("RateLimit") != "" {
		t.Errorf("a request that is skipped: %d %v", got.Status, got.Header)
	}
	if got := s.get(t, visitor, "/forgotten"); got.Status != http.StatusInternalServerError {
		t.Errorf("choose returns nothing: %d", got.Status)
	}
	s.log.await(t, "choose.*SKIP")
	if got := s.get(t, visitor, "/", "X-Plan: "+strings.Repeat("p", 65)); got.Status != http.StatusBadRequest {
		t.Errorf("an invalid plan: %d", got.Status)
	}
	s.log.await(t, "400.*plan")
	s.expectUnchecked(t, http.StatusOK, "unknown_limit", "X-Limit: apo")

	begin := time.Now()
	for range 4 {
		if got := s.get(t, visitor, "/", "X-Limit: paced", "X-Wait: 30"); got.Status != http.StatusOK {
			t.Errorf("a request that may wait: %d", got.Status)
		}
	}
	if took := time.Since(begin); took < 295*time.Millisecond {
		t.Errorf("four requests took %v, expected 100 ms between them", took)
	}
}

// expectUnchecked sends a request whose check fails, for a reason that the log must give.
func (s service) expectUnchecked(t *testing.T, status int, reason string, headers ...string) {
	t.Helper()
	got := s.get(t, visitor, "/", headers...)
	if got.Status != status || got.Header.Get("RateLimit") != "" || status == http.StatusOK && got.Header.Get("X-RateLimit-Degraded") == "" {
		t.Errorf("%s: got %d %v, expected %d without a decision", reason, got.Status, got.Header, status)
	}
	s.log.await(t, "rate limit check failed.*"+reason)
}

func (s service) slots(t *testing.T) {
	const one = "X-Limit: one"
	free := func() { t.Helper(); awaitFree(t, s.node, "one", visitor) }
	hold := func(path string, status int, headers ...string) (*http.Response, net.Conn) {
		t.Helper()
		resp, conn := s.open(t, visitor, "GET "+path, "", append(headers, one)...)
		if other := s.get(t, visitor, "/", one); resp.StatusCode != status || other.Status != http.StatusTooManyRequests ||
			resp.Header.Get("X-RateLimit-Lease") != "" {
			t.Errorf("%s got %d %v, and a request beside it %d", path, resp.StatusCode, resp.Header, other.Status)
		}
		return resp, conn
	}
	_, conn := hold("/stream", http.StatusOK)
	conn.Close()
	free()
	if s.name == "fastapi" {
		_, conn = hold("/socket", http.StatusSwitchingProtocols, upgrade...)
		if second, _ := s.open(t, visitor, "GET /socket", "", append(upgrade, one)...); second.StatusCode != http.StatusForbidden {
			t.Errorf("a second WebSocket got %d", second.StatusCode)
		}
		_, err := conn.Write([]byte{0x88, 0x80, 0, 0, 0, 0}) // a close frame: older versions of uvicorn do not report a bare close
		must(t, err)
		free()
	}
	resp, _ := hold("/stream", http.StatusOK)
	must(t, os.WriteFile(filepath.Join(s.dir, "end"), nil, 0o600))
	_, err := io.Copy(io.Discard, resp.Body)
	must(t, err)
	free() // while the connection is open

	if got := s.get(t, visitor, "/fail", one); got.Status != http.StatusInternalServerError {
		t.Errorf("a handler that fails: %d", got.Status)
	}
	free()
	upload := strings.Repeat("0123456789", 100_000)
	resp, _ = s.open(t, visitor, "POST /echo", upload, one)
	if echo, err := io.ReadAll(resp.Body); err != nil || string(echo) != upload {
		t.Errorf("the handler has read %d of %d bytes: %v", len(echo), len(upload), err)
	}
	free()
}
