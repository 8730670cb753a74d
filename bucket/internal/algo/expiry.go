package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// This file says what would be lost if a bucket were dropped. The store decides whether to drop it.

// Full reports whether the bucket has no usage now. If a period with usage has ended, Full records that in the clock,
// so that the period cannot begin again after the bucket is dropped.
func (b *Cell) Full(now calendar.Moment) bool {
	l := b.Rule.Value().Limit
	if l.kind().fullAt(l, b.Level, now) > now.Mono {
		return false
	}
	if end := b.periodEnd(); end != 0 && b.Deficit() > 0 {
		now.Clock.Observe(end)
	}
	return true
}

// Idle returns how long a bucket that never refills has had no request, or 0 for any other.
func (b *Cell) Idle(now calendar.Moment) time.Duration {
	if b.Rule.Value().Refills() {
		return 0
	}
	return time.Duration(now.Mono - b.Level.at)
}

// ExpiresBy reports whether the bucket has usage that may expire by the monotonic time mono, and that an edit of its
// limit could make last longer.
func (b *Cell) ExpiresBy(mono int64, now calendar.Moment) bool {
	return b.kind().expiresBy(b.Rule.Value().Limit, b.Level, mono, now)
}

// Needed reports whether the bucket must be kept even if it is full: it has earlier usage (History), a lockout or a
// pause, or a refund, reset or release that a merge must not undo.
func (b *Cell) Needed(now calendar.Moment) bool {
	needed, _ := b.retains(now)
	return needed || b.HasTombstone(now) || b.currentLock(now) != Lock{}
}

// DropExpired removes the expired usage from a full bucket, unless its history is needed. A later edit of the limit
// then cannot bring that usage back, just as if the bucket had been dropped.
func (b *Cell) DropExpired(now calendar.Moment) Change {
	needed, _ := b.retains(now)
	return changedIf(!needed && b.Deficit() != 0 && b.kind().refresh(b, now))
}

// A Gauge measures the usage of many buckets of one limit, without an interface call or a reading of the wall clock for
// each.
type Gauge struct {
	limit          Limit
	expired        int64 // a bucket is full if its Level.at is at or before this time
	exhaustedBelow int64 // a bucket with fewer units is exhausted
	reports        bool  // set if the previous period counts as usage too, while reports can read it
}

// Gauge returns a gauge for this moment.
func (l Limit) Gauge(now calendar.Moment) Gauge { return l.kind().gauge(l, now) }

// Read returns the used fraction of a bucket, which is above 1 in debt.
func (g *Gauge) Read(b *Cell, now calendar.Moment) (fraction float32, exhausted bool) {
	v, capacity := b.Level, g.limit.capacity()
	if v.at <= g.expired {
		v.units = capacity
	} else {
		v.accrue(g.limit, now.Mono) // changes nothing unless the limit refills continuously
	}
	used := capacity - v.units
	if g.reports {
		used = max(used, b.Reported(now))
	}
	return float32(used) / float32(max(capacity, 1)), v.units < g.exhaustedBelow
}
