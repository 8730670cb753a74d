package cluster

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// No flood unlocks a key, at its owner or at its replica: neither exhausted keys of the same limits, nor locked keys of
// another.
func TestFloodsUnlockNoKey(t *testing.T) {
	t.Parallel()
	const limits = fixture.LockingLimits + `  - {name: other, window: 1/1h, lockout: 2h}`
	for _, bound := range []struct {
		flag, value, prefix string
		keys                int // of one flood, more than the two nodes hold
		skip                bool
	}{
		{"--max-keys", "200", "flood", 1000, false},
		{"--max-memory", "64MiB", strings.Repeat("f", 1000), 5000, !fixture.Chaos},
	} {
		if bound.skip {
			continue
		}
		t.Run(bound.flag, func(t *testing.T) {
			t.Parallel()
			c := harness.Start(t, harness.Config{Nodes: 2, Limits: limits, Flags: []string{bound.flag, bound.value}})
			c.WaitSettled(true)
			n, g := c.Nodes()[0], fixture.NewCustomers(c, "locked")
			end := g.LockOut(t)
			flood := func(round string) {
				for _, limit := range fixture.LockingKinds {
					fixture.Use(t, n, limit, bound.prefix+round, bound.keys, 1)
					g.WantLocked(t, end)
				}
				var twice []harness.Check
				for _, check := range harness.Keys("other", bound.prefix+round, 0, bound.keys, 1) {
					twice = append(twice, check, check)
				}
				if answers := fixture.AwaitDecided(t, n, twice); !answers[len(answers)-1].Locked {
					t.Errorf("the last key of a flood is not locked: %+v", answers[len(answers)-1])
				}
				g.WantLocked(t, end)
			}
			flood("a")
			if fixture.SumOf(c, `tokenring_evictions_total{kind="lossy"}`) == 0 {
				t.Error("the floods have evicted no usage")
			}
			c.Nodes()[1].Kill()
			c.WaitSettled(false)
			g.WantLocked(t, end)
			flood("b")
		})
	}
}
