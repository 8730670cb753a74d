package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/httpapi"
)

// Two dry runs before each real check predict its verdict, and change nothing.
func TestDryRunsPredictChecks(t *testing.T) {
	for _, check := range []client.Check{
		{Limit: "slow"}, {Limit: "slow", Cost: 2, MaxWait: 2 * time.Second}, {Limit: "slow", Cost: 3}, {Limit: "login"}, {Limit: "daily"},
		{Limit: "slots"}, {Limits: []string{"slow", "daily"}}, {Limits: []string{"slow", "daily"}, Costs: []int64{0, 2}},
	} {
		withNode(t, func(t *testing.T, c *client.Client, _ *wire) {
			dry := check
			dry.DryRun = true
			for i := range 4 {
				answers, err := c.CheckAll(t.Context(), []client.Check{dry, dry})
				if err != nil {
					t.Fatal(err)
				}
				a, err := c.Check(t.Context(), check)
				for _, d := range answers {
					if err != nil || d.Err != nil || d.Allowed != a.Allowed || d.RetryAfter != a.RetryAfter || d.Wait != a.Wait || d.Lease != "" {
						t.Errorf("%+v, round %d: the dry run got %+v, and the check %+v, %v", check, i, d, a, err)
					}
				}
				if a.Locked != (check.Limit == "login" && i >= 2) || i == 3 && a.Allowed {
					t.Errorf("%+v, round %d: %+v", check, i, a)
				}
			}
		})
	}
}

// Each check goes through the middleware for one key, and to the node's HTTP port for another.
func TestHeadersOfWindowsAndLocks(t *testing.T) {
	n, port := nodeWith(t, "limits: [{name: login, window: 2/15m, lockout: 30m}, {name: api, rate: 2/h, lockout: 2h}]")
	c := client.NewLocal(port, client.Config{})
	server, ln := httpapi.New(httpapi.Config{Limiter: n, Identity: trustLoopback}), listen()
	server.Start(ln)
	defer server.Close(context.Background())
	defer http.DefaultClient.CloseIdleConnections()
	number := regexp.MustCompile(`\d{3,}`)
	inMinutes := func(header string) string { // seconds may pass between the two checks
		return number.ReplaceAllStringFunc(header, func(seconds string) string {
			d, _ := time.ParseDuration(seconds + "s")
			return d.Round(5 * time.Minute).String()
		})
	}
	for _, limit := range []string{"login", "api"} {
		for i, check := range []client.Check{{Cost: 1}, {Cost: 1, DryRun: true}, {Cost: 1}, {Cost: 1, DryRun: true}, {Cost: 1}, {Look: true}} {
			check.Limit, check.Key = limit, "a"
			got := guarded(c, check, func() {})
			body, _ := json.Marshal(map[string]any{"limit": limit, "key": "b", "cost": check.Cost, "dry_run": check.DryRun})
			expected, err := http.Post("http://"+ln.Addr().String()+"/v1/check", "application/json", bytes.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			expected.Body.Close()
			if got.Code != expected.StatusCode {
				t.Errorf("%s, step %d: status %d, and that of the node %d", limit, i, got.Code, expected.StatusCode)
			}
			for name := range expected.Header {
				a, b := got.Header().Get(name), expected.Header.Get(name)
				if regexp.MustCompile(`(?i)ratelimit|retry`).MatchString(name) && inMinutes(a) != inMinutes(b) {
					t.Errorf("%s, step %d: %s is %q, and that of the node %q", limit, i, name, a, b)
				}
			}
		}
	}
}
