package bucket

import (
	"maps"
	"slices"
	"sort"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
)

// This file finds the limits that are growing, and one that has filled the store before.

// arrivals has the limits of the latest new keys.
type arrivals struct {
	ring  [64]class
	count int
}

func (a *arrivals) add(c *class) {
	a.ring[a.count%len(a.ring)] = *c
	a.count++
}

// minFamilySize is how many limits of a family, with one new key each, count as one limit whose parameters vary.
const minFamilySize = 8

// top returns the limits with the most new keys first.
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

type growingClass struct {
	class
	arrivals   int
	expendable int64 // weight in the sample
}

// A classShare is what one limit has in a sample, by weight.
type classShare struct {
	class
	weight, probation int64
	// Positions in growth.top, or its length. A family has only the late buckets of its members.
	position, probationPosition uint8
}

// growth compares the latest new keys with a sample.
type growth struct {
	top          []growingClass
	leaders      int   // so many of them got more than half of the new keys
	totalWeight  int64 // weight of the sample
	leaderWeight int64 // that of the leaders
	shares       map[class]*classShare
}

// measureGrowth returns the growth, and sets the fields stake and grower of the sample.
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

func (g *growth) leads(b *sampled) bool { return int(b.position) < g.leaders }

// A sampleHistory is what earlier samples have shown. Its thresholds are far from the four fifths of the store that other
// limits are promised, since the share in a sample is off by some percent.
type sampleHistory struct {
	dominant  class // has filled the store; its late buckets have shown that, or after a restart its size
	borrowing bool  // the leaders have had less than a tenth of the store, and have not reached 15 % yet
}

// update returns the hog's stake if that is clearly larger than the leaders', or else nil.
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

// payers are growing limits that have enough expendable buckets to pay for new keys.
type payers struct {
	classes   []class
	positions uint64 // a bit for each position in growth.top
	large     bool
}

func (p *payers) has(b *sampled) bool { return p.positions>>b.position&1 != 0 }

// payers returns those of the first n limits that have at least a weight each, if they have the minimum share together.
func (g *growth) payers(n int, least int64) (p payers) {
	sum := int64(0)
	for i, c := range g.top[:n] {
		if c.expendable >= least {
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

// ablePayers returns those of the first n limits that have the minimum share each.
func (g *growth) ablePayers(n int) payers {
	return g.payers(n, (g.totalWeight+minimumShare-1)/minimumShare)
}

// leadingPayers returns the leaders that are able to pay. If there are none, many small limits may be so together.
func (g *growth) leadingPayers() payers {
	if p := g.ablePayers(g.leaders); len(p.classes) > 0 {
		return p
	}
	return g.payers(g.leaders, 0)
}
