package bucket

import "time"

// The plans of a limit share one bucket, which adopts the limit of each Planned take as it adopts an edit. Quotas and
// concurrency limits keep all usage that way. A rate cannot: after a downgrade its bucket is merely empty, since a debt of the
// larger burst could take days to refill at the smaller rate. Alternating between two plans would then refill the larger one
// each time. So the bucket keeps the level of the larger plan as its History, until that would be full again.

// An excess is the level of a plan whose usage did not fit into the burst of the bucket's present plan.
type excess struct {
	limit   Limit
	deficit int64 // units of limit; 0 if there is no excess
}

func readExcess(h History) (x excess, at int64, ok bool) {
	r := ledgerReader{rest: Ledger(h)}
	n, d, burst := r.within(0, maxDeficit), r.within(1, maxCapacity), r.within(0, maxCapacity)
	x.deficit, at = r.within(1, maxDeficit), r.time()
	var err error
	if x.limit, err = NewLimit(n, time.Duration(d), burst); r.bad || err != nil {
		return excess{}, 0, false
	}
	return x, at, true
}

// excessAt returns what is left of an excess by now.
func excessAt(h History, now moment) excess {
	x, at, ok := readExcess(h)
	elapsed := time.Duration(now.clock.now() - at)
	if !ok || !x.limit.Refills() && elapsed > longestMemory {
		return excess{}
	}
	x.deficit = x.limit.deficitAfter(x.deficit, elapsed)
	return x
}

func (x excess) history(now moment) History {
	if x.deficit <= 0 {
		return ""
	}
	return History(appendNumbers(nil, x.limit.n, x.limit.d, x.limit.burst, x.deficit, now.clock.now()))
}

// in returns the deficit in units of another limit.
func (x excess) in(l Limit) int64 { return l.scale(x.deficit, x.limit) }

// within returns a level of another limit that lacks at least the excess, up to an empty bucket.
func (x excess) within(l Limit, v level) level {
	v.units = min(v.units, max(l.capacity()-x.in(l), 0))
	return v
}

func (*rateKind) absorb(b cell, other Limit, now moment) level {
	if l := b.rule.Value().Limit; b.hasHistory() && l.burst > other.burst {
		return excessAt(b.history(), now).within(l, b.level)
	}
	return b.level
}

func (*rateKind) inherit(b cell, c conversion, req request, now moment) conversion {
	from := b.rule.Value().Limit
	c.keepReservations(from)
	l := c.limit
	if c.history = b.history(); !req.Planned || l == from {
		return c
	}
	x := excessAt(c.history, now)
	if c.after.flow(l, now.mono); l.burst > from.burst {
		c.after = x.within(l, c.after)
	}
	clipped := l.scale(from.capacity()-c.before.units, from) > l.capacity()
	if own := (excess{from, b.level.lacks(from, now)}); clipped && own.in(l) > x.in(l) {
		x = own
	}
	if x.in(l) <= l.capacity()-max(c.after.units, 0) {
		x = excess{}
	}
	c.history = x.history(now)
	return c
}

// outranks prefers the larger burst, which can hold the usage of both plans.
func (*rateKind) outranks(l, other Limit) bool { return l.burst > other.burst }

// followExcess applies to the excess an operation that has changed the bucket's deficit by so many units.
func (b *cell) followExcess(req *request, units int64, now moment) {
	l, x := b.rule.Value().Limit, excessAt(b.history(), now)
	v := level{units: x.limit.capacity() - x.deficit}
	switch {
	case x.deficit == 0:
	case req.Op.Restores():
		v.give(x.limit, -req.Cost)
	default:
		v.units = min(v.units, max(v.units-x.limit.scale(units, l), 0))
	}
	x.deficit = x.limit.capacity() - v.units
	b.setHistory(x.history(now))
}

func (*rateKind) validHistory(h History) bool {
	_, _, ok := readExcess(h)
	return ok
}

func (*rateKind) joinHistory(a, b History, now moment) History {
	x, y := excessAt(a, now), excessAt(b, now)
	if y.deficit > 0 && (x.deficit == 0 || y.in(x.limit) > x.deficit) {
		return b
	}
	return a
}

func (*rateKind) retains(b cell, now moment) (needed bool, reported int64) {
	return excessAt(b.history(), now).deficit > 0, 0
}

// postponesEdit is true for a dry run, since an edit applies from the last refill.
func (*rateKind) postponesEdit(b *cell, dryRun bool, _ moment) bool {
	return dryRun && b.rule.Value().n > 0
}
