package algo

import (
	"math"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file has the leases of a cell, which concurrency limits and windows share.

// StrayLife is the longest time for which a bucket remembers the release of a lease that it never had.
const StrayLife = time.Hour

func (b *Cell) held() ledger.Leases {
	if lists := b.rare().lists; lists != nil {
		return lists.held
	}
	return nil
}

func (b *Cell) released() ledger.Leases {
	if lists := b.rare().lists; lists != nil {
		return lists.released
	}
	return nil
}

// setLists stores the leases, and leaves the level as it is. An empty list becomes nil, which frees its memory.
func (b *Cell) setLists(held, released ledger.Leases) {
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

// setHeld replaces the bucket's active leases, and recomputes its number of free slots.
func (b *Cell) setHeld(held ledger.Leases) {
	b.Level = levelOf(b.Rule.Value().Limit, held)
	b.setLists(held, b.released())
}

// levelOf returns the number of free slots and the last expiry time of a bucket with these leases.
func levelOf(l Limit, held ledger.Leases) Level {
	v := Level{units: max(l.burst-int64(len(held)), -l.burst), at: math.MinInt64}
	if len(held) > 0 {
		v.at = held[len(held)-1].Until
	}
	return v
}

// setLease adds or renews a lease, or releases it if l has expired. It runs on both the owner and the replica.
func (b *Cell) setLease(l ledger.Lease, now calendar.Moment) {
	held := b.held().Unexpired(now.Mono)
	l.Writer = b.Rule.Value().Writer
	if l.Until > now.Mono {
		if l.Stamp != 0 {
			b.ensureExt().written = l.Stamp
		}
		b.setHeld(held.With(l))
		return
	}
	if l.Writer != 0 {
		b.addTombstone(l.ID, held, now)
	}
	b.setHeld(held.Without(l.ID))
}

// addTombstone records a lease as released, for as long as another version of the bucket may still have it. Held are
// the leases before the release.
func (b *Cell) addTombstone(id ledger.LeaseID, held ledger.Leases, now calendar.Moment) {
	hold := b.Rule.Value().hold()
	l, left := ledger.Lease{ID: id}, int64(min(hold, StrayLife))
	if at := held.Find(id); at >= 0 {
		l, left = held[at], max(int64(hold), held[at].Until-now.Mono)
	}
	l.Until = now.Clock.UnixNano() + left
	b.setReleased(b.released().With(l), now)
}

// setReleased stores the unexpired records (tombstones) of released leases, up to about two for each slot of the limit.
func (b *Cell) setReleased(all ledger.Leases, now calendar.Moment) {
	most := int(min(2*b.Rule.Value().burst+8, ledger.MaxLeases))
	b.setLists(b.held(), all.Unexpired(now.Clock.Steady()).Trim(most))
}

// stamp returns a new timestamp for a lease, by which merges order its versions. It is later than the argument after,
// the bucket's last reset, and this owner's earlier timestamps.
func (b *Cell) stamp(after int64, now calendar.Moment) int64 {
	_, reset, _ := b.ledgerHead()
	b.ensureExt().written = max(now.Clock.UnixNano(), max(after, reset, b.written())+1)
	return b.ext.written
}
