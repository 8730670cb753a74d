package client_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/client"
)

func pause(t *testing.T, c *client.Client, d time.Duration) {
	t.Helper()
	_, err := c.Pause(t.Context(), "tokens", "k", d)
	must(t, err)
}

// Each step sees the changes of those before it.
func TestPause(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, _ *wire) {
		for _, step := range []struct{ asked, paused time.Duration }{
			{0, 0}, {1, time.Millisecond}, {time.Second + 1, 1001 * time.Millisecond}, {time.Second, 1001 * time.Millisecond},
			{1<<63 - 1, 10 * time.Minute},
		} {
			a, err := c.Pause(t.Context(), "tokens", "k", step.asked)
			if err != nil || a.PausedFor != step.paused || a.Locked || step.asked == 0 && a.Remaining != 500 {
				t.Errorf("a pause of %v: %+v, %v, expected %v", step.asked, a, err, step.paused)
			}
		}
		if a, err := c.Allow(t.Context(), "tokens", "k"); err != nil || a.Allowed || a.PausedFor != 10*time.Minute {
			t.Errorf("a check during the pause: %+v, %v", a, err)
		}
		a, err := c.Check(t.Context(), client.Check{Limits: []string{"requests", "tokens"}, Key: "both", Pause: time.Second})
		must(t, err)
		if r := a.Results(); a.PausedFor != time.Second || r[0].PausedFor != 0 || r[0].Remaining != 2 || r[1].PausedFor != time.Second {
			t.Errorf("a pause of two limits: %+v with %+v", a, r)
		}
	})
}

func TestPauseRefusals(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, _ *wire) {
		for _, check := range []client.Check{
			{Limit: "tokens", Pause: -1}, {Limit: "requests", Pause: 1}, {Limits: []string{"requests", "apart"}, Pause: 1},
			{Limit: "tokens", Pause: 1, Cost: 1}, {Limit: "tokens", Pause: 1, Charge: true}, {Limit: "tokens", Pause: 1, DryRun: true},
			{Limit: "tokens", Pause: 1, MaxWait: 1}, {Limits: []string{"tokens"}, Pause: 1, Costs: []int64{1}},
		} {
			if _, err := c.Check(t.Context(), check); !isRefusal(err, "invalid_argument", "expected") {
				t.Errorf("%+v: %v", check, err)
			}
		}
		if _, err := c.WaitCheck(t.Context(), client.Check{Limit: "tokens", Pause: 1}); !isRefusal(err, "invalid_argument", "pause never waits") {
			t.Errorf("a wait for a pause: %v", err)
		}
	})
}

func TestPauseDuringAnOutage(t *testing.T) {
	for _, policy := range []client.Policy{client.Allow, client.Deny, client.Fail} {
		withOutage(t, policy, func(t *testing.T, c *client.Client, stop func()) {
			pause(t, c, 5*time.Second)
			stop()
			for range 3 { // before and after the breaker opens
				a, err := c.Pause(t.Context(), "tokens", "other", time.Second)
				if fails := policy == client.Fail; isRefusal(err, "unavailable", "no node") != fails || a.Degraded == fails {
					t.Errorf("policy %d: a pause that reaches no node: %+v, %v", policy, a, err)
				}
				time.Sleep(time.Second)
			}
			check := call(1)
			check.Plan = "pro" // a pause holds for all plans
			a, err := c.Check(t.Context(), check)
			if err != nil || a.Allowed || a.Limit != "tokens" || a.PausedFor.Round(time.Second) != 2*time.Second || a.RetryAfter != a.PausedFor {
				t.Errorf("policy %d: a check of the paused key: %+v, %v", policy, a, err)
			}
			time.Sleep(3 * time.Second)
			if a, _ := c.Check(t.Context(), check); a.Allowed != (policy == client.Allow) || a.PausedFor != 0 {
				t.Errorf("policy %d: after the pause: %+v", policy, a)
			}
		})
	}
}

func TestFailingOpenResumesAtTheRate(t *testing.T) {
	withOutage(t, client.Allow, func(t *testing.T, c *client.Client, stop func()) {
		timesOf(t, c, call(1))
		pause(t, c, time.Minute)
		stop()
		got := timesOf(t, c, call(200), call(200))
		if got[0]/100 != 619 || got[1]-got[0] != 2000 {
			t.Errorf("starts at %v ms, expected a minute, and then two seconds for each", got)
		}
	})
}

// Three callers sleep until 1, 2 and 3 s when the key is paused until 2.5 s.
func TestSleepersReserveAgainInsideAPause(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		timesOf(t, c, call(500))
		starts := make([]int64, 3)
		var sleepers sync.WaitGroup
		for i := range starts {
			sleepers.Go(func() { starts[i] = timesOf(t, c, call(100))[0] })
			synctest.Wait()
		}
		pause(t, c, 2500*time.Millisecond)
		sleepers.Wait()
		if expected := []int64{4000, 5000, 3000}; !slices.Equal(starts, expected) || w.checks.Load() != 12 {
			t.Errorf("starts at %v ms with %d checks, expected %v with 12", starts, w.checks.Load(), expected)
		}
	})
}

func TestAbandonedReservationInsideAPauseStaysUnused(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		abandon(t, c)
		pause(t, c, 1500*time.Millisecond)
		w.checks.Store(0)
		begin, hasty := time.Now(), call(100)
		hasty.MaxWait = 1200 * time.Millisecond
		if _, err := c.WaitCheck(t.Context(), hasty); !errors.Is(err, client.ErrWaitTooLong) || time.Since(begin) > 0 {
			t.Errorf("a caller that cannot wait for the pause: %v after %v", err, time.Since(begin))
		}
		// This caller reserves and peeks.
		if got := timesOf(t, c, call(100))[0]; got != 2490 || w.checks.Load() != 3 {
			t.Errorf("a start after %d ms with %d checks, expected 2490 with 3", got, w.checks.Load())
		}
	})
}

func TestPausesThatDoNotHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, port := vendorNode(t)
		c := client.NewLocal(port, client.Config{})
		pause(t, c, time.Minute)
		n.Check(t.Context(), 0, []node.Check{{Limit: "tokens", Key: "k", Cost: bucket.Unlock}}, make([]node.Answer, 1))
		_, err := c.Pause(t.Context(), "trial", "k", time.Minute)
		must(t, err)
		if got := timesOf(t, c, call(1), client.Check{Limit: "trial", Key: "k"}); got[1] != 0 {
			t.Errorf("an unlocked key and one in shadow mode start at %v ms", got)
		}
	})
}

// A vendor gives the same response to all requests.
type vendor struct {
	response *http.Response
	requests int
	served   func()
}

func (v *vendor) RoundTrip(*http.Request) (*http.Response, error) {
	v.requests++
	if v.served != nil {
		v.served()
	}
	return v.response, nil
}

func vendorWith(status int, headers ...string) *vendor {
	r := &http.Response{StatusCode: status, Header: http.Header{}, Body: http.NoBody}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return &vendor{response: r}
}

// pausedAfter sends one request with this check, and returns for how long its key is then paused.
func pausedAfter(ctx context.Context, t *testing.T, c *client.Client, check client.Check, v *vendor) time.Duration {
	t.Helper()
	paced := c.RoundTripper(client.RoundTripperConfig{Base: v, Choose: func(_ *http.Request, chosen *client.Check) bool {
		*chosen = check
		return true
	}})
	r, err := paced.RoundTrip(httptest.NewRequestWithContext(ctx, "GET", "http://vendor.test/", nil))
	must(t, err)
	defer r.Body.Close()
	if r != v.response || v.requests != 1 {
		t.Errorf("%+v after %d requests, expected the vendor's response to one", r, v.requests)
	}
	if ctx.Err() != nil {
		time.Sleep(time.Second)
	}
	check.Look = true
	a, err := c.Check(t.Context(), check)
	must(t, err)
	return a.PausedFor
}

func TestRoundTripperPauses(t *testing.T) {
	const s, after, afterMS = time.Second, "Retry-After", "retry-after-ms"
	withVendor(t, func(t *testing.T, c *client.Client, _ *wire) {
		in := func(d time.Duration) string { return time.Now().Add(d).UTC().Format(http.TimeFormat) }
		for i, test := range []struct {
			headers []string
			paused  time.Duration
		}{
			{[]string{after, "30"}, 30 * s},
			{[]string{after, "1.5"}, 1500 * time.Millisecond},
			{[]string{after, "0"}, 0},
			{[]string{after, "2000000"}, 10 * time.Minute},
			{[]string{after, "30", afterMS, "250.5"}, 251 * time.Millisecond},
			{[]string{after, "30", afterMS, "soon"}, 30 * s},
			{[]string{after, in(20 * s)}, 20 * s},
			{[]string{after, in(20 * s), "Date", "today"}, 20 * s},
			{[]string{after, in(-time.Hour + 20*s), "Date", in(-time.Hour)}, 20 * s},
			{nil, s},
			{[]string{after, in(-s)}, s},
			{[]string{after, "Fri, 31 Dec 9999 23:59:59 GMT"}, s},
			{[]string{after, "1798709128"}, s},
			{[]string{after, "-5", afterMS, "NaN"}, s},
			{[]string{after, "1e999", afterMS, "Inf"}, s},
		} {
			check := call(100)
			check.Key = string(rune('a' + i))
			if got := pausedAfter(t.Context(), t, c, check, vendorWith(429, test.headers...)); got != test.paused {
				t.Errorf("%q: paused for %v, expected %v", test.headers, got, test.paused)
			}
		}
	})
}

func TestRoundTripperPausesAfterA503WithATime(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, _ *wire) {
		for after, paused := range map[string]time.Duration{"30": 30 * time.Second, "": 0, "soon": 0} {
			check := client.Check{Limit: "tokens", Key: "k" + after}
			if got := pausedAfter(t.Context(), t, c, check, vendorWith(503, "Retry-After", after)); got != paused {
				t.Errorf("%q: paused for %v, expected %v", after, got, paused)
			}
		}
	})
}

func TestRoundTripperPausesInAnOutage(t *testing.T) {
	withOutage(t, client.Allow, func(t *testing.T, c *client.Client, stop func()) {
		stop()
		pausedAfter(t.Context(), t, c, call(1), vendorWith(429, "Retry-After", "30"))
		if got := timesOf(t, c, call(1))[0]; got < 29_000 || got > 32_000 {
			t.Errorf("the next call starts after %d ms, expected the pause", got)
		}
	})
}

func TestRoundTripperSendsNoOtherPause(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		for status, limit := range map[int]string{200: "tokens", 500: "tokens", 429: "apart"} {
			got := pausedAfter(t.Context(), t, c, client.Check{Limit: limit, Key: "k"}, vendorWith(status, "Retry-After", "30"))
			if checks := w.checks.Swap(0); got != 0 || checks != 2 {
				t.Errorf("status %d with %s: paused for %v after %d checks, expected only the wait and the peek", status, limit, got, checks)
			}
		}
	})
}

func TestRoundTripperPausesForACallerThatHasLeft(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, _ *wire) {
		ctx, cancel := context.WithCancel(t.Context())
		v := vendorWith(429, "Retry-After", "30")
		v.served = cancel
		if got := pausedAfter(ctx, t, c, call(1), v); got != 29*time.Second {
			t.Errorf("a second later, the key is paused for %v", got)
		}
	})
}
