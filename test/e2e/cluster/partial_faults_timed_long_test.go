//go:build long

package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const partialLimits = `
limits:
  - {name: rate, rate: 1/h, burst: 5}
  - {name: quota, quota: 5/month}
  - {name: window, window: 5/1h}
  - {name: login, rate: 5/s, burst: 5, lockout: 1h}
  - {name: plenty, quota: 1M/month}
`

// relayedAfterSlowing is the target of docs/guarantees.md for a slow link. test/simulation asserts it on its clock.
const relayedAfterSlowing = 10 * time.Second

// A partialFault affects node-1, or its link to node-2.
type partialFault struct {
	name      string
	link      func(c *harness.Cluster, from, to []*harness.Node) // for one direction
	runs      time.Duration                                      // of node-1, between its pauses
	pauses    time.Duration
	secured   bool
	simulated bool // it runs only with CHAOS=full or SPEED=1, since the simulation and the other cases cover it
}

var partialFaults = []partialFault{
	{name: "150 ms on one link", simulated: true, link: func(c *harness.Cluster, from, to []*harness.Node) { c.Delay(75*time.Millisecond, from, to) }},
	{name: "10 % loss on one link", simulated: true, link: func(c *harness.Cluster, from, to []*harness.Node) { c.Lose(10, from, to) }},
	{name: "a wrong MTU, with mTLS", secured: true, link: func(c *harness.Cluster, from, to []*harness.Node) { c.LoseLarge(1450, from, to) }},
	{name: "a throttled node", runs: 50 * time.Millisecond, pauses: 250 * time.Millisecond},
	{name: "pauses of 0.7 s", simulated: true, runs: 700 * time.Millisecond, pauses: 700 * time.Millisecond},
}

// With default settings, exhausted keys stay denied from the first moment of a partial fault, and keys with tokens stay allowed.
// Operators learn which link or node is slow, and a relay lets keys be counted again.
func TestPartialFaults(t *testing.T) {
	harness.NeedHosts(t)
	for _, fault := range partialFaults {
		t.Run(fault.name, func(t *testing.T) {
			if fault.simulated && !speed.Asserted() {
				onlyFull(t)
			}
			config := harness.Config{Nodes: 3, Hosts: true, Hasty: true, Limits: partialLimits}
			if fault.secured {
				config.Flags = fixture.Secured(t, t.TempDir(), certs.New(t), "a")
			}
			c := harness.Start(t, config)
			c.WaitSettled(true)
			audit := startExhaustedAudit(t, c)
			if fault.link != nil {
				slowLink(t, c, fault)
			} else {
				slowNode(t, c, fault)
			}
			audit.end(t)
			if fixture.SumOf(c, `tokenring_replica_verdicts_total{result="denied"}`) == 0 {
				t.Error("no replica has denied a check")
			}
		})
	}
}

// slowLink makes the link between the first two nodes slow, and waits until it is relayed and reported.
func slowLink(t *testing.T, c *harness.Cluster, fault partialFault) {
	n, begin := c.Nodes(), time.Now()
	fault.link(c, n[:1], n[1:2])
	fault.link(c, n[1:2], n[:1])
	for i, from := range n[:2] {
		wait.For(t, harness.Slow, "a relay", func() bool { return slices.Contains(from.BrokenLinks(), n[1-i].ID+" peer") })
	}
	took := time.Since(begin)
	t.Logf("relayed after %v", took.Round(time.Millisecond))
	speed.Within(t, "the move to a relay", took, relayedAfterSlowing)
	c.WaitSettled(true)
	for _, from := range n {
		fixture.AwaitDecided(t, from, harness.Keys("plenty", "any-", 0, 200, 0))
	}
	awaitShown(t, n[2], "/v1/overview", "the link from node-1 to the peer port of node-2 at "+n[1].Peer+" is ")
	awaitShown(t, n[2], "/v1/members?links=all", `"relayed":true,"via":["node-3"]`)
	awaitShown(t, n[0], "/metrics", `tokenring_broken_links{peer="node-2",port="peer",relayed="true"} 1`)
	wait.For(t, harness.Slow, "enough checks", func() bool { return time.Since(begin) > 5*time.Second })
}

// slowNode pauses the first node again and again, until the others report it.
func slowNode(t *testing.T, c *harness.Cluster, fault partialFault) {
	n := c.Nodes()
	wait.For(t, harness.Slow, "the other nodes to find node-1 slow", func() bool {
		n[0].Stop()
		time.Sleep(fault.pauses)
		n[0].Continue()
		time.Sleep(fault.runs)
		return !slices.ContainsFunc(n[1:], func(other *harness.Node) bool {
			return !strings.Contains(other.Operate("GET", "/v1/members", ""), `{"id":"node-1","slow_for":["`+other.ID+`"]}`)
		})
	})
	awaitShown(t, n[1], "/metrics", `tokenring_slow_members{peer="node-1"} 1`)
	awaitShown(t, n[1], "/v1/overview", "node-1 is slow: it keeps responding late to node-2, node-3")
	if own := n[0].Operate("GET", "/v1/members", ""); strings.Contains(own, "slow") {
		t.Errorf("node-1 blames its own pauses on others: %s", own)
	}
}

func awaitShown(t *testing.T, n *harness.Node, path, text string) {
	t.Helper()
	wait.For(t, harness.Slow, text, func() bool { return strings.Contains(n.Operate("GET", path, ""), text) })
}

// An exhaustedAudit checks exhausted keys and new ones through all nodes.
type exhaustedAudit struct {
	stop                    func()
	checks, passed, refused atomic.Int64 // of exhausted keys, those of them that were allowed, and new keys that were denied
}

// startExhaustedAudit exhausts keys of each kind, and then checks them. No node gets a key twice within a second, in which it
// would remember the denial.
func startExhaustedAudit(t *testing.T, c *harness.Cluster) *exhaustedAudit {
	var exhausted []harness.Check
	for _, limit := range []string{"rate", "quota", "window", "login"} {
		takes := harness.Keys(limit, "exhausted-", 0, 250, 5)
		wait.For(t, harness.Slow, "owners to deny all keys", func() bool {
			answers, err := harness.Checks(fixture.InTime(t), c.Nodes()[0].HTTP, takes)
			return err == nil && !slices.ContainsFunc(answers, func(a harness.Answer) bool { return a.Allowed || a.Degraded })
		})
		for _, take := range takes {
			exhausted = append(exhausted, harness.Check{Limit: limit, Key: take.Key}, harness.Check{Limits: []string{"plenty", limit}, Key: take.Key})
		}
	}
	time.Sleep(time.Second) // the invariant holds for keys that have been exhausted for so long

	audit := new(exhaustedAudit)
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	audit.stop = func() { cancel(); callers.Wait() }
	t.Cleanup(audit.stop)
	for _, n := range c.Nodes() {
		callers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				// The step is coprime to the length, so that kinds mix.
				batch := []harness.Check{exhausted[i*503%len(exhausted)], {Limit: "quota", Key: fmt.Sprint(n.ID, "-", i), Cost: new(int64(5))}}
				if i%50 == 0 { // for large packets
					batch = append(batch, harness.Keys("plenty", "customer-", 0, 300, 1)...)
				}
				callers.Go(func() { audit.send(ctx, t, n, batch) })
				time.Sleep(auditPace())
			}
		})
	}
	return audit
}

// auditPace returns the time between two calls to a node. An idle machine gets enough of them to measure one in a thousand.
func auditPace() time.Duration {
	if speed.Asserted() {
		return 2 * time.Millisecond
	}
	return 20 * time.Millisecond
}

// send sends a batch that begins with an exhausted key and a new one.
func (a *exhaustedAudit) send(ctx context.Context, t *testing.T, n *harness.Node, batch []harness.Check) {
	begin := time.Now()
	answers, err := harness.Checks(ctx, n.HTTP, batch)
	if err != nil {
		return // the audit has ended
	}
	a.checks.Add(1)
	for i, wrong := range []*atomic.Int64{&a.passed, &a.refused} {
		const mostLogged = 10
		if isNew := i == 1; answers[i].Allowed != isNew && wrong.Add(1) <= mostLogged {
			t.Logf("%s, at %s for %v: %+v", n.ID, begin.Format(time.StampMilli), time.Since(begin), answers[i])
		}
	}
}

func (a *exhaustedAudit) end(t *testing.T) {
	a.stop()
	checks, passed, refused := a.checks.Load(), a.passed.Load(), a.refused.Load()
	t.Logf("%d of %d checks of exhausted keys passed, and %d of as many new keys were denied", passed, checks, refused)
	if checks == 0 {
		t.Error("no check got a response")
	}
	// On a busy machine, a replica is sometimes late too. The simulation knows when, and lets no other check pass.
	if passed*50 > checks || refused > 0 {
		t.Error("want at most 2 % to pass, and no new key to be denied")
	}
}
