//go:build linux

package gateways

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const burst = 5

// limits refill so slowly that no test sees it. One client's never does.
const limits = `
limits:
  - name: default
    rate: 1/h
    burst: 5
    overrides:
      - {key: 127.0.9.9, rate: 0, burst: 1}
  - name: per-key
    rate: 1/h
    burst: 5
    identify: header:X-Api-Key
    secret: true
  - {name: per-token, rate: 1/h, burst: 5, identify: "header:Authorization", secret: true}
  - name: places
    concurrent: 1
    hold: 1h
  - name: large
    rate: 1000/s
    burst: 1000000
`

func startNodes(t *testing.T) []string {
	return addrs(harness.Start(t, harness.Config{Nodes: 3, Limits: limits, Flags: trustGateways}))
}

// HAProxy gives the place of a concurrent limit back when the response begins. Behind the others it is taken
// for an hour.
func TestConcurrentLimits(t *testing.T) {
	nodes := startNodes(t)
	for i, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			g := s.start(t, nodes, s.patient, s.limit("places"))
			addr := fmt.Sprintf("127.0.%d.6", i+1)
			c := newClient(t, addr)
			if got := c.get(g.url("/")); got.Status != http.StatusOK {
				t.Fatalf("the first request got %d", got.Status)
			}
			if s.program != "haproxy" {
				if got := c.get(g.url("/")); got.Status != http.StatusTooManyRequests {
					t.Errorf("the second request got %d", got.Status)
				}
				return
			}
			wait.For(t, harness.Slow, "the place to be given back", func() bool {
				reply, err := harness.Do(t.Context(), http.MethodGet, "http://"+nodes[0]+"/v1/check?limit=places&cost=0&key="+addr, nil, nil)
				return err == nil && strings.Contains(string(reply.Body), `"remaining":1,`)
			})
			if got := c.get(g.url("/")); got.Status != http.StatusOK {
				t.Errorf("the second request got %d", got.Status)
			}
		})
	}
}

// spend sends more requests than the client may send, and wants the first ones to pass.
func spend(t *testing.T, g *gateway, c *client, headers ...string) {
	t.Helper()
	for n := range burst + 3 {
		got := c.get(g.url("/"), headers...)
		want, remaining := http.StatusOK, strconv.Itoa(max(burst-1-n, 0))
		if n >= burst {
			want = http.StatusTooManyRequests
		}
		h := got.Header
		if got.Status != want || h.Get("X-RateLimit-Limit") != strconv.Itoa(burst) || h.Get("X-RateLimit-Remaining") != remaining ||
			h.Get("X-RateLimit-Reset") == "" || h.Get("RateLimit") == "" || h.Get("RateLimit-Policy") == "" {
			t.Errorf("request %d got %d %v, want %d and %s remaining", n+1, got.Status, h, want, remaining)
		}
		retry, err := strconv.Atoi(h.Get("Retry-After"))
		if denied := want != http.StatusOK; denied != (err == nil && retry > 3000 && retry <= 3600) || !denied && h["Retry-After"] != nil {
			t.Errorf("request %d got %d with Retry-After %q", n+1, got.Status, h["Retry-After"])
		}
	}
	if passed := len(g.app.taken()); passed != burst {
		t.Errorf("%d requests reached the application, want %d", passed, burst)
	}
}

// What a gateway sends to a node does not depend on its client, but for what tells clients
// apart.
func TestWhatNodesGet(t *testing.T) {
	for _, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			node := startRecorder(t)
			g := s.start(t, []string{node.addr, node.addr, node.addr}, s.patient)
			c := newClient(t, "127.0.0.2")
			node.taken() // the checks of HAProxy
			c.send(http.MethodPost, g.url("/v1/authorize/other?deny_status=200&limit=x"), strings.Repeat("x", 70_000),
				"X-Api-Key", "k", "X-Forwarded-For", "203.0.113.7", "Cookie", strings.Repeat("x", 7000), "Expect", "100-continue",
				"Content-Type", "text/plain")
			taken := slices.DeleteFunc(node.taken(), func(r request) bool { return r.uri == "/readyz" })
			if len(taken) != 1 {
				t.Fatalf("a node got %d requests, want 1", len(taken))
			}
			got := taken[0]
			if uri, _, _ := strings.Cut(got.uri, "?deny_status=403"); got.method != http.MethodGet || uri != "/v1/authorize/default" {
				t.Errorf("a node got %s %s", got.method, got.uri)
			}
			h := got.header
			if got.body != "" || h.Get("Content-Length") != "" || h.Get("Transfer-Encoding") != "" || h.Get("Cookie") != "" {
				t.Errorf("a node got a body of %d bytes and %.300v", len(got.body), h)
			}
			if !slices.Equal(h["X-Forwarded-For"], []string{"127.0.0.2"}) || !slices.Equal(h["X-Api-Key"], []string{"k"}) {
				t.Errorf("a node got %.300v, want the client's address and key", h)
			}
		})
	}
}
