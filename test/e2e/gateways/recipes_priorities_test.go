//go:build linux

package gateways

import (
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestRecipePriorities(t *testing.T) {
	t.Parallel()
	// Nothing refills during the test. A refund stands in for the passing of time.
	term := newTerminal(t, replaced(t, examples(t, "Priorities")[0], "50/s", "1/h"))
	flood := func(c harness.Check) (allowed int) {
		c.Limit = "backend"
		for range 60 {
			if term.check(t, c).Allowed {
				allowed++
			}
		}
		return allowed
	}
	for _, step := range []struct {
		refill             int64
		batch, interactive int
	}{
		{0, 10, 40},
		{30, 0, 30}, // batch gets nothing while the others need the whole rate
		{43, 3, 40},
	} {
		term.check(t, harness.Check{Limit: "backend", Key: "db", Cost: new(-step.refill)})
		batch := flood(harness.Check{Key: "db", Plan: "batch"})
		interactive := flood(harness.Check{Key: "db"})
		if batch != step.batch || interactive != step.interactive {
			t.Errorf("batch got %d and then the others %d, expected %+v", batch, interactive, step)
		}
	}

	// The recipe warns of this.
	term.run(t, "tokenring limits set backend --max-wait 24h")
	const day = 24 * 3600 * 1000
	batch := flood(harness.Check{Key: "queue", Plan: "batch", MaxWaitMS: day})
	if interactive := flood(harness.Check{Key: "queue"}); batch <= 10 || interactive != 0 {
		t.Errorf("with reservations, batch got %d and then the others %d, expected the others to be behind the queue", batch, interactive)
	}
}
