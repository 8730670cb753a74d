package loadgen

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A stalling server takes a millisecond for each call, and answers none between two times.
type stalling struct{ from, until time.Time }

func (s stalling) Ask(ctx context.Context, keys []string, t *Tally) error {
	done := time.Now().Add(time.Millisecond)
	if done.After(s.from) && done.Before(s.until) {
		done = s.until
	}
	if waitUntil(ctx, done); ctx.Err() != nil {
		return ctx.Err()
	}
	for range keys {
		t.Count(true, false)
	}
	return nil
}

// runStalled runs a load on a simulated clock, against a server that stalls after some time.
func runStalled(ctx context.Context, c Config, after, stall time.Duration) (*Result, error) {
	server := stalling{time.Now().Add(after), time.Now().Add(after + stall)}
	c.Keys, c.newAlarm = NewKeys("k", 10, Uniform), newRuntimeAlarm
	c.Open = func(int) (Asker, error) { return server, nil }
	return Run(ctx, c)
}

func near(got, want time.Duration) bool {
	return math.Abs(float64(got-want)) <= 0.03*float64(want)+1000
}

func TestOpenLoop(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name                   string
		config                 Config
		after, stall           time.Duration
		want                   Tally
		missed                 int64
		p50, p99, lag99, lasts time.Duration
	}{
		{
			name: "steady", config: Config{Rate: 1000, Callers: 4, Warmup: time.Second, Duration: 10 * time.Second},
			want: Tally{Allowed: 10_000}, p50: ms, p99: ms, lasts: 10 * time.Second,
		},
		{
			name: "the rate counts checks", config: Config{Rate: 1000, Batch: 10, Duration: time.Second},
			want: Tally{Allowed: 1000}, p50: ms, p99: ms, lasts: time.Second,
		},
		{
			name: "many calls in a tick", config: Config{Rate: 50_000, Callers: 100, Duration: time.Second},
			want: Tally{Allowed: 50_000}, p50: ms, p99: ms, lasts: time.Second,
		},
		{
			// A tenth of the calls are due during the stall. The slowest 1 % have waited for 0.9 s or more.
			name: "a stall counts for calls that wait for a caller", config: Config{Rate: 1000, Callers: 200, Duration: 10 * time.Second},
			after: time.Second, stall: time.Second, want: Tally{Allowed: 10_000}, p50: ms, p99: 900 * ms, lag99: 700 * ms, lasts: 10 * time.Second,
		},
		{
			name: "a stall at the end is awaited", config: Config{Rate: 1000, Callers: 200, Duration: time.Second},
			after: 900 * ms, stall: 2100 * ms, want: Tally{Allowed: 1000}, p50: ms, p99: 2090 * ms, lasts: 3 * time.Second,
		},
		{
			name: "a server that never answers", config: Config{Rate: 1000, Callers: 10, Duration: time.Second},
			stall: time.Hour, want: Tally{Errors: 10}, missed: 990, p50: 5500 * ms, p99: 5990 * ms, lag99: 5980 * ms, lasts: 6 * time.Second,
		},
		{
			name: "a backlog from the warm-up is dropped", config: Config{Rate: MaxRate, Callers: 1, Warmup: 1500 * time.Microsecond, Duration: time.Second},
			want: Tally{Allowed: 5998, Errors: 1}, missed: MaxRate - 5999, p50: 5500 * ms, p99: 5990 * ms, lag99: 5990 * ms, lasts: 6 * time.Second,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, err := runStalled(t.Context(), c.config, c.after, c.stall)
				if err != nil {
					t.Fatal(err)
				}
				if r.Tally != c.want || r.Missed != c.missed || (r.Err != nil) != (c.want.Errors > 0) {
					t.Errorf("%+v, %d missed, error %v: expected %+v and %d missed", r.Tally, r.Missed, r.Err, c.want, c.missed)
				}
				if !near(r.Latency(50), c.p50) || !near(r.Latency(99), c.p99) || !near(r.Lag(99), c.lag99) || !near(r.Duration, c.lasts) {
					t.Errorf("p50 %v, p99 %v, p99 of the lag %v, in %v: expected %v, %v, %v and %v",
						r.Latency(50), r.Latency(99), r.Lag(99), r.Duration, c.p50, c.p99, c.lag99, c.lasts)
				}
			})
		})
	}
}

func TestObserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		var calls []Call
		begin := time.Now()
		c := Config{Rate: 10, Callers: 1, Warmup: 100 * ms, Duration: 200 * ms, Observe: func(c Call) { calls = append(calls, c) }}
		if _, err := runStalled(t.Context(), c, 50*ms, 200*ms); err != nil {
			t.Fatal(err)
		}
		want := []Call{{begin.Add(100 * ms), 150 * ms, Tally{Allowed: 1}}, {begin.Add(200 * ms), 51 * ms, Tally{Allowed: 1}}}
		if !slices.Equal(calls, want) {
			t.Errorf("observed %v, expected %v", calls, want)
		}
	})
}

func TestOpenLoopEndsEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begin := time.Now()
		_, err := runStalled(ctx, Config{Rate: 0.1, Duration: time.Hour}, 0, 0)
		if took := time.Since(begin); !errors.Is(err, context.DeadlineExceeded) || took != time.Second {
			t.Errorf("ended after %v with %v: expected 1s and the error of the context", took, err)
		}
	})
}

func TestRateOutOfRange(t *testing.T) {
	for _, rate := range []float64{-1, MaxRate + 1, math.NaN()} {
		if _, err := runStalled(t.Context(), Config{Rate: rate}, 0, 0); err == nil {
			t.Errorf("rate %v was accepted", rate)
		}
	}
}

func TestPreciseAlarm(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	a, err := newPreciseAlarm(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	for _, in := range []time.Duration{-time.Second, 0, 50 * time.Microsecond, 3 * time.Millisecond} {
		at := time.Now().Add(in)
		if err := a.sleepUntil(at); err != nil || time.Until(at) > 0 {
			t.Errorf("sleep for %v: woke %v early, with %v", in, time.Until(at), err)
		}
	}
	time.AfterFunc(time.Millisecond, cancel)
	_ = a.sleepUntil(time.Now().Add(time.Hour)) // the test times out unless the context interrupts it
}
