package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/client"
)

const waitLimits = `limits:
  - {name: vendor, rate: 50/s, burst: 1, max_wait: 5s}
  - {name: short, rate: 50/s, burst: 1, max_wait: 100ms}
  - {name: plain, rate: 50/s, burst: 1}
  - {name: slow, rate: 1/s, burst: 2, max_wait: 1m, plans: {pro: {rate: 10/s, burst: 2}, vip: {unlimited: true}}}
  - {name: trial, rate: 1/s, burst: 1, max_wait: 1m, shadow: true}
  - {name: fixed, rate: 0, burst: 1}
  - {name: strict, rate: 1/s, burst: 1, lockout: 2m}
  - {name: login, window: 2/15m, lockout: 30m}
  - {name: daily, quota: 2/day}
  - {name: slots, concurrent: 1}
`

// A wire leads to a node, and counts the checks.
type wire struct {
	client.Decider
	checks atomic.Int64
	delay  time.Duration // of each direction
	old    bool          // the node ignores max_wait_ms
}

func (w *wire) Decide(ctx context.Context, checks []*tokenringv1.CheckRequest) []*tokenringv1.CheckResponse {
	w.checks.Add(int64(len(checks)))
	if w.old {
		checks[0].MaxWaitMs = 0
	}
	time.Sleep(w.delay)
	defer time.Sleep(w.delay)
	return w.Decider.Decide(ctx, checks)
}

// withNode runs a test in fake time, with a client of a node that has waitLimits.
func withNode(t *testing.T, test func(t *testing.T, c *client.Client, w *wire)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		_, port := nodeWith(t, waitLimits)
		w := &wire{Decider: port}
		test(t, client.NewLocal(w, client.Config{}), w)
	})
}

// Forty workers call Wait in a loop for ten seconds, at 50 per second.
func TestWorkersShareARate(t *testing.T) {
	for _, test := range []struct {
		name, limit string
		clients     int
		old         bool
		checks      float64 // at most, per permit
		permits     int     // at least
		each        int     // at least, of each worker
	}{
		{"reservations", "vendor", 4, false, 1.1, 500, 12}, // each worker has one more reservation at the end
		{"no max_wait", "plain", 1, false, 2.2, 430, 10},
		{"an older node", "vendor", 1, true, 2.2, 430, 10},
		{"a short max_wait", "short", 1, false, 1.4, 470, 10},
		{"no max_wait and a client for each worker", "plain", 40, false, 13, 430, 0},
	} {
		withNode(t, func(t *testing.T, _ *client.Client, w *wire) {
			w.old = test.old
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(10*time.Second, cancel)
			clients := make([]*client.Client, test.clients)
			for i := range clients {
				clients[i] = client.NewLocal(w, client.Config{})
			}
			starts := make([][]time.Time, 40)
			var workers sync.WaitGroup
			for i := range starts {
				workers.Go(func() {
					for clients[i%len(clients)].Wait(ctx, test.limit, "k") == nil {
						starts[i] = append(starts[i], time.Now())
					}
					if ctx.Err() == nil {
						t.Errorf("%s: a wait without a deadline has failed", test.name)
					}
				})
			}
			workers.Wait()
			all := slices.SortedFunc(slices.Values(slices.Concat(starts...)), time.Time.Compare)
			for i := 1; i < len(all); i++ {
				if gap := all[i].Sub(all[i-1]); gap < 19*time.Millisecond { // waits are rounded up to 1 ms
					t.Fatalf("%s: start %d follows the one before after %v", test.name, i, gap)
				}
			}
			fewest := len(slices.MinFunc(starts, func(a, b []time.Time) int { return len(a) - len(b) }))
			checks := float64(w.checks.Load()) / float64(len(all))
			t.Logf("%s: %d permits, %.2f checks for each, at least %d for each worker", test.name, len(all), checks, fewest)
			if len(all) < test.permits || checks > test.checks || fewest < test.each {
				t.Errorf("expected %+v", test)
			}
		})
	}
}

// Each step sees the changes of those before it.
func TestWaitStepByStep(t *testing.T) {
	withNode(t, func(t *testing.T, c *client.Client, w *wire) {
		const s, ms = time.Second, time.Millisecond
		for i, step := range []struct {
			check    client.Check
			deadline time.Duration
			err      error
			took     time.Duration
		}{
			{client.Check{Limit: "slow", Cost: 3}, 0, client.ErrNever, 0},
			{client.Check{Limit: "slow", Cost: 2}, ms, nil, 0},
			{client.Check{Limit: "slow"}, 999 * ms, client.ErrWaitTooLong, 0},
			{client.Check{Limit: "slow", MaxWait: 999 * ms}, time.Hour, client.ErrWaitTooLong, 0},
			{client.Check{Limit: "slow", MaxWait: s}, 0, nil, s}, // so the failed calls have taken nothing
			{client.Check{Limit: "slow", Cost: 2}, 3 * s, nil, 2 * s},
			{client.Check{Limit: "slow", Key: "pro", Plan: "pro", Cost: 2}, 0, nil, 0},
			{client.Check{Limit: "slow", Key: "pro", Plan: "pro"}, 0, nil, 100 * ms},
			{client.Check{Limit: "slow", Plan: "vip", Cost: 99}, 0, nil, 0},
			{client.Check{Limit: "trial"}, 0, nil, 0},
			{client.Check{Limit: "trial"}, 0, nil, 0},
			{client.Check{Limit: "fixed"}, 0, nil, 0},
			{client.Check{Limit: "fixed"}, 0, client.ErrNever, 0},
			{client.Check{Limit: "strict"}, 0, nil, 0},
			{client.Check{Limit: "strict"}, time.Minute, client.ErrWaitTooLong, 0},
		} {
			ctx, cancel := t.Context(), func() {}
			if step.deadline > 0 {
				ctx, cancel = context.WithTimeout(ctx, step.deadline)
			}
			begin := time.Now()
			a, err := c.WaitCheck(ctx, step.check)
			cancel()
			took, checks := time.Since(begin), w.checks.Swap(0)
			if !errors.Is(err, step.err) || a.Allowed != (err == nil) || took != step.took || checks != 1 {
				t.Errorf("step %d: %+v, %v after %v and %d checks, expected %v after %v", i, a, err, took, checks, step.err, step.took)
			}
		}
	})
}

func TestWaitRefusals(t *testing.T) {
	withNode(t, func(t *testing.T, c *client.Client, w *wire) {
		for _, check := range []client.Check{
			{Limit: "login"}, {Limit: "daily"}, {Limit: "slots"}, {Limits: []string{"slow", "vendor"}}, {Limit: "slow", Look: true},
			{Limit: "slow", DryRun: true}, {Limit: "slow", Charge: true}, {Limit: "slow", Cost: -1}, {Limit: "slow", MaxWait: -1},
		} {
			_, err := c.WaitCheck(t.Context(), check)
			if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != "invalid_argument" || !strings.Contains(e.Message, "expected") {
				t.Errorf("%+v: %v", check, err)
			}
		}
		w.checks.Store(0)
		done, cancel := context.WithCancel(t.Context())
		cancel()
		if err, none := c.Wait(done, "slow", "k"), c.WaitN(t.Context(), "slow", "k", 0); !errors.Is(err, context.Canceled) || none != nil || w.checks.Load() > 0 {
			t.Errorf("%v when the context is done and %v for no tokens, with %d checks", err, none, w.checks.Load())
		}
	})
}

// The token comes so shortly before the deadline that a reservation could be lost to the round trip.
func TestWaitUsesItsWholeDeadline(t *testing.T) {
	withNode(t, func(t *testing.T, c *client.Client, _ *wire) {
		ctx, cancel := context.WithTimeout(t.Context(), 1010*time.Millisecond)
		defer cancel()
		if err := errors.Join(c.WaitN(ctx, "slow", "k", 2), c.Wait(ctx, "slow", "k")); err != nil {
			t.Error(err)
		}
	})
}

// Far more callers arrive than their deadlines leave room for, so each reservation is as long as it may be.
func TestOverloadLosesNoTokens(t *testing.T) {
	withNode(t, func(t *testing.T, c *client.Client, w *wire) {
		w.delay = 2 * time.Millisecond
		var served atomic.Int64
		var callers sync.WaitGroup
		for range 2000 {
			callers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				if c.Wait(ctx, "vendor", "k") == nil {
					served.Add(1)
				}
			})
			time.Sleep(time.Millisecond)
		}
		if callers.Wait(); served.Load() < 105 || served.Load() > 111 {
			t.Errorf("%d callers were served in 2.2 s, expected 50 per second", served.Load())
		}
	})
}

// Callers that cannot be served do not queue up behind one that was denied.
func TestWaitFailsAtOnceBehindAQueue(t *testing.T) {
	withNode(t, func(t *testing.T, c *client.Client, _ *wire) {
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() {
			if err := errors.Join(c.Wait(t.Context(), "plain", "k"), c.Wait(t.Context(), "plain", "k")); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		begin := time.Now()
		late, large := c.Wait(short, "plain", "k"), c.WaitN(t.Context(), "plain", "k", 2)
		if !errors.Is(late, client.ErrWaitTooLong) || !errors.Is(large, client.ErrNever) || time.Since(begin) > 0 {
			t.Errorf("%v and %v after %v", late, large, time.Since(begin))
		}
	})
}

// The reservation is longer than the timeout of the client. A dry run shows when it has been made.
func TestWaitAcrossTheNetwork(t *testing.T) {
	_, port := nodeWith(t, "limits: [{name: api, rate: 1/h, burst: 1, max_wait: 2h}]")
	ln := listen()
	port.Start(ln)
	c, err := client.New(client.Config{Addrs: []string{ln.Addr().String()}, Timeout: time.Minute, OnFailure: client.Fail})
	if err != nil {
		t.Fatal(err)
	}
	c.Start()
	defer c.Close(context.Background())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var waiting sync.WaitGroup
	waiting.Go(func() {
		defer cancel()
		if err := errors.Join(c.Wait(ctx, "api", "k"), c.Wait(ctx, "api", "k")); !errors.Is(err, context.Canceled) {
			t.Errorf("%v, expected a sleep until the cancellation", err)
		}
	})
	for reserved := false; !reserved && ctx.Err() == nil; {
		a, _ := c.Check(ctx, client.Check{Limit: "api", Key: "k", DryRun: true, MaxWait: 2 * time.Hour})
		reserved = a.Wait > time.Hour
	}
	cancel()
	waiting.Wait()
}

// A waiter that sleeps through a long lockout does not hold up those that come after a reset, here by a new node.
func TestLongSleeperHoldsUpNobody(t *testing.T) {
	withNode(t, func(t *testing.T, c *client.Client, w *wire) {
		var sleeper sync.WaitGroup
		sleeper.Go(func() {
			if err := errors.Join(c.Wait(t.Context(), "strict", "k"), c.Wait(t.Context(), "strict", "k")); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		_, w.Decider = nodeWith(t, "limits: [{name: strict, rate: 2/s, burst: 1}]")
		begin := time.Now()
		if err := errors.Join(c.Wait(t.Context(), "strict", "k"), c.Wait(t.Context(), "strict", "k")); err != nil || time.Since(begin) > time.Second {
			t.Errorf("%v after %v", err, time.Since(begin))
		}
		sleeper.Wait()
	})
}

func TestMiddlewareSleepsForAReservation(t *testing.T) {
	withNode(t, func(t *testing.T, c *client.Client, _ *wire) {
		for i, step := range []struct {
			check  client.Check
			status int
			took   time.Duration
		}{
			{client.Check{Limit: "slow", Cost: 2}, 200, 0},
			{client.Check{Limit: "slow", MaxWait: time.Second, DryRun: true}, 200, 0},
			{client.Check{Limit: "slow", MaxWait: time.Second, Cost: 2}, 429, 0},
			{client.Check{Limit: "slow", MaxWait: time.Second}, 200, time.Second},
		} {
			begin, took := time.Now(), time.Duration(0)
			w := guarded(c, step.check, func() { took = time.Since(begin) })
			if w.Code != step.status || took != step.took || w.Header().Get("X-RateLimit-Reset") != "2" {
				t.Errorf("step %d: status %d with %v, and the handler ran after %v", i, w.Code, w.Header(), took)
			}
		}
	})
}

type closeRecorder struct {
	io.Reader
	closed bool
}

func (r *closeRecorder) Close() error { r.closed = true; return nil }

type baseTransport struct{ sent, idleClosed int }

func (b *baseTransport) RoundTrip(*http.Request) (*http.Response, error) {
	b.sent++
	return httptest.NewRecorder().Result(), nil
}

func (b *baseTransport) CloseIdleConnections() { b.idleClosed++ }

func TestRoundTripper(t *testing.T) {
	withNode(t, func(t *testing.T, c *client.Client, _ *wire) {
		base := &baseTransport{}
		paced := c.RoundTripper(client.RoundTripperConfig{Limit: "slow", Base: base, Choose: func(r *http.Request, check *client.Check) bool {
			check.Cost = 2
			return r.URL.Path != "/free"
		}})
		for i, step := range []struct {
			url          string
			cancel, took time.Duration
			err          error
		}{
			{"http://a.test/", time.Hour, 0, nil},
			{"http://b.test/", time.Hour, 0, nil},
			{"http://a.test/free", time.Hour, 0, nil},
			{"http://a.test/", time.Hour, 2 * time.Second, nil},
			{"http://a.test/", time.Second, time.Second, context.Canceled},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			timer := time.AfterFunc(step.cancel, cancel)
			body, begin := &closeRecorder{}, time.Now()
			base.sent = 0
			r, err := paced.RoundTrip(httptest.NewRequestWithContext(ctx, "POST", step.url, body))
			if timer.Stop(); err == nil {
				r.Body.Close()
			}
			if !errors.Is(err, step.err) || time.Since(begin) != step.took || body.closed != (err != nil) || (base.sent == 1) != (err == nil) {
				t.Errorf("step %d: %v after %v, %d sent, body closed: %v", i, err, time.Since(begin), base.sent, body.closed)
			}
		}
		if (&http.Client{Transport: paced}).CloseIdleConnections(); base.idleClosed != 1 {
			t.Error("the idle connections of the base were not closed")
		}
	})
}
