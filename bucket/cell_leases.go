package bucket

import (
	"math"
	"time"
)

// This file has the leases of a cell, which concurrency limits and windows share.

// strayLife is how long the release of an unknown lease is remembered at most.
const strayLife = time.Hour

func (b *cell) held() leases {
	if lists := b.rare().lists; lists != nil {
		return lists.held
	}
	return nil
}

func (b *cell) released() leases {
	if lists := b.rare().lists; lists != nil {
		return lists.released
	}
	return nil
}

// setLists stores the leases, and leaves the level as it is. An empty list becomes nil, which frees its memory.
func (b *cell) setLists(held, released leases) {
	if len(held) == 0 {
		held = nil
	}
	if len(released) == 0 {
		released = nil
	}
	r := b.rare()
	switch {
	case held == nil && released == nil:
		r.lists = nil
	case r.lists == nil:
		r.lists = &leaseLists{held, released}
	default:
		*r.lists = leaseLists{held, released}
		return
	}
	b.setRare(r)
}

// hold gives the bucket these leases, and the level that follows from them.
func (b *cell) hold(held leases) {
	b.level = levelOf(b.rule.Value().Limit, held)
	b.setLists(held, b.released())
}

// levelOf returns the level of a bucket with these leases.
func levelOf(l Limit, held leases) level {
	v := level{units: max(l.burst-int64(len(held)), -l.burst), at: math.MinInt64}
	if len(held) > 0 {
		v.at = held[len(held)-1].until
	}
	return v
}

// setLease adds or renews a lease, or releases it if it has expired. The owner and its replica both do so.
func (b *cell) setLease(l lease, now moment) {
	held := b.held().after(now.mono)
	l.writer = b.rule.Value().writer
	if l.until > now.mono {
		if l.stamp != 0 {
			b.annex().written = l.stamp
		}
		b.hold(held.with(l))
		return
	}
	if l.writer != 0 {
		b.bury(l.id, held, now)
	}
	b.hold(held.without(l.id))
}

// bury lists a lease as released, for as long as another copy may have it. Held are the leases before the release.
func (b *cell) bury(id LeaseID, held leases, now moment) {
	hold := b.rule.Value().hold()
	l, left := lease{id: id}, int64(min(hold, strayLife))
	if at := held.find(id); at >= 0 {
		l, left = held[at], max(int64(hold), held[at].until-now.mono)
	}
	l.until = now.clock.now() + left
	b.setReleased(b.released().with(l), now)
}

// setReleased stores those tombstones that have not expired, up to about two for each slot.
func (b *cell) setReleased(all leases, now moment) {
	most := int(min(2*b.rule.Value().burst+8, MaxPlaces))
	b.setLists(b.held(), all.after(now.clock.steady()).Trim(most))
}

// stamp returns the next stamp of the bucket's writer, which is later than after.
func (b *cell) stamp(after int64, now moment) int64 {
	_, reset, _ := b.head()
	b.annex().written = max(now.clock.now(), max(after, reset, b.written())+1)
	return b.more.written
}
