package simulation

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/support/long"
)

// Invented keys flood a cluster with --max-keys and --max-memory, while nodes fail and the period ends. The customers who were
// there before lose nothing by it.
func TestFloodsSpareBilledUsage(t *testing.T) {
	var sum totals
	eachSeed(t, long.Form[uint64](2, 20), &sum, (*cluster).runFlooded)
}

func (c *cluster) runFlooded() {
	defer c.close()
	c.maxKeys, c.maxBytes = 100, 1<<20
	if c.seed%2 == 0 {
		c.maxKeys, c.maxBytes = 1000, 400<<10
	}
	c.heal()
	customers := map[string]int64{}
	for _, a := range c.ledger.of(billed[0]) {
		c.serveCustomer(a, customers)
	}
	refused, end := 0, time.Now().Add(flagsTurmoil)
	for invented := 0; time.Now().Before(end) || !c.ledger.ended; c.step() {
		for range 8 {
			invented++
			refused += c.invent(invented)
		}
		if !c.settled() {
			if c.rand.IntN(40) == 0 {
				c.startAll()
			}
			continue
		}
		c.serveCustomer(pick(c.rand, c.ledger.of(billed[0])), customers)
		if c.rand.IntN(100) == 0 {
			c.play(unsavedFor)
			if p := pick(c.rand, c.running()); c.replicas == 0 {
				c.leave(p)
			} else {
				c.end(p, false)
			}
		}
	}
	c.heal()
	previous := c.export(c.running(), usage.Query{Limit: billed[0], Previous: true})
	current := c.export(c.running(), usage.Query{Limit: billed[0]})
	for key, used := range customers {
		if got := previous.rows[key].Used + current.rows[key].Used; got != used {
			c.t.Errorf("%s has used %d tokens, and is billed %d", key, used, got)
		}
	}
	flooded := c.export(c.running(), usage.Query{Limit: billed[1]})
	flooded.gaps = append(flooded.gaps, c.export(c.running(), usage.Query{Limit: billed[1], Previous: true}).gaps...)
	if refused == 0 || !slices.ContainsFunc(flooded.gaps, func(g usage.Gap) bool { return g.Reason == usage.Full }) {
		c.t.Errorf("%d keys were refused, and the report has the gaps %v", refused, flooded.gaps)
	}
}

func (c *cluster) serveCustomer(a *account, used map[string]int64) {
	used[a.key] += count(pick(c.rand, c.running()).check(a.check(1))[0].Allowed)
}

// invent sends a new key to a billed quota and to a plain one at their owners, and returns how many refuse it. Only 16 of all
// partitions exist here, so it bypasses the routes.
func (c *cluster) invent(n int) (refused int) {
	for _, p := range c.running() {
		for _, name := range []string{billed[1], policies[0]} {
			rule := c.edits[0].set.Resolve(name, "")
			o := p.buckets.Take(&bucket.Take{Partition: n % partitions, Name: name, Key: strconv.Itoa(n), Limit: rule.Limit, Cost: 1})
			refused += int(count(o.Err == bucket.ErrFull))
		}
		if p.buckets.Bytes() > c.maxBytes {
			c.failf("%s uses %d bytes", p.id, p.buckets.Bytes())
		}
	}
	return refused
}
