package simulation

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/support/long"
)

// stopAndCopy stops some nodes together, and keeps copies of their directories for cluster.restore.
func (c *cluster) stopAndCopy(processes ...*process) {
	c.stopAll(processes...)
	for _, p := range processes {
		p.backup = c.image(p.machine.disk, false)
	}
}

// returnToCopies copies all directories during a full stop. After another run and another stop, some nodes start from the copies.
func (c *cluster) returnToCopies(machines ...*machine) {
	c.stopAndCopy(c.running()...)
	c.heal()
	c.serve(3 * time.Second)
	c.play(time.Second)
	c.stopAll(c.running()...)
	for _, m := range machines {
		c.restore(m)
	}
	c.heal()
}

func TestCopiesOfStoppedDirectories(t *testing.T) {
	allReturn := func(c *cluster) {
		c.returnToCopies(c.machines...)
		c.expectVerdict(c.last(), usage.Lost)
		c.stopAll(c.running()...)
		c.heal()
		c.expectVerdict(c.last(), usage.Lost)
		c.expectAcceptanceToLast()
	}
	for name, test := range map[string]struct {
		nodes    int
		scenario func(*cluster)
	}{
		"all nodes return to copies": {3, allReturn},
		"a single node does":         {1, allReturn},
		"the others know its later run": {3, func(c *cluster) {
			c.returnToCopies(c.machines[0])
			c.expectVerdict(c.first())
		}},
		"only one node knows the later runs": {3, func(c *cluster) {
			c.returnToCopies(c.machines[:2]...)
			c.expectVerdict(c.first(), usage.Lost)
		}},
		"one node moves during a full stop": {3, func(c *cluster) {
			c.stopAndCopy(c.running()...)
			c.restore(c.machines[0])
			c.heal()
			c.expectVerdict(c.first())
		}},
		"the nodes move one at a time": {3, func(c *cluster) {
			for _, m := range c.machines {
				c.stopAndCopy(m.process)
				c.serve(time.Second)
				c.restore(m)
				c.heal()
			}
			c.stopAll(c.running()...)
			c.heal()
			c.expectNoGap()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			eachSeed(t, long.Form[uint64](1, 2), new(totals), func(c *cluster) {
				defer c.close()
				c.reshape(test.nodes, min(test.nodes-1, 1))
				c.heal()
				c.play(time.Until(periodEnd) + 2*c.skew)
				c.serve(time.Second)
				c.play(time.Second)
				test.scenario(c)
			})
		})
	}
}
