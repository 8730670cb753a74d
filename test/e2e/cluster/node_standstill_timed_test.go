package cluster

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// No other node can take over from a single one, or from the survivor of a crash. So a stall degrades none of its checks,
// whether they were waiting or under way.
func TestStallOfASingleNode(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 2} {
		c := harness.Start(t, harness.Config{Nodes: nodes, Hasty: true, Limits: "limits: [{name: spent, quota: 1/876000h}]"})
		n := c.Nodes()[0]
		for _, other := range c.Nodes()[1:] {
			other.Kill()
		}
		c.WaitSettled(false)
		fixture.MustCheck(t, n, harness.Check{Limit: "spent", Key: "k"}, 1)
		l := fixture.StartPacedLoad(t, 8, time.Millisecond, c.Nodes()[:1], func(int, int) harness.Check { return harness.Check{Limit: "spent", Key: "k"} })
		l.Await(t, 100)
		n.Stop()
		stopped := time.Now()
		wait.For(t, harness.Slow, "the stall to last", func() bool { return time.Since(stopped) > 700*time.Millisecond })
		n.Continue()
		fixture.WaitForLog(t, n, "this process stalled")
		l.Await(t, 100)
		for _, s := range l.End() {
			if s.Err != nil || s.Answer.Allowed || s.Answer.Degraded {
				t.Fatalf("one of %d nodes: %+v, %v, want a denial", nodes, s.Answer, s.Err)
			}
		}
	}
}
