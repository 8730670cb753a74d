//go:build linux && long

package clients

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestSettlingAtAnOlderNode(t *testing.T) {
	firstPort := harness.FreePorts(t, len(all))
	cluster := harness.New(t, harness.Config{Nodes: 1, Limits: workerLimits})
	n := cluster.Nodes()[0]
	n.Program = harness.Released(t, "1a945fd")
	n.Start()
	cluster.WaitReady()
	each(t, all, func(t *testing.T, d *driver) {
		c := connectForOutage(t, d, n, "allow", firstPort)
		if r := c.settle(c.call("wait", joint("k", 32)), "tokens", 4); !r.Allowed || r.Remaining != 36 {
			t.Errorf("%+v, expected a plain refund", r)
		}
		estimate := c.call("wait", joint("k", 32))
		c.during(t, func() { c.settle(estimate, "tokens", 4) })
		wait.For(t, harness.Slow, "the kept refund", func() bool { return c.lacking(t, n, "k") == 8 })
	})
}

// A thread cannot be cancelled, so the sync client of Python has no part.
func TestCancelledWaitsDoNotLengthenTheQueue(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: workerLimits}).Nodes()[0]
	each(t, []string{"go", "asyncio", "nodejs"}, func(t *testing.T, d *driver) {
		c := d.connect("raise", patient, n)
		giveUp := func(tokens int64, after time.Duration) reply {
			return c.run(command{Op: "wait", Check: joint(c.key("k"), tokens), CancelMS: after.Milliseconds()})
		}
		c.call("wait", joint("k", 40))
		giveUp(10, 4*time.Second)
		for _, tokens := range []int64{10, 7, 10} { // each takes over the start time of the one before
			if r := giveUp(tokens, 500*time.Millisecond); r.Failure != "cancelled" {
				t.Errorf("%+v", r)
			}
		}
		if got := c.lacking(t, n, "k"); got != 50 {
			t.Errorf("%d tokens are reserved, expected only the 10 of the first call", got-40)
		}
		// One patient call takes over that start time. The other has to reserve its own, and does not wait to outlast the cancelled ones.
		for range 2 {
			go giveUp(7, time.Hour)
		}
		wait.For(t, harness.Slow, "a patient call to reserve", func() bool { return c.lacking(t, n, "k") == 57 })
		giveUp(11, 2*time.Second)
		if got := c.lacking(t, n, "k"); got != 68 {
			t.Errorf("a call as impatient as an earlier one has reserved %d tokens, expected 11", got-57)
		}
	})
}

func TestCancellationInAnOutageLocksNothing(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: workerLimits}).Nodes()[0]
	firstPort := harness.FreePorts(t, len(all))
	each(t, []string{"go", "asyncio", "nodejs"}, func(t *testing.T, d *driver) {
		c := connectForOutage(t, d, n, "allow", firstPort)
		giveUp := func(tokens int64) reply {
			return c.run(command{Op: "wait", CancelMS: 3000, Check: check{Limit: "locking", Key: c.key("k"), Cost: &tokens}})
		}
		c.call("wait", check{Limit: "locking", Key: "k", Cost: cost(40)})
		c.during(t, func() { giveUp(1) })
		if r := giveUp(2); r.Failure != "cancelled" || fixture.Peek(t, n, "locking", c.key("k")).Locked {
			t.Errorf("%+v, expected a reservation", r)
		}
	})
}

// Only Go can send costs of both signs.
func TestMixedChargeWithoutAResponse(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: workerLimits}).Nodes()[0]
	d := startDriver(t, "go")
	c := d.connectAt("allow", 2*time.Second, startLosing(t, d, n))
	wait.For(t, harness.Slow, "a connection", func() bool { return !c.call("check", joint("any", 0)).Degraded })
	for _, costs := range [][]int64{{5, -3}, {-3, 5}} {
		if r := c.call("charge", check{Limits: []string{"tokens", "hits"}, Key: "lost", Costs: costs}); !r.Degraded {
			t.Errorf("%v: %+v", costs, r)
		}
	}
	d.log.await(t, "a charge of -3,5 ")
}

func TestWaitTakesOverNoStartThatARefundHasOvertaken(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: workerLimits}).Nodes()[0]
	each(t, []string{"go", "asyncio", "nodejs"}, func(t *testing.T, d *driver) {
		c := d.connect("raise", patient, n)
		await := func(tokens int64, patience time.Duration) reply {
			return c.run(command{Op: "wait", Check: check{Limit: "tokens", Key: c.key("k"), Cost: &tokens}, CancelMS: patience.Milliseconds()})
		}
		estimate := await(40, harness.Slow)
		await(20, 2*time.Second)
		c.settle(estimate, "tokens", 1)
		if r := await(5, harness.Slow); !r.Allowed || c.lacking(t, n, "k") != 26 {
			t.Errorf("%+v, expected tokens at once", r)
		}
	})
}
