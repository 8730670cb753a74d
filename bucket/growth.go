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

// diffuse is how many limits of a family, with one new key each, count as one limit whose parameters vary.
const diffuse = 8

// top returns the limits with the most new keys first.
func (a *arrivals) top() []grower {
	counts, singles := map[class]grower{}, map[class][]class{}
	for _, c := range a.ring[:min(a.count, len(a.ring))] {
		counts[c] = grower{class: c, arrivals: counts[c].arrivals + 1}
	}
	for c, g := range counts {
		if g.arrivals == 1 {
			singles[c.family()] = append(singles[c.family()], c)
		}
	}
	for family, members := range singles {
		if len(members) >= diffuse {
			maps.DeleteFunc(counts, func(c class, _ grower) bool { return slices.Contains(members, c) })
			counts[family] = grower{class: family, arrivals: len(members)}
		}
	}
	growers := slices.Collect(maps.Values(counts))
	sort.Slice(growers, func(i, j int) bool { return growers[i].arrivals > growers[j].arrivals })
	return growers
}

type grower struct {
	class
	arrivals   int
	expendable int64 // weight in the sample
}

// A stake is what one limit has in a sample, by weight.
type stake struct {
	class
	all, late int64
	// Positions in growth.top, or its length. A family has only the late buckets of its members.
	grower, lateGrower uint8
}

// growth compares the latest new keys with a sample.
type growth struct {
	top     []grower
	leaders int   // so many of them got more than half of the new keys
	whole   int64 // weight of the sample
	led     int64 // that of the leaders
	stakes  map[class]*stake
}

// weigh returns the growth, and sets the fields stake and grower of the sample.
func (a *arrivals) weigh(all []sampled, expendable func(*sampled) bool) *growth {
	g := &growth{top: a.top(), stakes: map[class]*stake{}}
	for covered := 0; g.leaders < len(g.top) && 2*covered <= min(a.count, len(a.ring)); g.leaders++ {
		covered += g.top[g.leaders].arrivals
	}
	type id struct {
		rule unique.Handle[algo.Rule]
		part uint8
	}
	var last id
	var h *stake
	known := map[id]*stake{}
	for i := range all {
		b, weight := &all[i], int64(all[i].weight)
		if of := (id{b.rule, partOf(b.marks)}); of != last {
			last, h = of, known[of]
			if h == nil {
				h = g.stakeOf(classOf(b.rule, b.marks))
				known[of] = h
			}
		}
		b.stake, b.grower = h, h.grower
		h.all, g.whole = h.all+weight, g.whole+weight
		if b.marks&late != 0 {
			b.grower, h.late = h.lateGrower, h.late+weight
		}
		if g.leads(b) {
			g.led += weight
		}
		if int(b.grower) < len(g.top) && expendable(b) {
			g.top[b.grower].expendable += weight
		}
	}
	return g
}

func (g *growth) stakeOf(c class) *stake {
	if g.stakes[c] == nil {
		position := func(c class) uint8 {
			if at := slices.IndexFunc(g.top, func(g grower) bool { return g.class == c }); at >= 0 {
				return uint8(at)
			}
			return uint8(len(g.top))
		}
		own := position(c)
		g.stakes[c] = &stake{class: c, grower: own, lateGrower: min(own, position(c.family()))}
	}
	return g.stakes[c]
}

func (g *growth) leads(b *sampled) bool { return int(b.grower) < g.leaders }

// A crowding is what earlier samples have shown. Its thresholds are far from the four fifths of the store that other
// limits are promised, since the share in a sample is off by some percent.
type crowding struct {
	hog       class // has filled the store; its late buckets have shown that, or after a restart its size
	borrowing bool  // the leaders have had less than a tenth of the store, and have not reached 15 % yet
}

// update returns the hog's stake if that is clearly larger than the leaders', or else nil.
func (c *crowding) update(g *growth) (hog *stake) {
	c.borrowing = 10*g.led < g.whole || c.borrowing && 100*g.led < 15*g.whole
	for _, h := range g.stakes {
		filled := h.class == c.hog || h.late*minimumShare >= g.whole || 10*h.all > 9*g.whole
		if filled && int(h.lateGrower) >= g.leaders && h.all > g.led+g.whole/10 && (hog == nil || h.all > hog.all) {
			hog = h
		}
	}
	c.hog = (class{})
	if hog != nil {
		c.hog = hog.class
	}
	return hog
}

// payers are growing limits that have enough expendable buckets to pay for new keys.
type payers struct {
	classes []class
	places  uint64 // a bit for each position in growth.top
	plenty  bool
}

func (p *payers) has(b *sampled) bool { return p.places>>b.grower&1 != 0 }

// payers returns those of the first n limits that have at least a weight each, if they have the minimum share together.
func (g *growth) payers(n int, least int64) (p payers) {
	sum := int64(0)
	for i, c := range g.top[:n] {
		if c.expendable >= least {
			p.classes = append(p.classes, c.class)
			p.places = p.places | 1<<i
			sum = sum + c.expendable
		}
	}
	if sum == 0 || sum*minimumShare < g.whole {
		return payers{}
	}
	p.plenty = 2*sum*minimumShare >= 3*g.whole && 100*g.led > 18*g.whole
	return p
}

// ablePayers returns those of the first n limits that have the minimum share each.
func (g *growth) ablePayers(n int) payers { return g.payers(n, (g.whole+minimumShare-1)/minimumShare) }

// leadingPayers returns the leaders that are able to pay. If there are none, many small limits may be so together.
func (g *growth) leadingPayers() payers {
	if p := g.ablePayers(g.leaders); len(p.classes) > 0 {
		return p
	}
	return g.payers(g.leaders, 0)
}
