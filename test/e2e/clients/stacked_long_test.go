//go:build linux && long

package clients

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Each route is below a check of "quota" and "window" without counts. /stacked/plain is also below one of "tokens" that counts no 429.
func (s service) stackedLimits(t *testing.T) {
	key, user := s.user("frank")
	begun := 429
	if s.name == "go" {
		begun = 200 // only a status shows that a handler has begun
	}
	for i, c := range []struct {
		name, route, inner      string
		cost, ofHandler, status int
		quota, tokens           int64 // used so far; the first request lets a second refund show
	}{
		{"served", "plain", "twenty", 1, 200, 200, 1, 1},
		{"denied", "plain", "twenty", 21, 200, 429, 1, 1},
		{"failed closed", "plain", "undefined", 1, 200, 503, 1, 1},
		{"invalid", "plain", "twenty", -1, 200, 400, 1, 1},
		{"429 of the handler", "plain", "twenty", 1, 429, 429, 2, 1},
		{"served in spite of a denial", "fallback", "twenty", 21, 200, 200, 3, 1},
		{"failed login in spite of a denial", "fallback", "twenty", 21, 401, 401, 4, 1},
		{"denial that redirects", "fallback", "twenty", 21, 303, 303, 5, 1},
		{"fallback that finds nothing", "fallback", "twenty", 21, 404, 404, 6, 1},
		{"denial after the handler has begun", "begun", "twenty", 21, 200, begun, 7, 1},
		{"denial that the program refunds", "refunding", "twenty", 21, 429, 429, 7, 1},
		{"custom denial", "custom", "twenty", 21, 200, 402, 7, 1},
		{"denial that is passed on", "soft", "twenty", 21, 200, 200, 8, 1},
		{"served again", "plain", "twenty", 1, 200, 200, 9, 2},
	} {
		if s.name == "go" && c.route == "custom" {
			return // it has no option for denials
		}
		t.Log(c.name)
		got := s.get(t, visitor, "/stacked/"+c.route, user, "X-Inner: "+c.inner, fmt.Sprint("X-Cost: ", c.cost), fmt.Sprint("X-Status: ", c.ofHandler))
		if got.Status != c.status {
			t.Fatalf("got %d %s, expected %d", got.Status, got.Body, c.status)
		}
		awaitUsed(t, s.node, "quota", key, c.quota)
		awaitUsed(t, s.node, "tokens", key, c.tokens)
		awaitUsed(t, s.node, "window", key, int64(i+1))
	}
	if s.name == "fastapi" {
		got, _ := s.open(t, visitor, "GET /stacked/custom", "", append(upgrade, user, "X-Inner: twenty", "X-Cost: 21")...)
		if got.StatusCode != http.StatusForbidden {
			t.Errorf("a WebSocket that is denied got %d", got.StatusCode)
		}
		awaitUsed(t, s.node, "quota", key, 9)
	}
}

// Each route has two checks with a slot. Its client leaves, on which Django 5 cancels it, as does the library in FastAPI's query.
func (s service) cancelledRequests(t *testing.T) {
	more := map[string][]string{
		"django-asgi": {"/cyclic", "/thread", "/idle"},
		"fastapi":     {"/download?asyncio", "/download?anyio", "/thread?asyncio", "/thread?anyio", "/idle?asyncio", "/idle?anyio"},
	}
	for _, path := range append(more[s.name], "/download") {
		t.Run(path[1:], func(t *testing.T) {
			key, user := s.user(path)
			s.whileWorking(t, func() {
				conn := s.send(t, path, user)
				wait.For(t, harness.Slow, "the handler", func() bool { return s.has("working") })
				conn.Close()
				if strings.HasPrefix(path, "/idle") { // no work outlasts its cancellation
					return
				}
				time.Sleep(200 * time.Millisecond) // for an early release to show
				awaitUsed(t, s.node, "one", key, 1)
				awaitUsed(t, s.node, "slots", key, 1)
			})
			awaitFree(t, s.node, "one", key)
			awaitFree(t, s.node, "slots", key)
			awaitUsed(t, s.node, "quota", key, 1)
		})
	}
}
