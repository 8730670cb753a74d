//go:build linux && long

package clients

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The outages end long before the breaker would open.
func TestShortOutageLosesNothing(t *testing.T) {
	firstPort := harness.FreePorts(t, len(all))
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		w := startWire(t, d, n, fmt.Sprint("127.0.0.1:", firstPort+slices.Index(all, d.name)))
		c := d.connectAt("allow", patient, w.addr)
		outage := func(during func()) {
			w.cut()
			wait.For(t, harness.Slow, "the outage", func() bool { return c.call("check", check{Limit: "rps", Key: "any", Cost: cost(0)}).Degraded })
			during()
			w = startWire(t, d, n, w.addr)
		}
		estimate := c.call("check", check{Limits: []string{"one", "tokens"}, Costs: []int64{1, 100}, Key: "short"})
		entered := c.call("enter", check{Limit: "slots", Key: "short"})
		outage(func() {
			c.settle(estimate, "tokens", 130)
			c.call("charge", check{Limit: "tokens", Key: "short", Cost: cost(7)})
			c.call("refund", check{Limit: "tokens", Key: "short", Cost: cost(2)})
			c.leave(entered)
			c.run(command{Op: "release", Of: estimate.ID})
		})
		awaitUsed(t, n, "tokens", d.key("short"), 135) // without a further call
		awaitFree(t, n, "one", d.key("short"))
		awaitFree(t, n, "slots", d.key("short"))

		outage(func() {
			for range 50 {
				c.call("charge", check{Limit: "tokens", Key: "ahead", Cost: cost(1)})
			}
			c.call("charge", check{Limit: "tokens", Key: "overtaken", Cost: cost(100)})
		})
		w.delay.Store(int64(20 * time.Millisecond))
		c.awaitNode(t)
		c.call("refund", check{Limit: "tokens", Key: "overtaken", Cost: cost(60)})
		w.delay.Store(0)
		c.run(command{Op: "close", Cancelled: d.name == "go"})
		awaitUsed(t, n, "tokens", d.key("overtaken"), 40)
	})
}

// awaitOpenBreaker makes calls during an outage for longer than the timeout brief.
func (c client) awaitOpenBreaker() {
	c.call("check", check{Limit: "rps", Key: "any", Cost: cost(0)})
	time.Sleep(brief)
	c.call("check", check{Limit: "rps", Key: "any", Cost: cost(0)})
}

func TestCloseFindsANodeThatHasJustReturned(t *testing.T) {
	firstPort := harness.FreePorts(t, len(all))
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		addr := fmt.Sprint("127.0.0.1:", firstPort+slices.Index(all, d.name))
		c := d.connectAt("allow", brief, addr)
		c.awaitOpenBreaker()
		c.call("charge", check{Limit: "tokens", Key: "returned", Cost: cost(7)})
		startWire(t, d, n, addr)
		c.run(command{Op: "close"})
		if used := fixture.Peek(t, n, "tokens", d.key("returned")).Used; used != 7 {
			t.Errorf("%d tokens are used, expected 7", used)
		}
	})
}

func TestRefusedReleaseHoldsUpNoCharge(t *testing.T) {
	n := startNode(t)
	each(t, overHTTP, func(t *testing.T, d *driver) {
		b := startBalancer(t, n)
		b.refuseDelete.Store(true)
		c := d.connectAt("allow", brief, b.Listener.Addr().String())
		entered := c.call("enter", check{Limit: "one", Key: "refused"})
		b.down.Store(true)
		c.awaitOpenBreaker()
		c.leave(entered)
		c.call("charge", check{Limit: "tokens", Key: "refused", Cost: cost(7)})
		b.down.Store(false)
		awaitUsed(t, n, "tokens", d.key("refused"), 7)
		d.log.await(t, "a slot could not be released")
	})
}

func TestCloseLeavesWorkItsSlots(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		c, closed := d.connect("raise", patient, n), make(chan reply, 1)
		entered := c.call("enter", check{Limits: []string{"one", "brief"}, Key: "closed"})
		go func() { closed <- c.run(command{Op: "close"}) }() // in Go, it waits for the work
		time.Sleep(4500 * time.Millisecond)                   // longer than the hold
		if fixture.Peek(t, n, "brief", d.key("closed")).Remaining != 0 {
			t.Error("the slot has ended before its work")
		}
		c.leave(entered)
		if r := <-closed; r.Failure != "" || fixture.Peek(t, n, "one", d.key("closed")).Remaining != 1 {
			t.Errorf("the slot has outlived its work; the close got %+v", r)
		}
	})
}

func TestReleasesShareConnections(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		w := startWire(t, d, n, "127.0.0.1:0")
		c := d.connectAt("raise", patient, w.addr)
		c.awaitNode(t)
		w.delay.Store(int64(200 * time.Millisecond))
		together(8, func(int) reply { return c.call("check", check{Limit: "large", Key: "k"}) }) // the empty batch, which is outside the bound, goes first
		c.awaitNode(t)
		w.delay.Store(0)
		entered := together(120, func(i int) reply { return c.call("enter", check{Limit: "slots", Key: fmt.Sprint("shared-", i%3)}) })
		w.delay.Store(int64(200 * time.Millisecond)) // so that the releases overlap
		together(len(entered), func(i int) reply { return c.run(command{Op: "leave", Of: entered[i].ID}) })
		for i := range 3 {
			awaitFree(t, n, "slots", d.key(fmt.Sprint("shared-", i)))
		}
		if allowed, _ := count(t, entered); allowed != 120 || w.conns.Load() > 32 {
			t.Errorf("%d slots needed %d connections, expected 120 and at most 32", allowed, w.conns.Load())
		}
	})
}

// A load balancer gives both a check and the next probe to a node that has stalled.
func TestOneLostProbe(t *testing.T) {
	n := startNode(t)
	each(t, overHTTP, func(t *testing.T, d *driver) {
		b := startBalancer(t, n)
		c := d.connectAt("allow", 2*brief, b.Listener.Addr().String())
		c.awaitNode(t)
		b.loseProbe.Store(true)
		c.call("check", check{Limit: "quota", Key: "lost"})
		if r := c.call("check", check{Limit: "quota", Key: "next"}); r.Degraded || strings.Contains(d.log.text(), "responds again") {
			t.Errorf("the breaker has opened: %+v", r)
		}
	})
}
