package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// A limiter chooses its answer by the name of the limit, and keeps the checks that it was asked.
type limiter struct {
	mu     sync.Mutex
	calls  [][]node.Check
	waited time.Duration // of the last call
	answer func(node.Check) node.Answer
}

func (l *limiter) Check(_ context.Context, waited time.Duration, checks []node.Check, answers []node.Answer) {
	l.mu.Lock()
	l.calls, l.waited = append(l.calls, slices.Clone(checks)), waited
	l.mu.Unlock()
	for i, c := range checks {
		if answers[i] != (node.Answer{}) {
			panic("the answers of another request")
		}
		answers[i] = l.answer(c)
	}
}

// checks returns all that was asked.
func (l *limiter) checks() []node.Check {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Concat(l.calls...)
}

// byName allows everything but for limits with certain names.
func byName(c node.Check) node.Answer {
	a := node.Answer{Limit: c.Limit, Key: c.Key, Node: "node-2", FillTime: 12*time.Second - 1}
	a.Decision = bucket.Decision{Allowed: true, Burst: 20, Remaining: 19, ResetAfter: 600*time.Millisecond - 1}
	switch {
	case c.Inline:
		a.Limit, a.Burst, a.FillTime = node.InlineLimit, c.Rule.Burst(), c.Rule.FillTime()
	case c.Limit == "":
		a.Limit = node.DefaultLimit
	case c.Limit == "apo":
		return node.Answer{Err: &node.UnknownLimitError{Name: "apo"}}
	case c.Limit == "denied":
		a.Decision = bucket.Decision{Burst: 20, RetryAfter: time.Second + 1, ResetAfter: 12 * time.Second}
	case c.Limit == "soon":
		a.Decision = bucket.Decision{Burst: 20, RetryAfter: 1, ResetAfter: 12 * time.Second}
	case c.Limit == "half":
		a.Decision = bucket.Decision{Allowed: true, Burst: 20, Remaining: 10, ResetAfter: 5900 * time.Millisecond}
	case c.Limit == "never":
		a.Decision = bucket.Decision{Burst: 20, Remaining: 3, RetryAfter: bucket.Never, ResetAfter: bucket.Never}
		a.FillTime = bucket.Never
	case c.Limit == "banned":
		a.FillTime = 0
	case c.Limit == "partners":
		a.Unlimited = true
	case c.Limit == "lost":
		a.Degraded = true
	case c.Limit == "lost-denied":
		a.Degraded, a.Allowed = true, false
	case c.Limit == "shadow":
		a.Remaining, a.ShadowDenied = 0, true
	case c.Limit == "huge":
		a.Decision = bucket.Decision{Allowed: true, Burst: 1 << 60, Remaining: 1 << 59, ResetAfter: 1 << 62}
	}
	return a
}

func prefixes(t testing.TB, s string) []netip.Prefix {
	t.Helper()
	p, err := identity.ParsePrefixes(s)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// start runs a server on a free port. Unless c says otherwise, loopback addresses are trusted callers and
// trusted proxies.
func start(t testing.TB, c Config) (s *Server, addr string) {
	t.Helper()
	if c.Limiter == nil {
		c.Limiter = &limiter{answer: byName}
	}
	if c.Identity == nil {
		loopback := prefixes(t, "127.0.0.0/8")
		c.Identity = identity.New(identity.Config{TrustedProxies: loopback, TrustedCallers: loopback})
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s = New(c)
	s.Start(ln)
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = s.Close(ctx) // ctx has ended, so nothing is waited for; tests of closing call Close themselves
	})
	return s, ln.Addr().String()
}

// A client has one connection to a server.
type client struct {
	t testing.TB
	net.Conn
	r *bufio.Reader
}

func dial(t testing.TB, addr string) *client {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return &client{t, c, bufio.NewReader(c)}
}

func (c *client) send(raw string) {
	c.t.Helper()
	if _, err := io.WriteString(c.Conn, raw); err != nil {
		c.t.Fatalf("send: %v", err)
	}
}

type answer struct {
	*http.Response
	body string
}

// receive reads a reply to a request with the given method.
func (c *client) receive(method string) answer {
	c.t.Helper()
	res, err := http.ReadResponse(c.r, &http.Request{Method: method})
	if err != nil {
		c.t.Fatalf("receive: %v", err)
	}
	body, err := io.ReadAll(res.Body)
	if err != nil {
		c.t.Fatalf("receive body: %v", err)
	}
	return answer{res, string(body)}
}

// ended waits until the server ends the connection, and fails if it says anything more.
func (c *client) ended() {
	c.t.Helper()
	if rest, err := io.ReadAll(c.r); err != nil || len(rest) > 0 {
		c.t.Errorf("behind the reply: %q, %v", rest, err)
	}
}

func get(target string, headers ...string) string {
	return raw("GET", target, "", headers...)
}

func post(target, body string, headers ...string) string {
	return raw("POST", target, body, headers...)
}

func raw(method, target, body string, headers ...string) string {
	var b strings.Builder
	b.WriteString(method + " " + target + " HTTP/1.1\r\nHost: tokenring\r\n")
	for _, h := range headers {
		b.WriteString(h + "\r\n")
	}
	if body != "" || method == "POST" {
		b.WriteString("Content-Length: " + strconv.Itoa(len(body)) + "\r\n")
	}
	return b.String() + "\r\n" + body
}

// refusalOf returns the message with which package request refuses a trusted caller. Its own tests record the wording.
func refusalOf(r request.Request) string {
	_, err := r.Append(nil, identity.Client{Trusted: true})
	return err.Error()
}

// denialOf is refusalOf for an untrusted caller.
func denialOf(r request.Request, addr string) string {
	_, err := r.Append(nil, identity.Client{Addr: netip.MustParseAddr(addr)})
	return err.Error()
}

// wantGoldenError is wantError for a message in the golden file, which must name the field, value or offset at fault.
func (a answer) wantGoldenError(t *testing.T, name string, status int, code, fault string) {
	t.Helper()
	name = fmt.Sprintf("%.80s", name)
	var body struct{ Error struct{ Message string } }
	if err := json.Unmarshal([]byte(a.body), &body); err != nil || !strings.Contains(body.Error.Message, fault) {
		t.Errorf("%s: %s, want an error with %s", name, a.body, fault)
	}
	a.wantError(t, name, status, code, body.Error.Message)
	golden.Text(t, name, body.Error.Message)
}

// wantError compares a reply with an error.
func (a answer) wantError(t *testing.T, name string, status int, code, message string) {
	t.Helper()
	want := `{"error":{"code":"` + code + `","message":` + strconv.Quote(message)
	if code == "not_found" {
		want += `,"reason":"unknown_client_path"`
	}
	want += "}}\n"
	if a.StatusCode != status || a.body != want {
		t.Errorf("%s: %d %s, want %d %s", name, a.StatusCode, a.body, status, want)
	}
	if ct := a.Header.Get("Content-Type"); ct != "application/json" {
		t.Errorf("%s: Content-Type %q", name, ct)
	}
}
