//go:build linux

package clients

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A token of "tokens" takes longer than a test, so the level of its bucket does not depend on timing.
const workerLimits = `limits:
  - {name: tokens, rate: 6/h, burst: 40, max_wait: 24h, max_pause: 5m}
  - {name: requests, rate: 1/s, burst: 100, max_wait: 24h, colocate_with: tokens}
  - {name: hits, window: 40/24h}
  - {name: trial, rate: 6/h, burst: 40, shadow: true}
  - {name: locking, rate: 6/h, burst: 40, max_wait: 24h, lockout: 1h}
`

// lacking returns how many tokens the bucket of a key lacks, including those that are reserved.
func (c client) lacking(t *testing.T, n *harness.Node, key string) int64 {
	t.Helper()
	const token = 10 * 60_000 // ms
	return (fixture.Peek(t, n, "tokens", c.key(key)).ResetAfterMS + token - 1) / token
}

// An outage is a wire that a test can cut and restore.
type outage struct {
	*wire
	client
	node *harness.Node
}

func connectForOutage(t *testing.T, d *driver, n *harness.Node, policy string, firstPort int) *outage {
	w := startWire(t, d, n, fmt.Sprint("127.0.0.1:", firstPort+slices.Index(all, d.name)))
	t.Cleanup(w.cut)
	return &outage{w, d.connectAt(policy, patient, w.addr), n}
}

func (o *outage) during(t *testing.T, calls func()) {
	responds := func() bool {
		r := o.call("check", check{Limit: "requests", Key: "any", Cost: cost(0)})
		return r.Failure == "" && !r.Degraded
	}
	o.cut()
	wait.For(t, harness.Slow, "the outage", func() bool { return !responds() })
	calls()
	o.wire = startWire(t, o.driver, o.node, o.addr)
	wait.For(t, harness.Slow, "the end of the outage", responds)
}

func TestSettlingWhileOthersWait(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: workerLimits}).Nodes()[0]
	each(t, all, func(t *testing.T, d *driver) {
		c := d.connect("raise", patient, n)
		for _, op := range []string{"wait", "check"} {
			for _, used := range []int64{0, 4, 32, 50} {
				key := fmt.Sprint(op, used)
				estimate := c.call(op, joint(key, 32))
				_, err := n.Check(t.Context(), check{Limit: "tokens", Key: c.key(key), Cost: cost(40), MaxWaitMS: 24 * 3600_000})
				must(t, err)
				r := c.settle(estimate, "tokens", used)
				if got := c.lacking(t, n, key); r.Failure != "" || got != 40+used {
					t.Errorf("%s, %d used: %+v, and %d are counted beside the reservation", op, used, r, got-40)
				}
			}
		}
		r := c.settle(c.call("check", check{Limit: "hits", Key: "k", Cost: cost(32)}), "hits", 4)
		if !r.Allowed || r.Remaining != 36 {
			t.Errorf("a window: %+v", r)
		}
		trial := check{Limit: "trial", Key: "k", Cost: cost(32)}
		c.call("check", trial)
		c.settle(c.call("check", trial), "trial", 4)
		if a := fixture.Peek(t, n, "trial", c.key("k")); a.Remaining != 8 {
			t.Errorf("%+v, expected no refund for a check that only shadow mode has allowed", a)
		}
	})
}

func TestSettlingAnEstimateThatNoNodeReceived(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: workerLimits}).Nodes()[0]
	firstPort := harness.FreePorts(t, len(all))
	each(t, all, func(t *testing.T, d *driver) {
		c := connectForOutage(t, d, n, "allow", firstPort)
		for _, op := range []string{"wait", "check"} {
			var estimate reply
			c.during(t, func() { estimate = c.call(op, joint(op, 32)) })
			r := c.settle(estimate, "tokens", 4)
			if got := c.lacking(t, n, op); r.Failure != "" || got != 4 {
				t.Errorf("%s: %+v, and %d of the 4 used tokens are counted", op, r, got)
			}
		}
	})
}

func TestPauseWithoutANode(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: workerLimits}).Nodes()[0]
	firstPort := harness.FreePorts(t, len(all))
	each(t, all, func(t *testing.T, d *driver) {
		for policy, failure := range map[string]string{"allow": "", "deny": "", "raise": "unavailable"} {
			c := connectForOutage(t, d, n, policy, firstPort)
			both, unpausable := joint(policy, 1), check{Limit: "hits", Key: policy}
			both.MaxWaitMS = 60_000
			c.during(t, func() {
				if r := c.pause(check{Limit: "tokens", Key: policy}, time.Hour); r.Failure != failure || r.Degraded != (failure == "") {
					t.Errorf("%s: the pause: %+v", policy, r)
				}
				if r := c.call("wait", both); r.Failure != "limited" || r.PausedForMS <= 300_000 || r.PausedForMS > 600_000 {
					t.Errorf("%s: a wait: %+v, expected a pause of 10 minutes", policy, r)
				}
				c.pause(unpausable, time.Hour)
			})
			if r := c.call("wait", both); r.Failure != "limited" || r.Degraded || r.PausedForMS == 0 || r.PausedForMS > 300_000 {
				t.Errorf("%s: after the outage: %+v, expected the node to have the pause, capped by max_pause", policy, r)
			}
			if r := c.call("check", unpausable); !r.Allowed {
				t.Errorf("%s: a limit without max_pause: %+v", policy, r)
			}
			d.log.await(t, "a pause was refused")
			c.cut()
		}
	})
}
