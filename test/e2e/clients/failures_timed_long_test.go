//go:build linux && long

package clients

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// ownedKey returns a key that the node owns, or that it does not.
func ownedKey(t *testing.T, d *driver, n *harness.Node, limit string, owned bool) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("fault-", i); (fixture.Peek(t, n, limit, d.key(key)).Node == n.ID) == owned {
			return key
		}
	}
}

func allowedChecks(n *harness.Node, limit string) float64 {
	count, _ := n.LookupMetric(`tokenring_checks_total{limit="` + limit + `",result="allowed"}`) // 0 before the first
	return count
}

func TestNodeKilled(t *testing.T) {
	underFault(t, (*harness.Node).Kill, func(*harness.Node) {})
}

func TestNodeStalled(t *testing.T) {
	underFault(t, (*harness.Node).Stop, (*harness.Node).Continue)
}

// underFault sends each kind of operation through clients that have just used the node that fails.
func underFault(t *testing.T, begin, end func(*harness.Node)) {
	cluster := harness.Start(t, harness.Config{Nodes: 3, Limits: limits})
	cluster.WaitSettled(true)
	nodes := cluster.Nodes()
	victim, n := nodes[2], nodes[0]
	var runs []faultRun
	for _, name := range all {
		runs = append(runs, prepare(t, startDriver(t, name), nodes, victim))
	}
	cluster.WaitSettled(true)
	begin(victim)
	together(len(runs), func(i int) bool { return runs[i].send() })
	end(victim)
	cluster.WaitSettled(false)
	for _, r := range runs {
		t.Run(r.name, func(t *testing.T) { r.verify(t, n) })
	}
}

// A load is one operation that is sent many times at once, by a client of its own.
type load struct {
	op, policy string
	check      check
	times      int

	client  client
	replies []reply
}

// A faultRun is what one driver sends.
type faultRun struct {
	*driver
	rate, quota, charges, slots *load
	// The victim owns these keys. One has a slot from before the fault.
	heldKey, movedKey string
	held              reply
}

func prepare(t *testing.T, d *driver, nodes []*harness.Node, victim *harness.Node) faultRun {
	newLoad := func(op, policy, limit string, times int) *load {
		// A quarter of the timeout is the wait for the stalled node.
		l := &load{op: op, policy: policy, times: times, client: d.connect(policy, 16*time.Second, nodes...)}
		l.check = check{Limit: limit, Key: ownedKey(t, d, victim, limit, false), Cost: cost(1)}
		wait.For(t, harness.Slow, "the client to use the node that will fail", func() bool {
			before := allowedChecks(victim, limit)
			together(6, func(i int) reply {
				return l.client.call("check", check{Limit: limit, Key: fmt.Sprint("warm-", i), Cost: cost(0)})
			})
			return allowedChecks(victim, limit) > before
		})
		return l
	}
	r := faultRun{
		driver: d, rate: newLoad("check", "allow", "twenty", 100), quota: newLoad("check", "deny", "quota", 100),
		charges: newLoad("charge", "allow", "tokens", 30), slots: newLoad("enter", "allow", "slots", 18),
		heldKey: ownedKey(t, d, victim, "one", true), movedKey: ownedKey(t, d, victim, "twenty", true),
	}
	r.held = r.slots.client.call("enter", check{Limit: "one", Key: r.heldKey})
	return r
}

func (r faultRun) send() bool {
	loads := []*load{r.rate, r.quota, r.charges, r.slots}
	together(len(loads), func(i int) bool {
		l := loads[i]
		l.replies = together(l.times, func(int) reply { return l.client.call(l.op, l.check) })
		return true
	})
	for _, entered := range append([]reply{r.held}, r.slots.replies...) {
		r.slots.client.leave(entered)
	}
	return true
}

func (r faultRun) verify(t *testing.T, n *harness.Node) {
	if allowed, degraded := count(t, r.rate.replies); allowed != 20 || degraded != 0 {
		t.Errorf("rate: %d of 100 allowed and %d degraded, expected 20 and none", allowed, degraded)
	}
	// The policy denies the takes that are in doubt, and they leave their tokens to the others.
	allowed, degraded := count(t, r.quota.replies)
	if allowed > 20 || allowed < min(20, 100-degraded) {
		t.Errorf("quota: %d of 100 allowed and %d degraded, expected 20", allowed, degraded)
	}
	_, inDoubt := count(t, r.charges.replies)
	used := fixture.Peek(t, n, "tokens", r.key(r.charges.check.Key)).Used
	if t.Logf("quota: %d allowed, %d degraded; 30 charges: %d in doubt, %d counted", allowed, degraded, inDoubt, used); used > 30 || used < int64(30-inDoubt) {
		t.Error("expected each charge once, or at most once if it is in doubt")
	}
	if allowed, degraded := count(t, append(r.slots.replies, r.held)); allowed != 19 || degraded != 0 {
		t.Errorf("slots: %d of 19 entered and %d degraded", allowed, degraded)
	}
	awaitFree(t, n, "slots", r.key(r.slots.check.Key))
	awaitFree(t, n, "one", r.key(r.heldKey))
	fixture.Peek(t, n, "twenty", r.key(r.movedKey))
	moved := together(100, func(int) reply { return r.rate.client.call("check", check{Limit: "twenty", Key: r.movedKey}) })
	if allowed, degraded := count(t, moved); allowed != 20 || degraded != 0 {
		t.Errorf("a key of the failed node: %d of 100 allowed and %d degraded, expected 20 and none", allowed, degraded)
	}
}

// A node that has stalled acquires slots for callers that have given up.
func TestLateSlotIsReleased(t *testing.T) {
	each(t, all, func(t *testing.T, d *driver) {
		n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
		c, checks := d.connect("allow", 2*time.Second, n), func() float64 { return allowedChecks(n, "one") }
		wait.For(t, harness.Slow, "a connection", func() bool { return !c.call("check", check{Limit: "one", Key: "late", Cost: cost(0)}).Degraded })
		before := checks()
		n.Stop()
		begin := time.Now()
		r := c.call("enter", check{Limit: "one", Key: "late"})
		speed.Within(t, "a call with a timeout of 2 s", time.Since(begin), 2100*time.Millisecond)
		if !r.Allowed || !r.Degraded {
			t.Errorf("%+v, expected the failure policy", r)
		}
		c.leave(r)
		n.Continue()
		wait.For(t, harness.Slow, "the late check", func() bool { return checks() > before })
		awaitFree(t, n, "one", d.key("late"))
	})
}
