package bucket

import (
	"math"
	"slices"
)

// This file chooses which buckets are evicted first. The package comment lists the order.

// leftByFlood reports whether the bucket probably comes from a flood of new keys: it was created by evicting a used
// bucket of the same limit. An exhausted bucket does not qualify, since it is denying checks.
func (b *sampled) leftByFlood() bool {
	return b.flags&flagDisplacing != 0 && b.rank < rankProbationExhausted
}

// A chooser fills the pool of buckets to evict from owned partitions, from one sample. The caller holds the pool's lock.
type chooser struct {
	*victimPool
	store    *Store
	poolSize int // most victims to pick from the sample
	// overloaded says that transfers from other nodes have taken the store above MaxKeys. New keys should then evict
	// only full buckets and those that were created while the store was nearly full.
	overloaded bool
}

// choose takes a new sample, and fills the pool with the next victims. The package comment lists their order.
func (v *victimPool) choose(s *Store, r role, req evictionRequest) {
	v.choice = choice{pool: v.pool[:0]}
	v.takeSample(s, r, req)
	most := max(len(v.sample)/poolShare, 1)
	if req.cheapOnly {
		v.nothingCheap = !v.fill(v.sample, most, (*sampled).cheap)
		return
	}
	if r == roleReplica {
		v.fill(v.sample, most, anyBucket)
		return
	}
	// Lower the count of keys admitted above the bound, in case expiry or a handover has removed buckets since.
	s.borrowed.Store(min(s.borrowed.Load(), max(s.keys.Load()-s.keyBound(), 0)))
	c := chooser{v, s, most, s.overloaded()}
	free := countIf(v.sample, c.free)
	s.hasFreeBuckets.Store(free > len(v.sample)/10)
	// Evict only buckets without usage if the sample has at least this many. With fewer, the store would resample too often.
	worthASample := max(min(int(s.keys.Load()/sampleSize), poolShare), 1)
	if free >= worthASample {
		v.fill(v.sample, free, c.free)
		return
	}
	c.chooseUsed(req)
}

// takeSample replaces the sample with a new one, without the buckets that the request must not evict.
func (v *victimPool) takeSample(s *Store, r role, req evictionRequest) {
	v.sample = v.sample[:0]
	s.sample(r, sampleSize, req.byBytes, func(b sampled) {
		// A key whose checks evicted its own bucket would never be limited. Only a very large bucket may evict itself.
		isRequester := req.exceptHash != nil && b.hash == *req.exceptHash
		if !isRequester || b.weight > heavyBytes {
			v.sample = append(v.sample, b)
		}
	})
	billed := func(b sampled) bool { return !b.free() && b.rule.Value().KeepsUsage() }
	protectsBilled := r == roleOwner && !req.allowBilled
	if protectsBilled || slices.ContainsFunc(v.sample, func(b sampled) bool { return !billed(b) }) {
		v.sample = slices.DeleteFunc(v.sample, billed)
	}
}

func anyBucket(*sampled) bool { return true }

// free reports whether evicting the bucket loses no usage. Tombstones do not qualify while transfers from other nodes
// have taken the store above MaxKeys.
func (c chooser) free(b *sampled) bool { return b.rank == rankFull || (b.free() && !c.overloaded) }

// expendable reports whether the bucket may be evicted to make room for new keys of its own limit.
func (c chooser) expendable(b *sampled) bool {
	return b.onProbation() || (b.rank < rankExhausted && !c.overloaded)
}

// pick fills the pool of victims with eligible buckets and those without usage, and reports whether it found any.
func (c chooser) pick(eligible func(*sampled) bool) bool {
	return c.fill(c.sample, c.poolSize, func(b *sampled) bool { return b.free() || eligible(b) })
}

// chooseUsed picks buckets to evict if the sample has too few without usage. It tries the kinds of victims in the order
// that the package comment lists, and stops at the first kind that the sample has.
func (c chooser) chooseUsed(req evictionRequest) {
	g := c.arrivals.measureGrowth(c.sample, c.expendable)
	dominant := c.history.update(g)
	leadersAreLarge := g.leaderWeight*minimumShare >= g.totalWeight
	mayBorrow := req.mayBorrow(c.store)
	leadersStillBorrow := mayBorrow && c.history.borrowing && !c.overloaded

	if c.pickSurplus(g) || c.pickFromDominant(dominant) {
		return
	}
	if !leadersStillBorrow && c.pickFromPayers(g.leadingPayers()) {
		c.payersLead = true
		return
	}
	if c.pickFloodLeftovers(g) {
		return
	}
	if !leadersAreLarge && c.pickFromPayers(g.ablePayers(len(g.top))) {
		return
	}
	switch {
	case mayBorrow: // evict no usage, and let new keys exceed the bounds
		c.fill(c.sample, c.poolSize, c.free)
		c.loans = c.poolSize
	case leadersAreLarge:
		c.pick(g.leads)
	default:
		c.pickLastResort(g, req)
	}
}

// pickFromDominant picks barely used buckets of the limit that has filled the store, if there is one. Its buckets that
// were created in a nearly full store are evicted last: they are the evidence from which later samples tell that this
// limit has filled the store.
func (c chooser) pickFromDominant(dominant *classShare) bool {
	if dominant == nil {
		return false
	}
	barelyUsed := func(b *sampled) bool { return b.share == dominant && b.barelyUsed() }
	established := func(b *sampled) bool { return barelyUsed(b) && !b.onProbation() }
	return c.pickFromOthers(established) || c.pickFromOthers(barelyUsed)
}

// pickFloodLeftovers picks buckets left by an earlier flood of new keys, in a limit that no longer gets most new keys.
func (c chooser) pickFloodLeftovers(g *growth) bool {
	return c.pickFromOthers(func(b *sampled) bool { return !g.leads(b) && b.leftByFlood() })
}

// pickLastResort picks victims if the limits that get most new keys have too few buckets to evict their own, and the
// store may not exceed its bounds.
func (c chooser) pickLastResort(g *growth, req evictionRequest) {
	leasesNeedBytes := req.byBytes && req.class != nil && req.class.limit.HasLeases()
	if leasesNeedBytes && c.pickHeavy(req.class) {
		return
	}
	found := c.pick(func(b *sampled) bool { return !g.leads(b) })
	if !found {
		c.pick(anyBucket)
	}
}

// pickFromOthers is pick for buckets of limits that get few of the new keys. It picks nothing if transfers have taken
// the store above MaxKeys, or if no eligible bucket has usage.
func (c chooser) pickFromOthers(eligible func(*sampled) bool) bool {
	if c.overloaded {
		return false
	}
	used := countIf(c.sample, func(b *sampled) bool { return !b.free() && eligible(b) })
	return used > 0 && c.pick(eligible)
}

// pickFromPayers makes the limits in p, which get many new keys, evict their own buckets: it picks victims from the
// less used half of those buckets. It reports whether it found any.
func (c chooser) pickFromPayers(p payers) bool {
	if len(p.classes) == 0 {
		return false
	}
	eligible := func(b *sampled) bool { return c.free(b) || (p.has(b) && c.expendable(b)) }
	half := (countIf(c.sample, eligible) + 1) / 2
	found := c.fill(c.sample, min(c.poolSize, half), eligible)
	if !found {
		return false
	}
	c.payers = p.classes
	c.payersAreLarge = p.large
	c.loans = c.poolSize
	return true
}

// pickSurplus shrinks a store that is above its bounds and is being flooded with new keys. It picks buckets of the
// flooded limit, and each new key then evicts two of them. Otherwise the store would grow with each restart, since
// transferred buckets lose the flags that identify them as part of a flood.
//
// Buckets that are more than barely used are picked only if the store is at twice its bound. One failover can double a
// store, so locked-out keys are picked only at three times the bound.
func (c chooser) pickSurplus(g *growth) bool {
	s, all := c.store, c.sample
	if len(g.top) == 0 {
		return false
	}
	aboveBounds := c.overloaded || s.budget.reached(102)
	if !aboveBounds || g.top[0].class != c.floodClass {
		c.floodEvictions, c.floodClass = 0, g.top[0].class
	}
	tenth := min(s.maxKeys, s.keys.Load()) / 10
	if c.floodEvictions <= tenth {
		return false // a few new keys during a failover are not a flood
	}
	doubled := s.keys.Load() > 2*s.maxKeys || s.budget.reached(200)
	tripled := s.keys.Load() > 3*s.maxKeys || s.budget.reached(300)
	// Evict the flooded limit's newest buckets (those created in a nearly full store) if they exceed a tenth of the bound for
	// keys. Otherwise evict its older buckets. Without that cap the newest would pile up, since merges bring evicted buckets back.
	sampledNewest := countIf(all, func(b *sampled) bool { return g.leads(b) && b.onProbation() })
	newest := int64(sampledNewest) * s.keys.Load() / int64(max(len(all), 1))
	evictsNewest := newest > tenth
	surplus := func(b *sampled) bool {
		mayGo := tripled || (doubled && b.rank != rankLocked) || b.barelyUsed()
		return g.leads(b) && b.onProbation() == evictsNewest && mayGo
	}
	c.surplus = countIf(all, surplus) >= 2 && c.fill(all, max(c.poolSize/2, 2), surplus)
	return c.surplus
}

// pickHeavy picks the large buckets of one limit as victims, if they use at least a twentieth of the owned memory. It
// scans the whole store: a few buckets with thousands of leases can use that much, and still be missed by every sample.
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
