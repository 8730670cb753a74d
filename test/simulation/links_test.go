package simulation

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/test/support/long"
)

// The targets for broken links, from docs/guarantees.md.
const (
	decidesAfter    = 5 * time.Second
	replicatedAfter = 15 * time.Second
	directAfter     = 30 * time.Second
	// ownerless is the bound of invariant I6. A few buckets take no time to fetch.
	ownerless = suspicion + time.Second
)

// TestBrokenLinks draws a set of broken links that leaves the cluster connected, and audits the cluster while they stay broken.
func TestBrokenLinks(t *testing.T) {
	eachSeed(t, long.Form[uint64](3, 30), new(totals), (*cluster).runBrokenLinks)
}

func (c *cluster) runBrokenLinks() {
	defer c.close()
	// A check and its replica may cross five links, within the forward timeout and within lag.
	c.net.latency, c.maxKeys = c.upTo(3*time.Millisecond), 0
	c.heal()
	c.prepay()
	owners := c.owners()
	cuts, rejects := c.anyLinks(true), c.rand.IntN(3) == 0
	c.breakLinks(cuts, rejects)
	c.serve(decidesAfter)
	c.wantDecisions(replicatedAfter - decidesAfter)
	c.wantReported(cuts)
	if !c.settled() {
		c.failf("partitions lack a replica %v after the links broke", replicatedAfter)
	}

	if c.rand.IntN(2) == 0 {
		for range 4 {
			c.reconnect()
			c.wantDecisions(c.upTo(5 * time.Second))
			c.net.change(func() { c.net.cuts, c.net.rejects = maps.Clone(cuts), rejects })
			c.wantDecisions(c.upTo(5 * time.Second))
		}
	}
	if c.owners() != owners {
		c.failf("partitions have moved: from %v to %v", owners, c.owners())
	}

	c.loseOne(cuts)

	c.reconnect()
	c.serveUntil(decidesAfter, c.settled) // a node that nobody reached joins now
	// Clients have called the new node before it was ready, which opens its circuit breakers until their next probe.
	c.serve(100 * time.Millisecond)
	c.wantDecisions(directAfter - decidesAfter)
	c.wantReported(nil)
	c.heal()
	c.audit()
}

// anyLinks returns some of the links between the machines. With connected, the others still join all machines.
func (c *cluster) anyLinks(connected bool) map[link]bool {
	for {
		cuts, percent, symmetric := map[link]bool{}, pick(c.rand, []int{10, 30, 60, 80}), c.rand.IntN(2) == 0
		for i, a := range c.machines {
			for _, b := range c.machines[:i] {
				there := c.rand.IntN(100) < percent
				back := there && symmetric || !symmetric && c.rand.IntN(100) < percent
				cuts[link{a.addr(), b.addr()}], cuts[link{b.addr(), a.addr()}] = there, back
			}
		}
		maps.DeleteFunc(cuts, func(_ link, cut bool) bool { return !cut })
		if len(cuts) > 0 && (!connected || joins(c.machines, cuts)) {
			return cuts
		}
	}
}

// joins reports whether machines are connected without these links.
func joins(machines []*machine, cuts map[link]bool) bool {
	return len(machines) == len(connectedWith(machines[0], machines, func(a, b *machine) bool {
		return !cuts[link{a.addr(), b.addr()}] || !cuts[link{b.addr(), a.addr()}]
	}))
}

func (c *cluster) breakLinks(cuts map[link]bool, rejects bool) {
	c.cut(rejects, func() { maps.Copy(c.net.cuts, cuts) })
	c.logf("links %v are broken, rejecting %t", cuts, rejects)
}

// breakAnyLinks is a fault that overlaps with others, and may also split the cluster.
func (c *cluster) breakAnyLinks() { c.breakLinks(c.anyLinks(false), c.rand.IntN(3) == 0) }

// owners returns the epoch of each partition, which is zero unless it has exactly one owner.
func (c *cluster) owners() (epochs [partitions]ownership.Epoch) {
	var owners [partitions]int
	for _, p := range c.running() {
		for i, place := range p.keeper.Places() {
			if place.Role == ownership.Holds {
				owners[i], epochs[i] = owners[i]+1, place.Epoch
			}
		}
	}
	for i, n := range owners {
		if n != 1 {
			epochs[i] = ownership.Epoch{}
		}
	}
	return epochs
}

// wantDecisions serves clients for some time. Meanwhile every node must be ready and get a decision for every partition
// (invariant I13), and no operation of a client may be degraded.
func (c *cluster) wantDecisions(d time.Duration) {
	begin := time.Now()
	var peeks []node.Check
	for _, a := range c.ledger.of("deny") {
		peeks = append(peeks, a.check(0))
	}
	for time.Since(begin) < d {
		for _, p := range slices.DeleteFunc(c.running(), (*process).leaving) {
			p.calls.Add(1)
			c.background.Go(func() {
				defer p.calls.Done()
				at := time.Since(c.begin)
				if slices.ContainsFunc(p.check(peeks...), func(a node.Answer) bool { return a.Degraded }) || p.keeper.NotReady() != "" {
					c.t.Errorf("%s is not ready, or gets no decision for some partitions at %v", p.id, at)
				}
			})
		}
		if c.serve(250 * time.Millisecond); c.t.Failed() {
			c.failf("decisions are missing")
		}
	}
	for _, a := range c.ledger.accounts {
		for _, e := range a.entries {
			if e.at.After(begin) && e.lasting() && !a.busy && e.known != confirmed && e.known != refused {
				c.failf("%v through %s at %v is %s", e, e.origin.id, e.at.Sub(c.begin), e.known)
			}
		}
	}
}

// reportedLinks returns the links that the nodes report, and whether each is relayed.
func (c *cluster) reportedLinks() map[link]bool {
	reported := map[link]bool{}
	for _, p := range c.running() {
		for _, l := range p.relay.BrokenLinks() {
			if l.Port == "peer" {
				reported[link{p.addr(), l.Addr}] = l.Relayed
			}
		}
	}
	return reported
}

// wantReported wants the nodes to report exactly these links.
func (c *cluster) wantReported(cuts map[link]bool) {
	if reported := c.reportedLinks(); !maps.Equal(reported, cuts) {
		c.failf("the nodes report the links %v, want %v", reported, cuts)
	}
}

// loseOne ends a node that the others can do without: by a crash, a power loss or a graceful stop. It then starts it again.
func (c *cluster) loseOne(cuts map[link]bool) {
	spare := slices.DeleteFunc(c.running(), func(p *process) bool {
		return !joins(slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m == p.machine }), cuts)
	})
	if len(c.machines)-1 < c.layout.minNodes {
		return
	}
	p := pick(c.rand, spare)
	if how := c.rand.IntN(3); how == 0 {
		c.logf("%s: SIGTERM", p.id)
		c.leave(p)
		for p.machine.process != nil {
			c.wantDecisions(stepEvery)
		}
		if p.overdue.Load() {
			c.failf("%s has not handed everything over", p.id)
		}
	} else {
		c.logf("%s: kill, power loss %t", p.id, how == 2)
		c.catchCalls()
		before := c.inMemory()
		c.destroy(func() { c.end(p, how == 2) })
		if c.replicas > 0 {
			c.auditLoss(before)
		}
		if !c.serveUntil(ownerless, func() bool { owners := c.owners(); return !slices.Contains(owners[:], ownership.Epoch{}) }) {
			c.failf("not each partition has one owner %v after a crash: %v", ownerless, c.owners())
		}
		c.serve(time.Second) // for the others to learn of the new owners, and to replace a relay
	}
	c.wantDecisions(2 * time.Second)
	if !c.serveUntil(replicatedAfter, c.replicated) {
		c.failf("partitions lack a replica after the loss of %s", p.id)
	}
	c.logf("%s: start", p.id)
	c.start(p.machine)
	reached := slices.ContainsFunc(c.machines, func(m *machine) bool { return m != p.machine && !cuts[link{m.addr(), p.addr()}] })
	if c.serveUntil(replicatedAfter, c.settled) != reached {
		c.failf("%s must join if and only if a member reaches it directly: %q", p.id, p.machine.process.keeper.NotReady())
	}
}
