package rediskeys

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/redisstore"
)

type fakeRedis struct {
	mu       sync.Mutex // guards the fields below
	limits   *limits.Set
	err      error
	scanned  []string // the names of limits
	memories []redisstore.Memory
}

func (r *fakeRedis) Prolong(ctx context.Context, name string, _ bucket.Billing, set func(*bucket.Take)) (int, error) {
	return r.ProlongWindow(ctx, name, set)
}

func (r *fakeRedis) ProlongWindow(_ context.Context, name string, _ func(*bucket.Take)) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scanned = append(r.scanned, name)
	return 0, r.err
}

func (r *fakeRedis) currentLimits() *limits.Set {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.limits
}

func (r *fakeRedis) Memories(context.Context) ([]redisstore.Memory, error) { return r.memories, r.err }
func (*fakeRedis) RefusedWrites() map[string]uint64                        { return nil }

func TestExtenderScansOnlyAfterChangesAndErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fakeRedis{limits: limits.Default(limits.Allow)}
		e := Extender{Store: r, Limits: r.currentLimits, Logger: slog.New(slog.DiscardHandler)}
		go e.Run(t.Context())
		time.Sleep(pollInterval / 2)
		for _, step := range []struct {
			keep, window string
			err          error
			wait         time.Duration
			want         string
		}{
			{"7d", "1h", nil, time.Minute, "quota window"},
			{"7d", "1m", nil, time.Minute, ""},
			{"9d", "1m", nil, time.Minute, "quota"},
			{"10d", "2m", errors.New("down"), retryInterval / 2, "quota window"},
			{"10d", "2m", nil, 2 * retryInterval, "quota window"},
		} {
			file := "limits: [{name: quota, quota: 5/day, keep_usage: " + step.keep + "}, {name: window, window: 5/" + step.window + "}]"
			set, err := limits.Parse([]byte(file), limits.Allow)
			if err != nil {
				t.Fatal(err)
			}
			r.mu.Lock()
			r.limits = set
			r.err = step.err
			r.scanned = nil
			r.mu.Unlock()
			time.Sleep(step.wait)
			r.mu.Lock()
			got := strings.Join(slices.Sorted(slices.Values(r.scanned)), " ")
			r.mu.Unlock()
			if got != step.want {
				t.Errorf("%+v: scanned %q", step, got)
			}
		}
	})
}

func TestMonitorWarnsOnceAndIgnoresPartialSums(t *testing.T) {
	var log strings.Builder
	r := &fakeRedis{memories: []redisstore.Memory{
		{Server: "a", Policy: "allkeys-lru", Bounded: true, Evicted: 3}, {Server: "b", Policy: "noeviction", Bounded: true, Evicted: 4},
	}}
	m := NewMonitor(r, prometheus.NewRegistry(), slog.New(slog.NewTextHandler(&log, nil)))
	m.poll(t.Context())
	r.memories, r.err = r.memories[:1], errors.New("b is down")
	m.poll(t.Context())
	if evicted := testutil.ToFloat64(m.evicted); evicted != 7 || strings.Count(log.String(), "\n") != 1 {
		t.Errorf("%v evicted keys, want 7 and one warning: %s", evicted, &log)
	}
}
