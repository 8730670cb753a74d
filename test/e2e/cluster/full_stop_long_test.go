//go:build long

package cluster

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// All nodes stop under load, while commands edit limits, and start again in any order. After SIGTERM each
// bucket has what it had, and after SIGKILL it lacks at least what it lacked at the last snapshot. No edit is
// forgotten, and no deletion. The wall clocks of the nodes jump by an hour, and no bucket
// notices.
func TestFullStop(t *testing.T) {
	rounds := 3
	if fixture.Chaos {
		rounds = 50
	}
	for _, s := range []struct {
		name string
		stop func(t *testing.T, l *fixture.Load, nodes []*harness.Node) (saved time.Time)
	}{{"SIGTERM", leaveAll}, {"SIGKILL", killAll}} {
		t.Run(s.name, func(t *testing.T) {
			c := harness.New(t, harness.Config{
				Nodes: 3, Data: true, Unsteady: true,
				Limits: stopLimits + editedFile(), Flags: []string{"--snapshot", "1s"},
			})
			fixture.StartInRandomOrder(t, c.Nodes())
			c.WaitSettled(false)
			askEach(t, c.Nodes(), func(i int) int64 {
				if stopCheck(i).Limit == "slow" {
					return slowSpent
				}
				return 0
			})
			e := newEditors()
			for round := range rounds {
				before := levels(t, c.Nodes())
				l := fixture.StartLoad(t, fixture.LoadClients, c.Nodes(), func(client, i int) harness.Check { return stopCheck(client*7 + i) })
				e.start(t, l)
				l.Await(t, 2000)
				saved := s.stop(t, l, c.Nodes())
				e.end()
				samples := l.End()

				begin := time.Now()
				order := fixture.StartInRandomOrder(t, c.Nodes())
				c.WaitSettled(false)
				t.Logf("round %d: %s are ready after %v", round+1, order, time.Since(begin).Round(time.Millisecond))
				assessLevels(t, before, levels(t, c.Nodes()), samples, saved)
				c.WaitMerged() // or usage of this round would be added in the next one
				e.assess(t, c.Nodes())
				if t.Failed() {
					return
				}
			}
		})
	}
}
