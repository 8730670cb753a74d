package simulation

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/long"
)

// A promise bounds the time from a fault in a settled cluster until each node gets a decision for each partition.
type promise struct {
	name   string
	within time.Duration
	fault  func(*cluster)
}

// promises are those of docs/guarantees.md and docs/zones.md. On the virtual clock they do not depend on the machine.
var promises = []promise{
	{"a node is killed", time.Second, func(c *cluster) { c.crash(c.anyOne("kill"), false) }},
	{"a zone is killed", time.Second, func(c *cluster) {
		victims := c.zoneVictims("kill") // all, in a cluster without zones
		c.crash(victims[:min(len(victims), len(c.machines)-1)], false)
	}},
	{"all but one are killed", time.Second, func(c *cluster) { c.crash(c.running()[1:], false) }},
	{"a host loses power", 3 * time.Second, func(c *cluster) { c.crash(c.anyOne("power loss"), true) }},
	{"a node is killed and starts at once", 3 * time.Second, func(c *cluster) {
		c.crash(c.anyOne("kill"), false)
		c.startAll()
	}},
	{"a node resumes after a failover", 3 * time.Second, func(c *cluster) {
		const stall = 5 * time.Second
		c.anyOne("stall")[0].stall(stall)
		c.serve(stall)
	}},
	{"a network partition heals", 10 * time.Second, func(c *cluster) {
		c.partition(c.rand.IntN(2) == 0)
		c.serve(c.upTo(8 * time.Second))
		c.reconnect()
	}},
	{"lossy links heal", 7 * time.Second, func(c *cluster) {
		for i, m := range c.machines {
			c.impair(impairment{loss: 30}, bothWays.between(m, c.machines[:i]...))
		}
		c.serve(5 * time.Second)
		c.reconnect()
	}},
}

// longestSilence is for how long the keys of a stalled or unreachable owner may follow the failure policy.
const longestSilence = 3 * time.Second

// silences hit the first of three nodes, and do not end. Each returns the nodes that must get decisions all the same.
var silences = []struct {
	name     string
	minNodes int
	inject   func(*cluster) []*process
}{
	{"a node stalls", 0, func(c *cluster) []*process {
		c.first().stall(time.Hour)
		return c.running()[1:]
	}},
	{"both sides of a network partition", 0, func(c *cluster) []*process {
		c.cutOff(false)
		return c.running()
	}},
	{"the side that has the minimum", 2, func(c *cluster) []*process {
		c.cutOff(false)
		return c.running()[1:]
	}},
}

// slowLinks are relayed, so that checks are decided and replicated again.
var slowLinks = []struct {
	name string
	impairment
}{
	{"a link has a round trip of 150 ms", impairment{delay: 75 * time.Millisecond}},
	{"a link loses a tenth of its packets", impairment{loss: 10}},
	{"a link drops large packets", impairment{mtu: packetBytes}},
}

// slowNodes are as slow through a relay, so they are reported, and none of their links is relayed.
var slowNodes = []struct {
	name   string
	inject func(c *cluster, slow *machine, others []*machine)
}{
	{"a node is throttled", func(c *cluster, slow *machine, _ []*machine) {
		c.setRhythm(slow, throttled(50*time.Millisecond, 250*time.Millisecond))
	}},
	{"all links of a node have a round trip of 150 ms", func(c *cluster, slow *machine, others []*machine) {
		c.impair(impairment{delay: 75 * time.Millisecond}, bothWays.between(slow, others...))
	}},
}

func TestPromisesOfRelays(t *testing.T) {
	n := long.Form[uint64](1, 2)
	for _, l := range slowLinks {
		t.Run(l.name, func(t *testing.T) {
			eachSeed(t, n, new(totals), func(c *cluster) { c.relaySlowLink(l.impairment) })
		})
	}
	for _, f := range slowNodes {
		t.Run(f.name, func(t *testing.T) {
			eachSeed(t, n, new(totals), func(c *cluster) { c.spareSlowNode(f.inject) })
		})
	}
}

func TestPromises(t *testing.T) {
	for _, p := range promises {
		t.Run(p.name, func(t *testing.T) {
			eachSeed(t, long.Form[uint64](1, 5), new(totals), func(c *cluster) { c.keep(p) })
		})
	}
}

func TestPromisesDuringASilence(t *testing.T) {
	for _, s := range silences {
		t.Run(s.name, func(t *testing.T) {
			eachSeed(t, long.Form[uint64](1, 5), new(totals), func(c *cluster) {
				defer c.close()
				c.reshape(3, 1)
				for _, m := range c.machines {
					m.flags.minNodes = s.minNodes
				}
				c.heal()
				c.wantDecisionsAfter(longestSilence, s.inject(c))
			})
		})
	}
}

// The nodes of a new cluster start at the same moment.
func TestPromisesOfAStart(t *testing.T) {
	eachSeed(t, long.Form[uint64](1, 5), new(totals), func(c *cluster) {
		defer c.close()
		c.reshape(3, 1)
		c.startAll()
		c.wantDecisionsAfter(3*time.Second, c.running())
	})
}

// wantDecisionsAfter serves clients for some time. Then these nodes must be ready, and get a decision for each partition.
func (c *cluster) wantDecisionsAfter(d time.Duration, nodes []*process) {
	c.serve(d - 2*stepEvery) // the last step may take that long
	var peeks []node.Check
	for _, a := range c.ledger.of("deny") {
		peeks = append(peeks, a.check(0))
	}
	decided := 0
	for _, p := range nodes {
		if reason := p.keeper.NotReady(); reason != "" {
			c.failf("%s is not ready after %v: %s", p.id, d, reason)
		}
		c.checkThen(p, peeks, func(r response) {
			if !r.degraded() {
				decided++
			}
		})
	}
	c.play(forwardTimeout)
	if decided != len(nodes) {
		c.failf("%d of %d nodes get a decision for each partition after %v", decided, len(nodes), d)
	}
}

// A node tells for how long its replicas have not acknowledged its changes.
func TestUnacknowledgedChangesAreReported(t *testing.T) {
	eachSeed(t, 1, new(totals), func(c *cluster) {
		defer c.close()
		c.replicas, c.maxKeys = 1, 0
		c.heal()
		c.prepay()
		longest := func() (seconds float64) {
			for _, p := range c.running() {
				families, err := p.metrics.Gather()
				c.must(err)
				for _, f := range families {
					if f.GetName() == "tokenring_replication_unacknowledged_seconds" {
						seconds = max(seconds, f.GetMetric()[0].GetGauge().GetValue())
					}
				}
			}
			return seconds
		}
		c.anyOne("stall")[0].stall(time.Second)
		if !c.serveUntil(time.Second, func() bool { return longest() > 0.5 }) {
			c.failf("no node reports that its changes do not arrive")
		}
		if c.heal(); longest() > 0.5 {
			c.failf("changes are unacknowledged for %v s after the stall", longest())
		}
	})
}

func (c *cluster) keep(p promise) {
	defer c.close()
	// Below a minimum, nothing is decided on purpose.
	c.layout.minimum, c.layout.minNodes, c.maxKeys = false, 0, 0
	for _, m := range c.machines {
		m.flags.minNodes = 0
	}
	c.heal()
	c.prepay()
	c.serve(time.Second)
	p.fault(c)
	c.serve(p.within - 2*stepEvery) // the last step may take that long
	c.wantDecisions(time.Second)
	c.play(time.Until(periodEnd) + time.Second) // the audit reads both periods
	c.heal()
	c.audit()
}

func (c *cluster) anyOne(what string) []*process {
	p := pick(c.rand, c.running())
	c.logf("%s: %s", p.id, what)
	return []*process{p}
}
