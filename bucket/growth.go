package bucket

import (
	"maps"
	"slices"
	"sort"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
)

// This file compares the latest new keys with a sample of the store. That shows eviction which limits are growing, and
// whether another limit has filled the store earlier.

// arrivals is a ring buffer with the limits (eviction classes) of the latest new keys.
type arrivals struct {
	ring  [64]class
	count int
}

func (a *arrivals) add(c *class) {
	a.ring[a.count%len(a.ring)] = *c
	a.count++
}

// If at least minFamilySize similarly named limits have one recent new key each, eviction treats them as a single limit.
// That catches a flood of new keys in which each key comes with different parameters.
const minFamilySize = 8

// top returns the limits of the latest new keys, sorted by their number of new keys, the highest first.
func (a *arrivals) top() []growingClass {
	counts, singles := map[class]growingClass{}, map[class][]class{}
	for _, c := range a.ring[:min(a.count, len(a.ring))] {
		counts[c] = growingClass{class: c, arrivals: counts[c].arrivals + 1}
	}
	for c, g := range counts {
		if g.arrivals == 1 {
			singles[c.family()] = append(singles[c.family()], c)
		}
	}
	for family, members := range singles {
		if len(members) >= minFamilySize {
			maps.DeleteFunc(counts, func(c class, _ growingClass) bool { return slices.Contains(members, c) })
			counts[family] = growingClass{class: family, arrivals: len(members)}
		}
	}
	growers := slices.Collect(maps.Values(counts))
	sort.Slice(growers, func(i, j int) bool { return growers[i].arrivals > growers[j].arrivals })
	return growers
}

// A growingClass is a limit with its number of recent new keys.
type growingClass struct {
	class
	arrivals   int
	expendable int64 // bytes or number of its sampled buckets that its own new keys may evict
}

// A classShare is the total weight (bytes or number) of one limit's buckets in a sample. Probation is the weight of
// those that were created while the store was nearly full.
type classShare struct {
	class
	weight, probation int64
	// position is the limit's index in growth.top, the ranking by recent new keys, or len(top) if it has none.
	// probationPosition replaces it for buckets created in a nearly full store. It is the lower of position and the
	// index of the group of similarly named limits (see class.family).
	position, probationPosition uint8
}

// growth is the result of comparing the latest new keys with a sample of the store.
type growth struct {
	top          []growingClass
	leaders      int   // the limits in top[:leaders] together got more than half of the new keys
	totalWeight  int64 // weight of all sampled buckets: their bytes, or their number
	leaderWeight int64 // weight of the sampled buckets of the limits in top[:leaders]
	shares       map[class]*classShare
}

// measureGrowth compares the latest new keys with a sample. It also sets the fields share and position of each sampled
// bucket.
func (a *arrivals) measureGrowth(all []sampled, expendable func(*sampled) bool) *growth {
	g := &growth{top: a.top(), shares: map[class]*classShare{}}
	for covered := 0; g.leaders < len(g.top) && 2*covered <= min(a.count, len(a.ring)); g.leaders++ {
		covered += g.top[g.leaders].arrivals
	}
	type id struct {
		rule unique.Handle[algo.Rule]
		part uint8
	}
	var last id
	var share *classShare
	known := map[id]*classShare{}
	for i := range all {
		b, weight := &all[i], int64(all[i].weight)
		if of := (id{b.rule, partOf(b.flags)}); of != last {
			last, share = of, known[of]
			if share == nil {
				share = g.shareOf(classOf(b.rule, b.flags))
				known[of] = share
			}
		}
		b.share, b.position = share, share.position
		share.weight += weight
		g.totalWeight += weight
		if b.onProbation() {
			b.position = share.probationPosition
			share.probation += weight
		}
		if g.leads(b) {
			g.leaderWeight += weight
		}
		if int(b.position) < len(g.top) && expendable(b) {
			g.top[b.position].expendable += weight
		}
	}
	return g
}

func (g *growth) shareOf(c class) *classShare {
	if g.shares[c] == nil {
		position := func(c class) uint8 {
			if at := slices.IndexFunc(g.top, func(g growingClass) bool { return g.class == c }); at >= 0 {
				return uint8(at)
			}
			return uint8(len(g.top))
		}
		own := position(c)
		g.shares[c] = &classShare{class: c, position: own, probationPosition: min(own, position(c.family()))}
	}
	return g.shares[c]
}

// leads reports whether the bucket belongs to one of the limits that get most of the new keys.
func (g *growth) leads(b *sampled) bool { return int(b.position) < g.leaders }

// A sampleHistory carries conclusions from one eviction sample to the next. A flood of new keys may take at most a fifth
// of the store from other limits. The thresholds here are well below a fifth, since a sample is off by some percent.
type sampleHistory struct {
	// dominant is the limit that has filled the store. It is recognized by its many buckets that were created while the
	// store was nearly full or, after a restart has lost that information, by its size.
	dominant class
	// borrowing says that the limits that get most new keys fell below a tenth of the store, and have not reached 15 %
	// since. Until they do, their new keys may exceed the store's bounds.
	borrowing bool
}

// update records a new sample. It returns the share of the limit that has filled the store, if that is clearly larger
// than the share of the limits that get most new keys, and otherwise nil.
func (c *sampleHistory) update(g *growth) (dominant *classShare) {
	belowTenth := 10*g.leaderWeight < g.totalWeight
	belowTarget := 100*g.leaderWeight < 15*g.totalWeight
	c.borrowing = belowTenth || (c.borrowing && belowTarget)
	for _, share := range g.shares {
		hasFlooded := share.probation*minimumShare >= g.totalWeight
		hasNearlyAll := 10*share.weight > 9*g.totalWeight
		filledStore := share.class == c.dominant || hasFlooded || hasNearlyAll
		leads := int(share.probationPosition) < g.leaders
		outweighsLeaders := share.weight > g.leaderWeight+g.totalWeight/10
		if !filledStore || leads || !outweighsLeaders {
			continue
		}
		if dominant == nil || share.weight > dominant.weight {
			dominant = share
		}
	}
	c.dominant = class{}
	if dominant != nil {
		c.dominant = dominant.class
	}
	return dominant
}

// payers are limits that get many new keys, and are large enough to make room for them by evicting their own buckets.
type payers struct {
	classes   []class
	positions uint64 // bit i is set if growth.top[i] is one of these limits
	large     bool
}

func (p *payers) has(b *sampled) bool { return p.positions>>b.position&1 != 0 }

// payers returns the limits from which the store evicts to make room. Of the n limits with the most new keys, it takes
// each whose evictable buckets in the eviction sample weigh at least minWeight (in bytes or buckets). It returns none if
// together they weigh less than a twentieth of that sample.
func (g *growth) payers(n int, minWeight int64) (p payers) {
	sum := int64(0)
	for i, c := range g.top[:n] {
		if c.expendable >= minWeight {
			p.classes = append(p.classes, c.class)
			p.positions |= 1 << i
			sum += c.expendable
		}
	}
	if sum == 0 || sum*minimumShare < g.totalWeight {
		return payers{}
	}
	p.large = 2*sum*minimumShare >= 3*g.totalWeight && 100*g.leaderWeight > 18*g.totalWeight
	return p
}

// ablePayers returns those of the n limits with the most new keys whose evictable buckets make up a twentieth of the
// sample each.
func (g *growth) ablePayers(n int) payers {
	return g.payers(n, (g.totalWeight+minimumShare-1)/minimumShare)
}

// leadingPayers returns the limits that get most of the new keys and are large enough to evict their own buckets. If
// none is large enough by itself, several small ones may qualify together.
func (g *growth) leadingPayers() payers {
	if p := g.ablePayers(g.leaders); len(p.classes) > 0 {
		return p
	}
	return g.payers(g.leaders, 0)
}
