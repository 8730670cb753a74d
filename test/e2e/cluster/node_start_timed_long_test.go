//go:build long

package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Three nodes start at the same moment, with each other as seeds, and each partition gets one holder. Then
// all leave at once, are started again, and each partition gets one holder again.
func TestStartsAtOnce(t *testing.T) {
	rounds := 3
	if fixture.Chaos {
		rounds = 100
	}
	var took, ends []time.Duration
	for round := range rounds {
		t.Run(strconv.Itoa(round), func(t *testing.T) {
			c := harness.New(t, harness.Config{Nodes: 3})
			for range 2 {
				begin := time.Now()
				c.StartAll()
				wait.For(t, harness.Slow, "three ready nodes", func() bool {
					return !slices.ContainsFunc(c.Nodes(), func(n *harness.Node) bool { return !n.Ready() })
				})
				took = append(took, time.Since(begin))
				c.WaitSettled(false)
				begin = time.Now()
				for _, n := range c.Nodes() {
					n.BeginLeaving()
				}
				for _, n := range c.Nodes() {
					if err := n.Wait(); err != nil {
						t.Errorf("%s left with %v:\n%s", n.ID, err, n.Log())
					}
				}
				ends = append(ends, time.Since(begin))
			}
		})
	}
	slices.Sort(took)
	slices.Sort(ends)
	t.Logf("%d times three nodes: ready after %s, ended after %s", len(took), spread(took), spread(ends))
	speed.Within(t, "the slowest start", fixture.Quantile(took, 1), 3*time.Second+margin)
}

// spread describes sorted durations.
func spread(sorted []time.Duration) string {
	return fmt.Sprintf("p50 %v, p99 %v, max %v", fixture.Quantile(sorted, 0.5).Round(time.Millisecond),
		fixture.Quantile(sorted, 0.99).Round(time.Millisecond), fixture.Quantile(sorted, 1).Round(time.Millisecond))
}
