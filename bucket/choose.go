package bucket

import (
	"math"
	"slices"
)

// This file has the order in which buckets are evicted.

// leftByFlood reports whether the bucket has its place from another of its limit, and denies nobody yet.
func (b *sampled) leftByFlood() bool {
	return b.flags&flagDisplacing != 0 && b.rank < rankProbationExhausted
}

// A chooser fills the pool of owned buckets from one sample. The lock of the pool is held.
type chooser struct {
	*victimPool
	store    *Store
	poolSize int // size of the pool
	// Transfers have taken the store above MaxKeys, so only full buckets and late ones may make room.
	overloaded bool
}

// choose takes a sample and fills the pool: see the package comment for the order.
func (v *victimPool) choose(s *Store, r role, d evictionRequest) {
	v.sample, v.choice = v.sample[:0], choice{pool: v.pool[:0]}
	s.sample(r, sampleSize, d.byBytes, func(b sampled) {
		// A key whose takes evicted its own bucket would have no limit.
		if d.exceptHash == nil || b.hash != *d.exceptHash || b.weight > heavyBytes {
			v.sample = append(v.sample, b)
		}
	})
	billed := func(b sampled) bool { return !b.free() && b.rule.Value().KeepsUsage() }
	if r == roleOwner && !d.allowBilled || slices.ContainsFunc(v.sample, func(b sampled) bool { return !billed(b) }) {
		v.sample = slices.DeleteFunc(v.sample, billed)
	}
	most := max(len(v.sample)/poolShare, 1)
	if d.cheapOnly {
		v.nothingCheap = !v.fill(v.sample, most, func(b *sampled) bool {
			return b.barelyUsed() || b.flags&flagProbation != 0 && b.rank < rankProbationLocked
		})
		return
	}
	if r == roleReplica {
		v.fill(v.sample, most, anyBucket)
		return
	}
	s.borrowed.Store(min(s.borrowed.Load(), max(s.keys.Load()-s.keyBound(), 0))) // the sweep or a handover may have made room
	c := chooser{v, s, most, s.overloaded()}
	free := countIf(v.sample, c.free)
	s.hasFreeBuckets.Store(free > len(v.sample)/10)
	if free > 0 && free >= min(int(s.keys.Load()/sampleSize), poolShare) { // fewer are not worth a sample each
		v.fill(v.sample, free, c.free)
		return
	}
	c.chooseUsed(d)
}

func anyBucket(*sampled) bool { return true }

func (c chooser) free(b *sampled) bool { return b.rank == rankFull || b.free() && !c.overloaded }

// expendable reports whether a growing limit may lose the bucket.
func (c chooser) expendable(b *sampled) bool {
	return b.flags&flagProbation != 0 || b.rank < rankExhausted && !c.overloaded
}

// pick fills the pool with the free and the eligible buckets, and reports whether there are any.
func (c chooser) pick(eligible func(*sampled) bool) bool {
	return c.fill(c.sample, c.poolSize, func(b *sampled) bool { return b.free() || eligible(b) })
}

// chooseUsed is choose for a store without enough free buckets.
func (c chooser) chooseUsed(d evictionRequest) {
	g := c.arrivals.measureGrowth(c.sample, c.expendable)
	dominant, large := c.history.update(g), g.leaderWeight*minimumShare >= g.totalWeight
	borrows := c.store.mayBorrow() && d.class != nil && !d.noBorrow
	switch {
	case c.pickSurplus(g):
	// Its late buckets go last, since they show what it is if another limit has led in between.
	case dominant != nil && c.pickFromOthers(func(b *sampled) bool { return b.share == dominant && b.barelyUsed() && b.flags&flagProbation == 0 }):
	case dominant != nil && c.pickFromOthers(func(b *sampled) bool { return b.share == dominant && b.barelyUsed() }):
	case !(borrows && c.history.borrowing && !c.overloaded) && c.pickFromPayers(g.leadingPayers()):
		c.payersLead = true
	case c.pickFromOthers(func(b *sampled) bool { return !g.leads(b) && b.leftByFlood() }):
	case !large && c.pickFromPayers(g.ablePayers(len(g.top))):
	case borrows:
		c.fill(c.sample, c.poolSize, c.free)
		c.loans = c.poolSize
	case large:
		c.pick(g.leads)
	case d.byBytes && d.class != nil && d.class.limit.HasLeases() && c.pickHeavy(d.class):
	case c.pick(func(b *sampled) bool { return !g.leads(b) }):
	default:
		c.pick(anyBucket)
	}
}

// pickFromOthers is take for the used buckets of limits that do not grow.
func (c chooser) pickFromOthers(eligible func(*sampled) bool) bool {
	return !c.overloaded && countIf(c.sample, func(b *sampled) bool { return !b.free() && eligible(b) }) > 0 && c.pick(eligible)
}

// pickFromPayers fills the pool from the less used half of the payers' buckets.
func (c chooser) pickFromPayers(p payers) bool {
	own := func(b *sampled) bool { return c.free(b) || p.has(b) && c.expendable(b) }
	if len(p.classes) == 0 || !c.fill(c.sample, min(c.poolSize, (countIf(c.sample, own)+1)/2), own) {
		return false
	}
	c.payers = p.classes
	c.payersAreLarge = p.large
	c.loans = c.poolSize
	return true
}

// pickSurplus brings a flooded store back to its bound. Transfers drop the marks of buckets, so each restart would
// otherwise add what the flood has made meanwhile. Only a store at twice its bound loses buckets that are more than barely used.
// One failover can double a store, so locks go only at three times the bound.
func (c chooser) pickSurplus(g *growth) bool {
	s, all := c.store, c.sample
	if len(g.top) == 0 {
		return false
	}
	if !c.overloaded && !s.budget.reached(102) || g.top[0].class != c.floodClass {
		c.floodEvictions, c.floodClass = 0, g.top[0].class
	}
	tenth := min(s.maxKeys, s.keys.Load()) / 10
	if c.floodEvictions <= tenth {
		return false // a few new keys during a failover are no flood
	}
	doubled := s.keys.Load() > 2*s.maxKeys || s.budget.reached(200)
	tripled := s.keys.Load() > 3*s.maxKeys || s.budget.reached(300)
	// The newest keys keep a tenth of the bound. With more, a merge that brings evicted buckets back would add to them.
	newest := int64(countIf(all, func(b *sampled) bool { return g.leads(b) && b.flags&flagProbation != 0 })) * s.keys.Load() / int64(max(len(all), 1))
	surplus := func(b *sampled) bool {
		return g.leads(b) && (b.flags&flagProbation != 0) == (newest > tenth) && (tripled || doubled && b.rank != rankLocked || b.barelyUsed())
	}
	c.surplus = countIf(all, surplus) >= 2 && c.fill(all, max(c.poolSize/2, 2), surplus)
	return c.surplus
}

// pickHeavy makes the pool of a limit's buckets if they have the minimum share of the bytes. It reads the whole store: a
// few buckets with thousands of leases can have that share, and be in no sample.
func (c chooser) pickHeavy(of *class) bool {
	s := c.store
	var own []sampled
	s.sample(roleOwner, math.MaxInt64, true, func(b sampled) {
		if b.weight > heavyBytes && classOf(b.rule, b.flags) == *of {
			own = append(own, b)
		}
	})
	return weightOf(own)*minimumShare >= s.budget.owned.Load() && c.fill(own, (len(own)+3)/4, anyBucket)
}
