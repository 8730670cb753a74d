package cluster

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// In Redis mode, Redis is killed or falls silent under load. The failure policy answers within the time
// budget, and Redis is used again soon after it is back.
func TestRedisStopsUnderLoad(t *testing.T) {
	long.Only(t)
	for _, c := range []struct {
		name       string
		away, back func(*redistest.Server)
	}{
		{"killed", (*redistest.Server).Kill, (*redistest.Server).Restart},
		{"silent", (*redistest.Server).Pause, (*redistest.Server).Resume},
	} {
		t.Run(c.name, func(t *testing.T) {
			server := redistest.Start(t)
			cluster := harness.Start(t, harness.Config{
				Nodes: 2, Flags: []string{"--backend", "redis", "--redis-url", server.URL(), "--forward-timeout", budget.String()}, Limits: loadLimits,
			})
			l := startLoad(t, loadClients, cluster.Nodes(), func(client, i int) harness.Check {
				return harness.Check{Limit: "api", Key: loadKey(client*7 + i)}
			})
			grow := func(by int) {
				t.Helper()
				before, _ := l.seen(0, none)
				wait.For(t, harness.Slow, "checks under load", func() bool { n, _ := l.seen(0, none); return n > before+by })
			}
			grow(1000)
			leaving := time.Now()
			c.away(server)
			gone := time.Now()
			grow(6000)
			back := time.Now()
			c.back(server)
			before, _ := l.seen(0, none)
			wait.For(t, harness.Slow, "Redis to be used again", func() bool {
				_, used := l.seen(before, func(s sample) bool { return !s.answer.Degraded && s.err == nil })
				return used
			})
			again := time.Since(back)
			grow(1000)
			samples := l.end()
			assessRedis(t, samples, leaving, gone, back)
			t.Logf("Redis was used again %v after its return", again.Round(time.Millisecond))
			speed.Within(t, "using Redis again", again, time.Second)
		})
	}
}

// Redis has stopped between leaving and gone.
func assessRedis(t *testing.T, samples []sample, leaving, gone, back time.Time) {
	t.Helper()
	var away []sample
	var slowest, lastDegraded time.Duration
	for _, s := range samples {
		if s.err != nil {
			t.Errorf("a caller got %v", s.err)
			continue
		}
		asked := s.at.Add(-s.took)
		if s.answer.Degraded && s.at.Before(leaving) {
			t.Errorf("a check was degraded while Redis answered: %+v", s.answer)
		}
		if s.answer.Degraded && !s.answer.Allowed {
			t.Errorf("the policy allow answered %+v", s.answer)
		}
		if asked.After(gone) && s.at.Before(back) {
			away = append(away, s)
			if !s.answer.Degraded {
				t.Errorf("a check was decided without Redis: %+v", s.answer)
			}
			slowest = max(slowest, s.took)
		}
		if s.answer.Degraded {
			lastDegraded = max(lastDegraded, s.at.Sub(back))
		}
	}
	speed.Within(t, "a check without Redis", slowest, budget+margin)
	speed.Within(t, "the end of degraded answers", lastDegraded, time.Second+margin)
	if len(away) == 0 {
		t.Error("no check was answered while Redis was away")
	}
	t.Logf("without Redis: %s", latencies(slices.Clip(away)))
}

// A Redis without free memory either drops buckets, which are full again then, or refuses to decide. The log
// says which of the two happens, and what to do.
func TestRedisWithoutMemory(t *testing.T) {
	for policy, want := range map[string]string{
		"volatile-lru": "Set maxmemory-policy to noeviction",
		"noeviction":   "it has no memory left. Raise its maxmemory",
	} {
		t.Run(policy, func(t *testing.T) {
			server := redistest.Start(t, "--maxmemory", "3mb", "--maxmemory-policy", policy)
			n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--backend", "redis", "--redis-url", server.URL(), "--forward-timeout", "5s"}}).Nodes()[0]
			c := server.Client()
			defer c.Close()
			key := 0
			for _, size := range []int{1 << 20, 1 << 14, 1 << 8, 1} {
				for range 500 {
					key++
					if c.Set(t.Context(), strconv.Itoa(key), strings.Repeat("x", size), time.Hour).Err() != nil {
						break // smaller values may still fit
					}
				}
			}
			wait.For(t, harness.Slow, "the log to say what is wrong", func() bool {
				if _, err := n.Check(inTime(t), harness.Check{Key: "k"}); err != nil {
					t.Fatal(err)
				}
				return strings.Contains(n.Log(), want)
			})
		})
	}
}
