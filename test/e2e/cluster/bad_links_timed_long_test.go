//go:build long

package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Either all links lose 30 % of their packets, or one link is dead in one direction. No bucket gives more
// than its limit allows, and decisions go on meanwhile. Soon after the fault no answer is degraded.
func TestPoorLinks(t *testing.T) {
	t.Parallel()
	harness.NeedHosts(t)
	for _, fault := range []struct {
		name  string
		lasts time.Duration // at least
		cut   func(c *harness.Cluster)
	}{
		{"a third of all packets lost", 0, func(c *harness.Cluster) { c.Lose(30, c.Nodes(), c.Nodes()) }},
		// Without help TCP would send again 13 s after the first loss, and then at 25 s.
		{"one link dead one way", 14 * time.Second, func(c *harness.Cluster) { c.Lose(100, c.Nodes()[:1], c.Nodes()[1:2]) }},
	} {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			c := harness.Start(t, harness.Config{Nodes: 3, Hosts: true, Flags: []string{"--forward-timeout", "1s"}, Limits: loadLimits})
			c.WaitSettled(true)
			var g generations
			l := fixture.StartLoad(t, fixture.LoadClients, c.Nodes(), g.check)
			l.Await(t, 2000)
			begin := time.Now()
			fault.cut(c)
			for range 5 { // there is no livelock if further checks are decided each time
				before, _ := l.Seen(0, fixture.NoSample)
				wait.For(t, harness.Slow, "decisions", func() bool {
					_, decided := l.Seen(before, func(s fixture.Sample) bool { return s.Err == nil && !s.Answer.Degraded && s.Answer.Allowed })
					return decided
				})
				l.Await(t, 1000)
			}
			wait.For(t, harness.Slow, "the time that the fault lasts", func() bool { return time.Since(begin) > fault.lasts })
			c.Heal()
			healed := time.Now()
			c.WaitSettled(true)
			wait.For(t, harness.Slow, "a while after it", func() bool { return time.Since(healed) > fault.lasts })
			l.Await(t, 1000)
			var dark time.Duration
			allowed, degraded := map[string]int{}, 0
			samples := l.End()
			for _, s := range samples {
				switch {
				case s.Err != nil:
					t.Errorf("a caller of %s got %v", s.Asked, s.Err)
				case s.Answer.Degraded:
					degraded++
					dark = max(dark, s.At.Sub(healed))
				case s.Answer.Allowed:
					allowed[s.Key]++
				}
			}
			speed.Within(t, "the end of degraded answers", dark, 7*time.Second)
			over := ""
			for key, n := range allowed {
				if n > fixture.TwentyBurst {
					over += fmt.Sprintf(" %s:%d", key, n)
				}
			}
			t.Logf("%d buckets; %d of %d degraded, the last one %v after the fault; %s; beyond their limits:%s",
				len(allowed), degraded, len(samples), dark.Round(time.Millisecond), fixture.Latencies(samples), over)
			if over != "" {
				t.Errorf("buckets of %d gave more:%s", fixture.TwentyBurst, over)
			}
		})
	}
}
