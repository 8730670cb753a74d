package bucket

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Leases merge as an observed-remove set. Each acquire or renewal stamps its lease, and the ledger has the last stamp
// of each writer. A copy that has seen a stamp and lacks its lease knows that the lease has ended, at no cost for each
// release. That does not cover a lease that was acquired or renewed on the other side of a network partition, so a
// bucket also lists some released leases by id.

// mostReleased returns how many released leases a bucket lists at most.
func (l Limit) mostReleased() int { return int(min(2*l.burst+8, MaxPlaces)) }

func (b *entry) released() leases { return b.rare().released }

// setReleased stores the list. If it is too long, the newest leases go, which another side is least likely to have.
// The last entry stays, since it says how long the bucket is needed.
func (b *entry) setReleased(all leases, now moment) {
	all = all.after(now.clock.steady())
	if most, last := b.rule.Value().mostReleased(), len(all)-1; last == most {
		all = all.without(slices.MaxFunc(all[:last], lease.compareStamps).id)
	} else if last > most {
		slices.SortFunc(all[:last], lease.compareStamps)
		all = append(all[:most-1], all[last])
		slices.SortFunc(all, lease.compare)
	}
	r := b.rare()
	if r.released = nil; len(all) > 0 {
		r.released = all
	}
	b.setRare(r)
}

// stamp returns the next stamp of the bucket's writer, which is later than after.
func (b *entry) stamp(after int64, now moment) int64 {
	_, reset, _ := b.head()
	b.annex().written = max(now.clock.now(), max(after, reset, b.written())+1)
	return b.more.written
}

func (l lease) compareStamps(other lease) int {
	return cmp.Or(cmp.Compare(l.stamp, other.stamp), cmp.Compare(l.writer, other.writer), l.compare(other))
}

func (all leases) byID() map[LeaseID]lease {
	found := make(map[LeaseID]lease, len(all))
	for _, l := range all {
		found[l.id] = l
	}
	return found
}

// union returns each lease of both once, in the version that is greater by compare.
func (all leases) union(others leases, compare func(a, b lease) int) leases {
	found := all.byID()
	for _, l := range others {
		if known, ok := found[l.id]; !ok || compare(l, known) > 0 {
			found[l.id] = l
		}
	}
	return slices.SortedFunc(maps.Values(found), lease.compare)
}

// survivors returns those leases of another copy that have not ended according to g.
func (g *ledger) survivors(others leases) leases {
	held, released := g.held.byID(), g.released.ids()
	return slices.DeleteFunc(slices.Clone(others), func(l lease) bool {
		i, known := g.find(l.writer)
		seen := known && l.stamp <= g.shares[i].last
		return released[l.id] || g.reset != 0 && l.stamp <= g.reset || seen && held[l.id].stamp == 0
	})
}

// joinLeases merges the leases of another ledger into g, before their shares are merged.
func (g *ledger) joinLeases(other *ledger) {
	if len(g.held)+len(other.held)+len(other.released) == 0 {
		return
	}
	held := other.survivors(g.held).union(g.survivors(other.held), lease.compareStamps)
	g.held, g.released = held[max(0, len(held)-MaxPlaces):], g.released.union(other.released, lease.compare)
}

// strayLife is how long the release of an unknown lease is remembered at most.
const strayLife = time.Hour

// strays limits how many releases of unknown leases a store remembers, since any client can make them up.
type strays struct {
	limit   Limit
	refused atomic.Uint64 // releases that found no room

	mu    sync.Mutex // guards level; it may be taken while a shard is locked
	level level
}

func newStrays(maxKeys int) *strays {
	most := int64(min(maxKeys/64, 1<<16))
	l, _ := NewLimit(most, strayLife, most) // within the bounds
	return &strays{limit: l, level: level{units: l.capacity()}}
}

// admit reports whether there is room for one more, and takes it if the cost is 1.
func (s *strays) admit(cost int64, now moment) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.level.flow(s.limit, now.mono)
	if s.level.units < s.limit.d {
		s.refused.Add(1)
		return false
	}
	return s.level.take(s.limit, cost)
}
