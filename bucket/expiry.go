package bucket

import "time"

// This file says what would be lost if a bucket were dropped. The store decides whether to drop it.

// Full reports whether the bucket has no usage by now. The clock records a period that has ended, so that it does not begin
// again once its bucket is dropped.
func (b *cell) Full(now moment) bool {
	l := b.rule.Value().Limit
	if l.kind().fullAt(l, b.level, now) > now.mono {
		return false
	}
	if end := b.periodEnd(); end != 0 && b.deficit() > 0 {
		now.clock.Heard(end)
	}
	return true
}

// Idle returns how long a bucket that never refills has had no request, or 0 for any other.
func (b *cell) Idle(now moment) time.Duration {
	if b.rule.Value().Refills() {
		return 0
	}
	return time.Duration(now.mono - b.level.at)
}

// ExpiresBy reports whether the bucket has usage that an edit could prolong, and that may be gone by a monotonic time.
func (b *cell) ExpiresBy(mono int64, now moment) bool {
	return b.kind().expiresBy(b.rule.Value().Limit, b.level, mono, now)
}

// remembers reports whether the bucket is needed even if it is full: for its History or its Lock, or as a tombstone.
func (b *cell) remembers(now moment) bool {
	needed, _ := b.retains(now)
	return needed || b.guards(now) || b.lock().current(now) != Lock{}
}

// DropExpired refreshes a full bucket, unless its history is needed. Like a dropped bucket, a tombstone then has no expired
// usage that an edit could bring back.
func (b *cell) DropExpired(now moment) change {
	needed, _ := b.retains(now)
	return changedIf(!needed && b.deficit() != 0 && b.kind().refresh(b, now))
}

// A gauge measures the usage of many buckets of one limit, without a call of the kind or a reading of the wall clock for each.
type gauge struct {
	limit      Limit
	expired    int64 // a bucket is full if level.at is no later
	spentBelow int64 // a bucket with fewer units is exhausted
	reports    bool  // the usage of the previous period counts too
}

// gauge returns a gauge for this moment.
func (l Limit) gauge(now moment) gauge { return l.kind().gauge(l, now) }

// Read returns the used fraction of a bucket, which is above 1 in debt.
func (g *gauge) Read(b *cell, now moment) (fraction float32, exhausted bool) {
	v, capacity := b.level, g.limit.capacity()
	if v.at <= g.expired {
		v.units = capacity
	} else {
		v.flow(g.limit, now.mono) // adds nothing without a rate
	}
	used := capacity - v.units
	if g.reports {
		used = max(used, b.reported(now))
	}
	return float32(used) / float32(max(capacity, 1)), v.units < g.spentBelow
}
