//go:build long

package resp

import (
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A node of an earlier release has no port for Redis clients, and holds their buckets all the same.
func TestThrottleBesideAnOldNode(t *testing.T) {
	for _, commit := range released.Commits(t) {
		settings := config(2)
		settings.Limits = ""
		c := harness.New(t, settings)
		n, old := c.Nodes()[0], c.Nodes()[1]
		old.Program, old.RESP = harness.Released(t, commit), ""
		old.Start()
		n.Start()
		c.WaitReady()
		c.WaitSettled(true)
		w := dial(t, n)
		w.Expect(forKeys("CL.THROTTLE KEY 4 1 3600 5 -> [0 5 0 …", "EXISTS KEY -> 1", "CL.THROTTLE KEY 4 1 3600 -> [1 5 0 …",
			"DEL KEY -> 1", "CL.THROTTLE KEY 4 1 3600 -> [0 5 4 …")...)
		old.Leave()
		w.Expect(forKeys("CL.THROTTLE KEY 9 1 3600 -> [0 10 8 …")...)
	}
}

// firstWithSlots is the first release with --resp-placement.
const firstWithSlots = "72a1f5d"

func TestPlacementBySlotBesideAnOldNode(t *testing.T) {
	for _, commit := range released.Before(t, firstWithSlots) {
		settings := config(2)
		settings.Limits = ""
		c := harness.New(t, settings)
		n, old := c.Nodes()[0], c.Nodes()[1]
		old.Program, old.RESP, old.Seeds = harness.Released(t, commit), "", []string{}
		old.Start()
		wait.For(t, harness.Slow, "the old node to be ready", old.Ready)
		n.Start(bySlot)
		refused(t, n, "too old for --resp-placement slot: upgrade all nodes first")
		old.Leave()

		n.Seeds, old.Seeds = []string{}, nil
		n.Restart(bySlot)
		wait.For(t, harness.Slow, "the node to be ready", n.Ready)
		old.Restart()
		refused(t, old, "it speaks versions 6 to")
		n.Leave()
	}
}
