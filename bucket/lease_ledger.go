package bucket

import (
	"cmp"
	"maps"
	"slices"
)

// Leases merge as an observed-remove set. Each acquire or renewal stamps its lease, and the ledger has the last stamp
// of each writer. A copy that has seen a stamp and lacks its lease knows that the lease has ended, at no cost for each
// release. That does not cover a lease that was acquired or renewed on the other side of a network partition, so a
// bucket also lists some released leases by id.

// Trim shortens a list of released leases in place. The newest go, which another side of a network partition is least likely
// to have. The last entry stays, since it says how long the bucket is needed.
func (all leases) Trim(most int) leases {
	if last := len(all) - 1; last == most {
		all = all.without(slices.MaxFunc(all[:last], lease.compareStamps).id)
	} else if last > most {
		slices.SortFunc(all[:last], lease.compareStamps)
		all = append(all[:most-1], all[last])
		slices.SortFunc(all, lease.compare)
	}
	return all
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
