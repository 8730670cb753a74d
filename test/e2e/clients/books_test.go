//go:build linux

package clients

import (
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
)

// The other clients have no way to cancel these calls.
func TestCancelledRequestChargesAndReleases(t *testing.T) {
	n := startNode(t)
	each(t, []string{"go", "asyncio"}, func(t *testing.T, d *driver) {
		c, key := d.connect("allow", patient, n), d.key("cancelled")
		estimate := c.call("check", check{Limits: []string{"one", "tokens"}, Costs: []int64{1, 100}, Key: "cancelled"})
		for _, cmd := range []command{
			{Op: "settle", Of: estimate.ID, Used: 300, Check: check{Limit: "tokens"}},
			{Op: "charge", Check: check{Limit: "tokens", Key: key, Cost: cost(50)}},
			{Op: "refund", Check: check{Limit: "tokens", Key: key, Cost: cost(8)}},
			{Op: "release", Of: estimate.ID},
		} {
			cmd.Cancelled = true
			c.run(cmd)
		}
		if used, free := fixture.Peek(t, n, "tokens", key).Used, fixture.Peek(t, n, "one", key).Remaining; used != 342 || free != 1 {
			t.Errorf("%d tokens are used and %d slots free, expected 342 and 1", used, free)
		}
	})
}

func TestShutdownReleasesSlots(t *testing.T) {
	n := startNode(t)
	for _, end := range []string{"exit", "kill"} {
		each(t, all, func(t *testing.T, d *driver) {
			c := d.connect("raise", patient, n)
			if r := c.call("enter", check{Limit: "one", Key: end}); !r.Allowed {
				t.Fatalf("%+v", r)
			}
			c.run(command{Op: "close", Cancelled: d.name == "go"})
			c.run(command{Op: end})
			awaitFree(t, n, "one", d.key(end))
		})
	}
}
