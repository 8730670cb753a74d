//go:build long

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// With the policy local, usage counts once even if a stall lets a node fall below the minimum for a moment.
const meteredLimits = "limits: [{name: metered, quota: 1000/876000h, on_failure: local}, {name: open, quota: 10/876000h}]"

const meteredKeys = 2000

// useMetered uses one token of each metered key, and waits until the owners have counted it.
func useMetered(t *testing.T, n *harness.Node) {
	t.Helper()
	askMetered(t, n)
	wait.For(t, harness.Slow, "owed usage to be delivered", func() bool { return n.Metric("tokenring_owed_operations") == 0 })
}

// askMetered uses one token of each metered key, and returns how many answers were degraded.
func askMetered(t *testing.T, n *harness.Node) (degraded int) {
	t.Helper()
	answers, err := harness.Checks(fixture.InTime(t), n.HTTP, harness.Keys("metered", "key-", 0, meteredKeys, 1))
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range answers {
		if !a.Allowed {
			t.Fatalf("%s answers %+v with tokens left", n.ID, a)
		}
		if a.Degraded {
			degraded++
		}
	}
	return degraded
}

// wantMetered wants each metered key to have used that many tokens, except that the given keys may have lost their first.
func wantMetered(t *testing.T, c *harness.Cluster, want int64, mayBeLost ...string) {
	t.Helper()
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "owed usage to be delivered", func() bool { return fixture.SumOf(c, "tokenring_owed_operations") == 0 })
	wrong, lost := map[int64]int{}, 0
	for _, a := range fixture.AwaitDecided(t, fixture.Running(c)[0], harness.Keys("metered", "key-", 0, meteredKeys, 0)) {
		switch {
		case a.Used == want:
		case a.Used == want-1 && slices.Contains(mayBeLost, a.Key):
			lost++
		default:
			wrong[a.Used]++
		}
	}
	if len(mayBeLost) > 0 {
		t.Logf("%d of %d buckets were reset, and %d had no surviving copy", lost, meteredKeys, len(mayBeLost))
	}
	if len(wrong) > 0 {
		t.Fatalf("want %d used by each of %d keys; the others, by their usage: %v", want, meteredKeys, wrong)
	}
}

// wantNoHandoverTimeout wants nodes that have left not to have given up waiting for others.
func wantNoHandoverTimeout(t *testing.T, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		if strings.Contains(n.Log(), "leaving before ") { // the part of the warning that all releases share
			t.Errorf("the handover of %s timed out:\n%s", n.ID, n.Log())
		}
	}
}

// minNodesConfig returns a cluster with metered keys whose minimum is a majority of its size.
func minNodesConfig(size int) (config harness.Config, minimum int) {
	minimum = size/2 + 1
	return harness.Config{Nodes: size, Limits: meteredLimits, Flags: []string{"--min-nodes", fmt.Sprint(minimum)}}, minimum
}

// Each node starts only after the one before is ready, as in a StatefulSet. The cluster then shrinks to one node and grows
// again. No step hangs below the minimum, and no bucket is lost.
func TestMinNodesOrderedStartAndScaleDown(t *testing.T) {
	t.Parallel()
	size := fixture.MinNodesSize(4)
	config, minimum := minNodesConfig(size)
	config.Nodes = 0
	c := harness.New(t, config)
	used := int64(0)
	sized := func() {
		t.Helper()
		c.WaitReady()
		if nodes := fixture.Running(c); len(nodes) < minimum {
			fixture.AwaitBelowMinNodes(t, c, nodes...)
			return
		}
		fixture.AwaitBelowMinNodes(t, c)
		wantMetered(t, c, used)
		useMetered(t, c.Nodes()[0])
		used++
	}
	for range size {
		c.Add().Start()
		sized()
	}
	for _, n := range slices.Backward(c.Nodes()[1:]) {
		n.Leave()
		wantNoHandoverTimeout(t, n)
		sized()
	}

	last := c.Nodes()[0]
	if reply := readyz(t, last); reply.Status != 200 || !strings.Contains(string(reply.Body), "--min-nodes") {
		t.Errorf("/readyz answers %d, %s, want 200 and a warning of the minimum", reply.Status, reply.Body)
	}
	if degraded := askMetered(t, last); degraded != meteredKeys {
		t.Errorf("the last node left %d of %d checks to the failure policy, want all", degraded, meteredKeys)
	}
	used++

	for _, n := range c.Nodes()[1:] {
		n.Restart()
		sized()
	}
	wantMetered(t, c, used)
}

// Half of the nodes die for good, which leaves the others below the minimum. A rolling restart with a lower minimum brings
// them back, with every bucket of which a survivor had a copy, and with what their failure policies allowed meanwhile.
func TestMinNodesLoweredAfterALoss(t *testing.T) {
	t.Parallel()
	layouts := []int{3}
	if fixture.Chaos {
		layouts = []int{0, 2, 3}
	}
	for _, zones := range layouts {
		t.Run(fmt.Sprint(zones, " zones"), func(t *testing.T) {
			config, _ := minNodesConfig(6)
			c := harness.New(t, config)
			flags := map[*harness.Node][]string{}
			for i, n := range c.Nodes() {
				if zones > 0 {
					flags[n] = []string{"--zone", fmt.Sprint("zone-", i%zones)}
				}
				n.Start(flags[n]...)
			}
			c.WaitSettled(true)
			useMetered(t, c.Nodes()[0])
			wait.For(t, harness.Slow, "a replica of each bucket", func() bool { return fixture.SumOf(c, "tokenring_copies") == meteredKeys })

			survivors, victims := c.Nodes()[:3], c.Nodes()[3:]
			doomed := meteredOnlyAt(victims)
			var falling sync.WaitGroup
			for _, n := range victims {
				falling.Go(n.Kill)
			}
			falling.Wait()
			fixture.AwaitBelowMinNodes(t, c, survivors...)
			for _, n := range survivors {
				askMetered(t, n)
			}
			for _, n := range survivors {
				n.Leave()
				wantNoHandoverTimeout(t, n)
				n.Restart(append(flags[n], "--min-nodes", "2")...)
				wait.For(t, harness.Slow, n.ID+" to be ready", n.Ready)
				if n == survivors[0] {
					fixture.AwaitBelowMinNodes(t, c, survivors[1:]...)
					wantNoFailOpen(t, n)
				}
			}
			fixture.AwaitBelowMinNodes(t, c)
			wantMetered(t, c, 1+int64(len(survivors)), doomed...)
		})
	}
}

// wantNoFailOpen wants a node to enforce a limit with the policy allow, although other owners are below their minimum.
func wantNoFailOpen(t *testing.T, n *harness.Node) {
	t.Helper()
	answers, err := harness.Checks(fixture.InTime(t), n.HTTP, harness.Keys("open", "key-", 0, 100, 11))
	if err != nil {
		t.Fatal(err)
	}
	degraded := func(a harness.Answer) bool { return a.Degraded }
	if at := slices.IndexFunc(answers, func(a harness.Answer) bool { return a.Allowed }); at >= 0 || !slices.ContainsFunc(answers, degraded) {
		t.Errorf("want all checks above the quota denied, some by the failure policy; the first allowed one is %d of %+v", at, answers)
	}
}

// meteredOnlyAt returns the metered keys whose owner and replica are both among the nodes.
func meteredOnlyAt(nodes []*harness.Node) (keys []string) {
	only := map[int]bool{}
	for _, n := range nodes {
		for _, p := range n.Ring() {
			if p.Role == "holding" && slices.ContainsFunc(nodes, func(heir *harness.Node) bool { return heir.ID == p.Heir }) {
				only[p.Partition] = true
			}
		}
	}
	for _, c := range harness.Keys("metered", "key-", 0, meteredKeys, 0) {
		if only[ring.Partition(c.Limit, c.Key)] {
			keys = append(keys, c.Key)
		}
	}
	return keys
}

// All nodes stop, at once or one by one, and start again. None waits for a handover that no node below the minimum would
// accept. With --data, no bucket is lost, and nothing that the last node owes.
func TestMinNodesFullStop(t *testing.T) {
	t.Parallel()
	for _, data := range []bool{false, true} {
		for _, together := range []bool{true, false} {
			t.Run(fmt.Sprintf("data %t, at once %t", data, together), func(t *testing.T) {
				t.Parallel()
				config, _ := minNodesConfig(fixture.MinNodesSize(4)) // with four, a node leaves below the minimum while another stays
				config.Data = data
				c := harness.Start(t, config)
				c.WaitSettled(true)
				useMetered(t, c.Nodes()[0])
				used := int64(1)
				if together {
					stopAll(t, c.Nodes())
				} else {
					for i, n := range c.Nodes() {
						if i == len(c.Nodes())-1 {
							askMetered(t, n)
							used++
						}
						n.Leave()
					}
				}
				wantNoHandoverTimeout(t, c.Nodes()...)
				if data {
					t.Log("started in the order", fixture.StartInRandomOrder(t, c.Nodes()))
					wantMetered(t, c, used)
				}
			})
		}
	}
}
