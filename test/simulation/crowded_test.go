package simulation

import (
	"fmt"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/ring"
)

// With every crowdedEvery-th seed, exhausted buckets bring the fullest node to 90 % of --max-keys. Each restart and
// failover then takes nodes above it.
const (
	crowdedEvery = 8
	ballast      = 150 // buckets in each partition
)

// crowdedKeys returns that value of --max-keys.
func (c *cluster) crowdedKeys() int {
	var ids []string
	for _, m := range c.machines {
		ids = append(ids, m.id)
	}
	placement, held := ring.NewPlacer().Place(ids), make([]int, len(ids))
	for i := range partitions {
		held[placement.Owner(i)] += ballast + (len(c.ledger.accounts)+len(c.timed.keys))/partitions
	}
	return slices.Max(held) * 10 / 9
}

func (c *cluster) loadBallast() {
	l, err := bucket.LimitOf("quota 876000h", 0, 0, 1)
	c.must(err)
	loaded := 0
	for _, p := range c.running() {
		for i := range partitions * ballast {
			if p.buckets.Take(&bucket.Take{Partition: i % partitions, Name: "ballast", Key: fmt.Sprint(i), Limit: l, Cost: 1}).Allowed {
				loaded++
			}
		}
	}
	if loaded != partitions*ballast {
		c.t.Errorf("%d buckets of ballast, want %d", loaded, partitions*ballast)
	}
}

// droppedTombstones returns how many buckets with nothing but a refund, reset or release the nodes report to have dropped.
func (c *cluster) droppedTombstones() (sum int) {
	for _, p := range c.processes {
		sum += int(p.buckets.Stats().Tombstones)
	}
	return sum
}

func (c *cluster) auditEvictions() {
	for _, p := range c.processes {
		if got := p.buckets.Stats(); got.Lossy > 0 {
			c.t.Errorf("%s has evicted at --max-keys %d: %+v", p.id, c.maxKeys, got)
		}
	}
}
