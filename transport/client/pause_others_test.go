package client_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/client"
)

// Three callers sleep until 1, 2 and 3 s when another client pauses the key until 2.5 s.
func TestSleepersObeyThePauseOfAnotherClient(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		timesOf(t, c, call(500))
		starts := make([]int64, 3)
		var sleepers sync.WaitGroup
		for i := range starts {
			sleepers.Go(func() { starts[i] = timesOf(t, c, call(100))[0] })
			synctest.Wait()
		}
		pause(t, client.NewLocal(w, client.Config{}), 2500*time.Millisecond)
		sleepers.Wait()
		if expected := []int64{4000, 5000, 3000}; !slices.Equal(starts, expected) {
			t.Errorf("starts at %v ms, expected %v", starts, expected)
		}
	})
}

func TestAbandonedReservationInsideThePauseOfAnotherClient(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		abandon(t, c)
		other := client.NewLocal(w, client.Config{})
		time.AfterFunc(time.Millisecond, func() { pause(t, other, 5*time.Second) })
		if got := timesOf(t, c, call(100))[0]; got <= 5000 {
			t.Errorf("a start after %d ms, inside the pause", got)
		}
	})
}

func TestOnlyLongSleepsThatCanBePausedPeek(t *testing.T) {
	for _, test := range []struct {
		drain, check  client.Check
		start, checks int64
	}{
		{call(500), call(25), 250, 1},
		{call(500), call(26), 260, 2},
		{client.Check{Limit: "brief", Key: "k", Cost: 4, Charge: true}, client.Check{Limit: "brief", Key: "k"}, 300, 1},
	} {
		withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
			_, err := c.Check(t.Context(), test.drain)
			must(t, err)
			w.checks.Store(0)
			if got := timesOf(t, c, test.check)[0]; got != test.start || w.checks.Load() != test.checks {
				t.Errorf("%+v: a start after %d ms with %d checks", test, got, w.checks.Load())
			}
		})
	}
}

// badPeeks leads to a node, and passes the responses to peeks through spoil.
type badPeeks struct {
	client.Decider
	spoil func(*tokenringv1.CheckResponse)
}

func (b badPeeks) Decide(ctx context.Context, checks []*tokenringv1.CheckRequest) []*tokenringv1.CheckResponse {
	responses := b.Decider.Decide(ctx, checks)
	if checks[0].MaxWaitMs == 0 {
		b.spoil(responses[0])
	}
	return responses
}

// A caller sleeps until 1 s when another client pauses the key until 5 s.
func TestReservationStandsWithoutAGoodPeek(t *testing.T) {
	const ms = time.Millisecond
	slow := func(d time.Duration) func(*tokenringv1.CheckResponse) {
		return func(*tokenringv1.CheckResponse) { time.Sleep(d) }
	}
	for name, test := range map[string]struct {
		spoil           func(*tokenringv1.CheckResponse)
		deadline, start time.Duration
	}{
		"failed":                {func(r *tokenringv1.CheckResponse) { r.Error = &tokenringv1.Error{Code: "unknown_limit"} }, time.Hour, 1000 * ms},
		"degraded":              {func(r *tokenringv1.CheckResponse) { r.Degraded = true }, time.Hour, 1000 * ms},
		"late":                  {slow(time.Second), time.Hour, 1100 * ms},
		"late, with a deadline": {slow(time.Second), 1060 * ms, 1054 * ms},
		"just in time":          {slow(199 * ms), time.Hour, 6089 * ms}, // 5990 ms, and another slow peek
	} {
		withVendor(t, func(t *testing.T, other *client.Client, w *wire) {
			timesOf(t, other, call(500))
			time.AfterFunc(ms, func() { pause(t, other, 4999*ms) })
			ctx, cancel := context.WithTimeout(t.Context(), test.deadline)
			defer cancel()
			begin := time.Now()
			_, err := client.NewLocal(badPeeks{w, test.spoil}, client.Config{}).WaitCheck(ctx, call(100))
			if took := time.Since(begin); err != nil || took != test.start {
				t.Errorf("%s: %v after %v, expected a start after %v", name, err, took, test.start)
			}
			time.Sleep(time.Second) // for a late peek to end
		})
	}
}

func TestDeniedWaiterNoticesAnUnlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, port := vendorNode(t)
		w := &wire{Decider: port}
		pause(t, client.NewLocal(port, client.Config{}), 10*time.Minute)
		time.AfterFunc(time.Minute, func() {
			n.Check(t.Context(), 0, []node.Check{{Limit: "tokens", Key: "k", Cost: bucket.Unlock}}, make([]node.Answer, 1))
		})
		got := timesOf(t, client.NewLocal(w, client.Config{}), call(1))[0]
		if checks := w.checks.Load(); got < 60_000 || got > 65_000 || checks < 13 || checks > 16 {
			t.Errorf("a start after %d ms with %d checks, expected one every 4 to 5 s until the unlock at 60 s", got, checks)
		}
	})
}
