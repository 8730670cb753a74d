//go:build linux && long

package gateways

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

func TestLimits(t *testing.T) {
	nodes := startNodes(t)
	for i, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			addr := func(n int) string { return fmt.Sprintf("127.0.%d.%d", i+1, n) }
			g := s.start(t, nodes, s.patient)
			t.Run("by address", func(t *testing.T) { testAddress(t, g, addr(1), addr(2)) })
			t.Run("behind another proxy", func(t *testing.T) { testBehindProxy(t, s.start(t, nodes, s.patient, s.behind), i) })
			t.Run("all at once", func(t *testing.T) { testAtOnce(t, g, addr(5)) })
			t.Run("that never refills", func(t *testing.T) { testNever(t, g) })
			t.Run("the application's answers", func(t *testing.T) { testAnswers(t, s.start(t, nodes, s.patient, s.limit("large"))) })
			t.Run("by key", func(t *testing.T) {
				testKeys(t, s.start(t, nodes, s.patient, s.limit("per-key")), nodes, s.program, addr(3))
			})
			t.Run("by token", func(t *testing.T) {
				testTokens(t, s.start(t, nodes, s.patient, s.limit("per-token")), s.program, addr(6))
			})
			t.Run("an unknown limit", func(t *testing.T) {
				open, closed := s.start(t, nodes, s.patient, s.limit("apo")), s.start(t, nodes, s.patient, s.limit("apo"), s.closed)
				if got := newClient(t, addr(4)).get(open.url("/")); got.Status != http.StatusOK || len(open.app.taken()) != 1 {
					t.Errorf("got %d, want it to pass", got.Status)
				}
				if got := newClient(t, addr(4)).get(closed.url("/")); got.Status < 500 || len(closed.app.taken()) > 0 {
					t.Errorf("got %d, want a refusal as when no node answers", got.Status)
				}
			})
		})
	}
}

func testAddress(t *testing.T, g *gateway, one, other string) {
	c := newClient(t, one)
	spend(t, g, c)
	for _, claim := range []string{other, "203.0.113.7", "127.0.0.1", "203.0.113.7, 127.0.0.1", "not an address"} {
		for _, header := range []string{"X-Forwarded-For", "x-forwarded-for", "X-Real-Ip", "Forwarded", "X-Api-Key"} {
			if got := c.get(g.url("/?key=x&deny_status=200"), header, claim); got.Status != http.StatusTooManyRequests {
				t.Errorf("%s: %s got %d", header, claim, got.Status)
			}
		}
	}
	upload := rawRequest("POST /", "Content-Length: 100000") + strings.Repeat("x", 100_000)
	if status := exchange(g.dialFrom(t, one), upload); status != http.StatusTooManyRequests {
		t.Errorf("a large body got %d", status)
	}
	spend(t, g, newClient(t, other))
}

// A gateway believes what the proxy in front of it says of its clients, and nobody else, and so does the
// application.
func testBehindProxy(t *testing.T, g *gateway, i int) {
	one, other := fmt.Sprintf("203.0.113.%d", 2*i), fmt.Sprintf("203.0.113.%d", 2*i+1)
	proxy := newClient(t, "127.0.9.1")
	spend(t, g, proxy, "X-Forwarded-For", "198.51.100.1, "+one)
	spend(t, g, proxy, "X-Forwarded-For", "198.51.100.1, "+other)
	liar := newClient(t, fmt.Sprintf("127.0.9.%d", 10+i))
	for n := range burst + 1 {
		if got := liar.get(g.url("/"), "X-Forwarded-For", fmt.Sprintf("192.0.2.%d", n)); (got.Status == http.StatusOK) != (n < burst) {
			t.Errorf("request %d of one who names another client each time got %d", n+1, got.Status)
		}
	}
	for _, r := range g.app.taken() {
		if from := r.header.Get("X-Forwarded-For"); strings.Contains(from, "192.0.2.") {
			t.Errorf("the application hears of a client that was made up: %s", from)
		}
	}
}

func testAtOnce(t *testing.T, g *gateway, addr string) {
	const requests = 50
	c := newClient(t, addr)
	var clients sync.WaitGroup
	for range requests {
		clients.Go(func() { c.get(g.url("/")) })
	}
	clients.Wait()
	if passed := len(g.app.taken()); passed != burst {
		t.Errorf("%d of %d requests at once reached the application, want %d", passed, requests, burst)
	}
}

func testNever(t *testing.T, g *gateway) {
	c := newClient(t, "127.0.9.9")
	c.get(g.url("/")) // the first gateway's client has taken it for all
	if got := c.get(g.url("/")); got.Status != http.StatusTooManyRequests || got.Header["Retry-After"] != nil {
		t.Errorf("got %d with Retry-After %q, want 429 without", got.Status, got.Header["Retry-After"])
	}
	g.app.taken()
}

func testKeys(t *testing.T, g *gateway, nodes []string, name, addr string) {
	c := newClient(t, addr)
	spend(t, g, c, "X-Api-Key", name+"-a")
	spend(t, g, c, "X-Api-Key", name+"-b")
	spend(t, g, c) // by its address
	// Asked directly, nodes believe no key and no address of somebody who is no gateway.
	for _, node := range nodes {
		got := c.get("http://"+node+"/v1/authorize/per-key", "X-Api-Key", name+"-c", "X-Forwarded-For", "203.0.113.7")
		if got.Status != http.StatusTooManyRequests {
			t.Errorf("a node that was asked directly answered %d", got.Status)
		}
	}
}

// Each token has its own bucket. Neither another spelling nor padding in another header evades it.
func testTokens(t *testing.T, g *gateway, name, addr string) {
	c := newClient(t, addr)
	spend(t, g, c, "Authorization", "Bearer other-"+name)
	spend(t, g, c, "Authorization", "Bearer "+name)
	for _, padding := range []int{1, 4000, 7000, 7500, 7600, 7700, 8000, 8150, 20_000} {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, g.url("/"), nil) // the URL is valid
		req.Header = http.Header{"Authorization": {"bEARER" + strings.Repeat(" ", padding) + name}, "X-Api-Key": {strings.Repeat("k", padding)}}
		status := 0 // a gateway may close the connection of an oversized request
		if got, err := c.http.Do(req); err == nil {
			status = got.StatusCode
			got.Body.Close()
		}
		if len(g.app.taken()) > 0 || padding == 1 && status != http.StatusTooManyRequests {
			t.Errorf("with %d bytes of padding the client got %d", padding, status)
		}
	}
}

// testAnswers wants what the application answers to reach the client, and what the client
// sends to reach the application.
func testAnswers(t *testing.T, g *gateway) {
	c := newClient(t, "127.0.0.2")
	for _, status := range []int{201, 204, 302, 401, 403, 404, 429, 500, 502, 503, 504} {
		c.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
		got := c.get(g.url("/status/" + strconv.Itoa(status)))
		if got.Status != status || got.Header.Get("X-Application") != "here" || !slices.Equal(got.Header["Retry-After"], []string{"77"}) ||
			got.Header.Get("X-RateLimit-Limit") != "1000000" {
			t.Errorf("the application's %d became %d %v", status, got.Status, got.Header)
		}
	}
	if got := c.get(g.url("/"), "Connection", "Upgrade", "Upgrade", "websocket",
		"Sec-WebSocket-Key", "dG9rZW5yaW5nLXRva2Vucw==", "Sec-WebSocket-Version", "13"); got.Status != http.StatusOK {
		t.Errorf("a request to change the protocol got %d", got.Status)
	}
	g.app.taken()
	for _, size := range []int{0, 1, 20_000, 900_000} {
		body := strings.Repeat("0123456789abcde\n", size/16+1)[:size]
		got := c.send(http.MethodPost, g.url("/a/b%20c?d=e&d=f"), body, "X-Api-Key", "k", "Cookie", "a=b")
		if got.Status != http.StatusOK || string(got.Body) != "application\n" {
			t.Errorf("a body of %d bytes got %d %q", size, got.Status, got.Body)
		}
		taken := g.app.taken()
		if len(taken) != 1 || taken[0].method != http.MethodPost || taken[0].uri != "/a/b%20c?d=e&d=f" || taken[0].body != body ||
			taken[0].header.Get("Cookie") != "a=b" || taken[0].header.Get("X-Api-Key") != "k" ||
			taken[0].header.Get("X-Forwarded-For") != "127.0.0.2" {
			t.Errorf("a body of %d bytes arrived as %d requests, the first %.300v", size, len(taken), taken)
		}
	}
}
