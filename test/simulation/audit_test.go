package simulation

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/ring"
)

// audit reads every key of a healed cluster, and compares it with the ledger in both directions.
func (c *cluster) audit() {
	reader, sum := c.running()[0], c.sum
	for _, limit := range policies {
		c.setQuota(reader, limit, quota)
	}
	dropped, evicted := c.auditExport(reader)+c.auditTimed(reader)+c.auditSites(), map[*account]bool{}
	for _, a := range c.ledger.accounts {
		if a.billed() {
			continue
		}
		st := c.read(reader, a)
		for _, e := range a.entries {
			least, most, got := e.expect(st)
			switch {
			case e.excused || a.emptied:
				sum.excused.Add(least)
				least = 0
			case e.known == owed && got == 0 && !c.attempts.refunded(e):
				c.logf("owed %v %v through %s at %v does not count", e.op, e, e.origin.id, e.at.Sub(c.begin))
				dropped, least = dropped+1, 0
			case (e.op == bucket.OpRefund || e.op == bucket.OpRelease) && got < least && (evicted[a] || len(evicted) < c.droppedTombstones()):
				evicted[a], least = true, 0
			}
			if sum.required.Add(least); got < least || got > most {
				c.t.Errorf("%s: %s %v #%d through %s at %v counts %d times, want %d to %d",
					a.key, e.known, e.op, e.position, e.origin.id, e.at.Sub(c.begin), got, least, most)
			}
		}
	}
	sum.dropped.Add(int64(dropped))
	for begin := time.Now(); c.unconfirmed() < dropped; c.play(5 * time.Second) {
		if time.Since(begin) > 70*time.Second {
			c.t.Fatalf("%d owed operations do not count, and the metric reports %d", dropped, c.unconfirmed())
		}
	}
}

// read returns the usage of a key as a client sees it, and the leases that its owner has.
func (c *cluster) read(through *process, a *account) bucket.State {
	answer := through.check(a.check(0))[0]
	if answer.Degraded {
		c.t.Fatalf("%s is degraded in a healed cluster", a.key)
	}
	found := bucket.State{Deficit: used(answer)}
	if a.limit == "refunds" && !a.emptied && (found.Deficit == 0 || found.Deficit > prepaid) ||
		a.limit != "refunds" && found.Deficit >= 1<<(2*len(a.entries)) {
		c.t.Errorf("%s has used %d tokens with %d operations", a.key, found.Deficit, len(a.entries))
	}
	owner := c.machines[slices.IndexFunc(c.machines, func(m *machine) bool { return m.id == answer.Node })]
	states, _ := owner.process.buckets.Export(ring.Partition(a.limit, a.key), -1, math.MaxInt, nil)
	for _, st := range states {
		if st.Key == a.key {
			found.Leases = st.Leases
		}
	}
	return found
}

// expect returns how often an operation has to count in the final state of its bucket, and how often it does.
func (e *entry) expect(st bucket.State) (least, most, got int64) {
	least, most = count(e.known == confirmed || e.known == owed), count(e.known != refused)
	switch r := e.reset; {
	case e.op == bucket.OpRelease:
		return least, most, count(!strings.Contains(string(st.Leases), e.lease.id))
	case e.limit == "jobs":
		return count(least > 0 && !e.lease.released), most, count(e.in(st))
	case r == nil || e == r:
	case r.known != confirmed:
		least = 0 // it may have been applied at any later time
	case e.position < r.position:
		// What the reset did not see may stay if another side went on using the key.
		idle := !slices.ContainsFunc(e.entries, func(o *entry) bool { return o.position > r.position || o.known == unknown })
		least, most = 0, count(!r.in(st) || !idle && e.times(r.cleared) == 0)
	}
	return least, most, e.times(st.Deficit)
}

func count(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// unconfirmed returns how many operations the nodes report to have dropped.
func (c *cluster) unconfirmed() (sum int) {
	for _, p := range c.running() {
		families, err := p.metrics.Gather()
		c.must(err)
		for _, f := range families {
			if f.GetName() == "tokenring_unconfirmed_operations_total" {
				sum += int(f.GetMetric()[0].GetCounter().GetValue())
			}
		}
	}
	return sum
}
