package bucket

import "unique"

// keepsTime reports whether a check that brings its own rate along is decided by time, see decideByTime. That is so
// if tokens come back one by one, in the bucket and by the check. Then a unit is a nanosecond.
func (b *entry) keepsTime(t *Take) bool {
	return t.Replace && t.Limit.n == 1 && b.rule.Value().n == 1
}

// decideByTime decides a check by its own rate and burst, which may differ from those of the check before. What a
// bucket lacks is the time until it is full, and that stays as it is. So the answers are those of the generic cell
// rate algorithm (GCRA), which keeps nothing but this time.
//
// Of the checks that took tokens since it was full, the bucket keeps the limit with the largest capacity. Otherwise it
// would forget what was used beyond a smaller one. decideByTime returns the level as the check's own limit sees it.
func (b *entry) decideByTime(t *Take, now moment) (own Limit, left level, allowed bool) {
	r, own := b.rule.Value(), t.Limit
	b.level.flow(r.Limit, now.mono)
	before := r.capacity() - b.level.units
	left = level{own.capacity() - before, b.level.at}
	if t.Charge {
		allowed = left.charge(own, t.Cost)
	} else {
		allowed = left.take(own, t.Cost)
	}
	lacks := own.capacity() - left.units
	if lacks > before && own != r.Limit && (before == 0 || own.capacity() > r.capacity()) {
		r.Limit, r.version = own, t.Version
		b.rule = unique.Make(r)
	}
	b.level.units = r.capacity() - lacks
	return own, left, allowed
}
