package simulation

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// lag is how long a change may take to reach its replica: 10 ms until it is sent, and the latency.
const lag = 30 * time.Millisecond

// beyondLag reports whether a change of this age must be at its replica. While connections are relayed, which lasts for some
// time after links have healed, it may pass through every node.
func (c *cluster) beyondLag(age time.Duration) bool {
	longest := 10*time.Millisecond + time.Duration(len(c.machines)-1)*c.net.latency
	relays := func(p *process) bool { return len(p.relay.BrokenLinks()) > 0 }
	return age > lag && (age > longest || !slices.ContainsFunc(c.running(), relays))
}

// zoneSafe reports whether all nodes are connected and say that each partition has a replica in another zone. That must
// have lasted long enough for the merges after a network partition.
func (c *cluster) zoneSafe() bool { return time.Since(c.watch.exposed) > time.Second }

// auditSpread checks that even zones give each partition of a settled cluster a replica in another zone.
func (c *cluster) auditSpread() {
	for _, p := range c.running() {
		if n := p.keeper.Counts().WithoutZoneCopy; c.layout.even && n > 0 {
			c.failf("%s has %d partitions without a replica in another zone, although zones are even", p.id, n)
		}
	}
}

// auditZoneLoss checks that the nodes of other zones have the confirmed operations that were in memory before. Disks
// do not count, since a zone may not come back.
func (c *cluster) auditZoneLoss(before map[string][]bucket.State) {
	if !c.zoneSafe() {
		return
	}
	c.sum.zones.Add(1)
	c.auditLoss(before)
}

// auditLoss checks that a crash has destroyed no confirmed operation that is older than the replication lag.
func (c *cluster) auditLoss(before map[string][]bucket.State) {
	left := c.inMemory()
	for _, a := range c.ledger.accounts {
		for _, e := range a.entries {
			if e.lasting() && e.owner != "" && c.beyondLag(time.Since(e.answered)) &&
				slices.ContainsFunc(before[a.key], e.in) && !slices.ContainsFunc(left[a.key], e.in) {
				c.failf("%v, which %s confirmed at %v, is lost", e, e.owner, e.at.Sub(c.begin))
			}
		}
	}
}
