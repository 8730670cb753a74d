package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// zoneLimits has a limit of each kind. Their buckets hold fixture.TwentyBurst tokens, and none comes back during a test.
const zoneLimits = `
limits:
  - {name: rate, rate: 1/100h, burst: 20}
  - {name: quota, quota: 20/876000h}
  - {name: slots, concurrent: 20, hold: 1h}
`

var zoneKinds = []string{"rate", "quota", "slots"}

const withoutZoneCopy = "tokenring_partitions_without_zone_copy"

// A zonedCluster is a cluster that knows the zone of each node.
type zonedCluster struct {
	*harness.Cluster
	zones map[string]string // by id; "" is none
}

// newZoned returns a cluster with zoneLimits and one node for each of the zones. The nodes do not run yet.
func newZoned(t *testing.T, config harness.Config, zones ...string) zonedCluster {
	config.Nodes, config.Limits = len(zones), zoneLimits
	c := zonedCluster{harness.New(t, config), map[string]string{}}
	for i, n := range c.Nodes() {
		c.zones[n.ID] = zones[i]
	}
	return c
}

// start starts nodes in their zones, and waits until each partition has a complete replica.
func (c zonedCluster) start(nodes ...*harness.Node) {
	for _, n := range nodes {
		if zone := c.zones[n.ID]; zone != "" {
			n.Restart("--zone", zone)
		} else {
			n.Restart()
		}
	}
	c.WaitSettled(true)
}

// in returns the nodes of a zone.
func (c zonedCluster) in(zone string) []*harness.Node {
	return slices.DeleteFunc(c.Nodes(), func(n *harness.Node) bool { return c.zones[n.ID] != zone })
}

// awaitZoneCopies waits for the state in which the loss of a zone is promised to reset nothing.
func (c zonedCluster) awaitZoneCopies(t *testing.T) {
	t.Helper()
	wait.For(t, harness.Slow, "a replica of each partition in another zone", func() bool { return fixture.SumOf(c.Cluster, withoutZoneCopy) == 0 })
}

// awaitReplicas waits until there are as many replicas as buckets. No load may make new buckets meanwhile.
func (c zonedCluster) awaitReplicas(t *testing.T) {
	t.Helper()
	var buckets, replicas float64
	if wait.Until(harness.Slow, func() bool {
		buckets, replicas = fixture.SumOf(c.Cluster, "tokenring_keys"), fixture.SumOf(c.Cluster, "tokenring_copies")
		return buckets == replicas
	}) != nil {
		t.Fatalf("%v buckets have %v replicas after %v", buckets, replicas, harness.Slow)
	}
}

// knownUsage is a set of buckets, each as the check that takes its tokens.
type knownUsage []harness.Check

// usageOf returns buckets of all kinds with different usage. Their keys are the prefix and a number. If wanted is not
// nil, it chooses among them.
func usageOf(buckets int, prefix string, wanted func(harness.Check) bool) (u knownUsage) {
	for i := 0; len(u) < buckets; i++ {
		c := harness.Check{Limit: zoneKinds[i%len(zoneKinds)], Key: prefix + strconv.Itoa(i), Cost: new(int64(1 + i%7))}
		if c.Limit == "slots" {
			*c.Cost = 1 // a lease has one slot
		}
		if wanted == nil || wanted(c) {
			u = append(u, c)
		}
	}
	return u
}

// take makes the buckets, and returns the leases of those that have one.
func (u knownUsage) take(t *testing.T, nodes []*harness.Node) (leases []string) {
	t.Helper()
	for i, a := range askInShares(t, nodes, u) {
		if !a.Allowed || a.Degraded {
			t.Fatalf("the first check of bucket %d: %+v, %v", i, a, a.Error)
		}
		if a.Lease != "" {
			leases = append(leases, a.Lease)
		}
	}
	return leases
}

// peek returns a check that reads bucket i.
func (u knownUsage) peek(i int) harness.Check {
	return harness.Check{Limit: u[i].Limit, Key: u[i].Key, Cost: new(int64)}
}

// audit wants each bucket to have exactly the usage that take gave it.
func (u knownUsage) audit(t *testing.T, nodes []*harness.Node, after string) {
	t.Helper()
	peeks := make([]harness.Check, len(u))
	for i := range u {
		peeks[i] = u.peek(i)
	}
	lost, excess, undecided := 0, 0, 0
	for i, a := range askInShares(t, nodes, peeks) {
		switch want := fixture.TwentyBurst - *u[i].Cost; {
		case a.Degraded || a.Error != nil:
			undecided++
		case a.Remaining > want:
			lost++
		case a.Remaining < want:
			excess++
		}
	}
	result := fmt.Sprintf("after %s, of %d buckets %d have lost usage, %d have too much, and %d are not decided", after, len(u), lost, excess, undecided)
	if lost+excess+undecided > 0 {
		t.Fatal(result)
	}
	t.Log(result)
}

// askInShares sends each node an equal share of the checks, all at once, and returns the answers in their order.
func askInShares(t *testing.T, nodes []*harness.Node, checks []harness.Check) []harness.Answer {
	t.Helper()
	answers, errs := make([][]harness.Answer, len(nodes)), make([]error, len(nodes))
	var callers sync.WaitGroup
	for i, n := range nodes {
		share := checks[i*len(checks)/len(nodes) : (i+1)*len(checks)/len(nodes)]
		callers.Go(func() { answers[i], errs[i] = harness.Checks(t.Context(), n.HTTP, share) })
	}
	callers.Wait()
	for i, err := range errs {
		if err != nil {
			t.Fatalf("a caller of %s got %v", nodes[i].ID, err)
		}
	}
	return slices.Concat(answers...)
}

// onlyFull skips a test unless CHAOS=full.
func onlyFull(t *testing.T) {
	t.Helper()
	if !fixture.Chaos {
		t.Skip("takes long: make chaos runs it")
	}
}

// killEach kills one node after another, audits the buckets, and starts the node again.
func (c zonedCluster) killEach(t *testing.T, u knownUsage, victims ...*harness.Node) {
	t.Helper()
	for _, n := range victims {
		c.awaitReplicas(t)
		n.Kill()
		c.WaitSettled(false)
		u.audit(t, fixture.Running(c.Cluster), "the kill of "+n.ID)
		c.start(n)
	}
}
