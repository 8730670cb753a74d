//go:build long

package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// In Redis mode, Redis is killed or falls silent under load. The failure policy answers within the time
// budget, and Redis is used again soon after it is back.
func TestRedisStopsUnderLoad(t *testing.T) {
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
			l := fixture.StartLoad(t, fixture.LoadClients, cluster.Nodes(), func(client, i int) harness.Check {
				return harness.Check{Limit: "api", Key: loadKey(client*7 + i)}
			})
			grow := func(by int) {
				t.Helper()
				before, _ := l.Seen(0, fixture.NoSample)
				wait.For(t, harness.Slow, "checks under load", func() bool { n, _ := l.Seen(0, fixture.NoSample); return n > before+by })
			}
			grow(1000)
			leaving := time.Now()
			c.away(server)
			gone := time.Now()
			grow(6000)
			back := time.Now()
			c.back(server)
			before, _ := l.Seen(0, fixture.NoSample)
			wait.For(t, harness.Slow, "Redis to be used again", func() bool {
				_, used := l.Seen(before, func(s fixture.Sample) bool { return !s.Answer.Degraded && s.Err == nil })
				return used
			})
			again := time.Since(back)
			grow(1000)
			samples := l.End()
			assessRedis(t, samples, leaving, gone, back)
			t.Logf("Redis was used again %v after its return", again.Round(time.Millisecond))
			speed.Within(t, "using Redis again", again, time.Second)
		})
	}
}

// Redis has stopped between leaving and gone.
func assessRedis(t *testing.T, samples []fixture.Sample, leaving, gone, back time.Time) {
	t.Helper()
	var away []fixture.Sample
	var slowest, lastDegraded time.Duration
	for _, s := range samples {
		if s.Err != nil {
			t.Errorf("a caller got %v", s.Err)
			continue
		}
		asked := s.At.Add(-s.Took)
		if s.Answer.Degraded && s.At.Before(leaving) {
			t.Errorf("a check was degraded while Redis answered: %+v", s.Answer)
		}
		if s.Answer.Degraded && !s.Answer.Allowed {
			t.Errorf("the policy allow answered %+v", s.Answer)
		}
		if asked.After(gone) && s.At.Before(back) {
			away = append(away, s)
			if !s.Answer.Degraded {
				t.Errorf("a check was decided without Redis: %+v", s.Answer)
			}
			slowest = max(slowest, s.Took)
		}
		if s.Answer.Degraded {
			lastDegraded = max(lastDegraded, s.At.Sub(back))
		}
	}
	speed.Within(t, "a check without Redis", slowest, budget+margin)
	speed.Within(t, "the end of degraded answers", lastDegraded, time.Second+margin)
	if len(away) == 0 {
		t.Error("no check was answered while Redis was away")
	}
	t.Logf("without Redis: %s", fixture.Latencies(slices.Clip(away)))
}
