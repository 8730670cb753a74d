package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// Each command sees the changes of those before it.
func TestCheckWithDryRunsWindowsAndLocks(t *testing.T) {
	useNode(t, `limits: [{name: vendor, rate: 1/h, burst: 1, max_wait: 2h}, {name: login, window: 2/15m, lockout: 30m},
  {name: daily, quota: 9/day}, {name: fixed, rate: 0, burst: 1}]`)
	runSteps(t, "check ", []commandStep{
		{"vendor k --dry-run", 0, "would be allowed, 1 of 1 left (limit vendor, node a)", ""},
		{"vendor k --wait --cost 2", 1, "denied, 1 of 1 left, …never… (limit vendor, node a)", ""},
		{"vendor k --wait", 0, "allowed, 0 of 1 left, full THEN (limit vendor, node a)", ""},
		{"vendor k --wait=30m", 1, "denied, 0 of 1 left, again THEN (limit vendor, node a)", ""},
		{"vendor k --dry-run", 1, "would be denied, 0 of 1 left, again THEN (limit vendor, node a)", ""},
		{"vendor k --dry-run --wait=30m", 1, "would be denied, 0 of 1 left, again THEN (limit vendor, node a)", ""},
		{"vendor k --dry-run --wait=1h", 0, "would be allowed after a THEN, 0 of 1 left, full THEN (limit vendor, node a)", ""},
		{"fixed --wait -- 5m", 0, "allowed, 0 of 1 left (limit fixed, node a)", ""},
		{"fixed 5m --wait=1s", 1, "denied, 0 of 1 left, …never… (limit fixed, node a)", ""},

		{"login k --cost 2", 0, "allowed, 0 of 2 left, full THEN (limit login, node a)", ""},
		{"login k --dry-run", 1, "would be denied, 0 of 2 left, again THEN (limit login, node a)", ""},
		{"login k", 1, "denied, locked out, 0 of 2 left, again THEN (limit login, node a)", ""},
		{"login k --cost 0", 0, "allowed, locked out, 0 of 2 left, full THEN (limit login, node a)", ""},
		{"login k --charge", 0, "charged, locked out, 0 of 2 left, again THEN (limit login, node a)", ""},
		{"login k --charge --cost -1", 0, "charged, locked out, 0 of 2 left, full THEN (limit login, node a)", ""},
		{"fixed,login k --costs 1,1 --dry-run", 1, "would be denied, locked out, 0 of 2 left, again THEN (limit login, node a)\n" +
			"  fixed: would be allowed, 1 of 1 left\n  login: would be denied, locked out, 0 of 2 left, again THEN", ""},
		{"k --window 1/15m", 0, "allowed, 0 of 1 left, full THEN (limit inline, node a)", ""},
		{"k --window 1/15m", 1, "denied, 0 of 1 left, again THEN (limit inline, node a)", ""},

		{"daily k --wait", 2, "", "has no reservations"},
		{"nowhere k --wait", 2, "", "not defined"},
		{"vendor --wait 30s", 2, "", "expected --wait=30s"},
		{"vendor k --wait 30s", 2, "", "expected --wait=30s"},
		{"vendor k --wait=0", 2, "", "at least 1ms"},
		{"vendor k --wait=soon", 2, "", "expected a duration"},
		{"vendor,daily k --wait", 2, "", "wait…"},
		{"vendor,daily k --wait --costs 1,-1", 2, "", "--wait … --charge"},
		{"vendor,daily k --wait --costs 0,0", 2, "", "--wait … --charge"},
		{"vendor k --wait --charge", 2, "", "--wait … --charge"},
		{"vendor k --wait --cost 0", 2, "", "--wait … --charge"},
		{"k --wait --window 5/m", 2, "", "--wait and --window"},
		{"vendor k --dry-run --cost -1", 2, "", "--dry-run …"},
		{"vendor k --dry-run --charge", 2, "", "--dry-run …"},
		{"vendor k --window 5/m", 2, "", "--window …"},
		{"k --window=", 2, "", "--window is empty"},
		{"k --window 5", 2, "", "is not a window"},
	})
}

func TestCheckWaits(t *testing.T) {
	useNode(t, `limits: [{name: reserved, rate: 25/s, burst: 1, max_wait: 1s}, {name: polled, rate: 25/s, burst: 1}]`)
	for _, limit := range []string{"reserved", "polled"} {
		begin := time.Now()
		for range 4 {
			var out strings.Builder
			if code := run(t.Context(), []string{"check", limit, "k", "--wait"}, &out, &out); code != 0 || !strings.HasPrefix(out.String(), "allowed") {
				t.Errorf("%s: exit code %d, output %q", limit, code, &out)
			}
		}
		if took := time.Since(begin); took < 120*time.Millisecond {
			t.Errorf("%s: four commands took %v, expected at least three intervals", limit, took)
		}
	}
}

// An interrupted command must not let the script go on, whether the interrupt finds it in the check or in the sleep.
func TestInterruptEndsTheWait(t *testing.T) {
	for _, answer := range []string{`{"allowed":true,"wait_ms":3600000}`, `{"allowed":false,"retry_after_ms":3600000}`} {
		ctx, interrupt := context.WithCancel(t.Context())
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, answer)
			time.AfterFunc(20*time.Millisecond, interrupt)
		}))
		var out strings.Builder
		if code := run(ctx, []string{"check", "k", "--wait", "--addr", server.Listener.Addr().String()}, &out, io.Discard); code != codeFailed || out.Len() > 0 {
			t.Errorf("%s: exit code %d, output %q", answer, code, &out)
		}
		server.Close()
	}
}
