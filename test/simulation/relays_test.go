package simulation

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/ring"
)

const (
	// longFault is several times as long as a link has to work before it is used again.
	longFault = time.Minute
	// mostReroutes is how often a link may change its way during longFault and the healing: to the relay and back.
	mostReroutes = 2
)

// A relayWatch sends traffic, and follows which links the nodes report as relayed.
type relayWatch struct {
	*cluster
	busy     []*process // these call at each step, and the others now and then
	relayed  map[link]bool
	reroutes map[link]int
	degraded time.Time // when the last degraded call began
}

func (c *cluster) watchRelays(busy ...*process) *relayWatch {
	return &relayWatch{cluster: c, busy: busy, relayed: map[link]bool{}, reroutes: map[link]int{}}
}

// relaySlowLink impairs a link under traffic for a long time, and then heals it.
func (c *cluster) relaySlowLink(i impairment) {
	defer c.close()
	c.startReplicated()
	ends, owners := c.ownersFirst()[:2], c.owners()
	w := c.watchRelays(ends[0].process, ends[1].process)
	w.load(time.Second)
	c.impair(i, bothWays.between(ends[0], ends[1]))
	w.load(relayedAfter - 2*stepEvery) // the last step may take that long
	due := time.Now()
	slow := []link{{ends[0].addr(), ends[1].addr()}, {ends[1].addr(), ends[0].addr()}}
	for _, l := range slow {
		if !w.relayed[l] {
			c.failf("%v is not reported as relayed after %v", l, relayedAfter)
		}
	}
	w.wantReplicas()
	w.load(longFault - relayedAfter)
	w.wantReplicas()

	c.reconnect()
	w.load(directAfter)
	c.wantReported(nil)
	w.wantReplicas()
	if !w.degraded.Before(due) {
		c.failf("a call at %v is degraded, although the relay was due at %v", w.degraded.Sub(c.begin), due.Sub(c.begin))
	}
	for l, n := range w.reroutes {
		if n > mostReroutes || !slices.Contains(slow, l) {
			c.failf("%v has changed its way %d times, and the slow link is %v", l, n, slow[0])
		}
	}
	if c.owners() != owners {
		c.failf("partitions have moved: from %v to %v", owners, c.owners())
	}
}

// spareSlowNode makes a node slow under traffic, and wants the others to name it, and to relay no link.
func (c *cluster) spareSlowNode(inject func(*cluster, *machine, []*machine)) {
	defer c.close()
	c.startReplicated()
	w := c.watchRelays(c.running()...)
	machines := c.ownersFirst()
	slow, others := machines[0], machines[1:]
	inject(c, slow, others)
	w.load(2 * relayedAfter)
	for _, m := range others {
		if named := m.process.relay.SlowMembers(); !slices.Equal(named, []string{slow.id}) {
			c.failf("%s reports the slow members %v, want %s", m.id, named, slow.id)
		}
	}
	if len(w.reroutes) > 0 {
		c.failf("links of a slow node were relayed: %v", w.reroutes)
	}
}

// load sends batches for some time. A few of them are large.
func (w *relayWatch) load(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); w.step() {
		for _, p := range w.running() {
			calls := slices.Contains(w.busy, p) && w.rand.IntN(2) == 0 || w.rand.IntN(20) == 0
			if calls && p.serves() {
				w.checkThen(p, bulkChecks(w.rand.IntN(10) == 0), w.enter)
			}
		}
		w.look()
	}
	w.look()
}

func (w *relayWatch) enter(r response) {
	if r.degraded() && r.at.After(w.degraded) {
		w.degraded = r.at
	}
}

// look counts the links that have changed their way since the last look.
func (w *relayWatch) look() {
	before := w.relayed
	w.relayed = w.reportedLinks()
	for _, from := range w.machines {
		for _, to := range w.machines {
			l := link{from.addr(), to.addr()}
			if w.relayed[l] != before[l] {
				w.reroutes[l]++
				w.logf("%v is relayed: %t", l, w.relayed[l])
			}
		}
	}
}

// wantReplicas pauses the traffic for a moment, and wants two nodes to have all usage of each key then.
func (w *relayWatch) wantReplicas() {
	w.play(2 * forwardTimeout) // for the calls in flight, and then for their changes
	if !w.settled() {
		w.failf("partitions lack a complete replica")
	}
	copies := w.inMemory()
	for _, check := range slices.Concat(bulkChecks(false), bulkChecks(true)) {
		var used []int64
		for _, st := range copies[label(check.Limit, check.Key)] {
			used = append(used, st.Deficit)
		}
		if len(used) != 2 || used[0] != used[1] {
			w.failf("the owner and the replica of partition %d have the usage %v", ring.Partition(check.Limit, check.Key), used)
		}
	}
}
