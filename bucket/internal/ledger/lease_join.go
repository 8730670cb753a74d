package ledger

import (
	"cmp"
	"maps"
	"slices"
)

// Leases merge as an observed-remove set. Each acquire or renewal stamps its lease with a time, and the ledger has the
// last stamp of each writer. A copy that has seen a stamp but does not have its lease knows that the lease has ended,
// so most releases need no record. That does not cover a lease that was acquired or renewed on the other side of a
// network partition, so a bucket also lists some released leases by id, as tombstones.

// Trim shortens a list of released leases in place, to the given length. It drops those with the newest stamps,
// which the other side of a network partition is least likely to hold. The entry that expires last stays, since it
// determines how long the bucket must be kept.
func (all Leases) Trim(most int) Leases {
	if last := len(all) - 1; last == most {
		all = all.Without(slices.MaxFunc(all[:last], Lease.compareStamps).ID)
	} else if last > most {
		slices.SortFunc(all[:last], Lease.compareStamps)
		all = append(all[:most-1], all[last])
		slices.SortFunc(all, Lease.compare)
	}
	return all
}

func (l Lease) compareStamps(other Lease) int {
	return cmp.Or(cmp.Compare(l.Stamp, other.Stamp), cmp.Compare(l.Writer, other.Writer), l.compare(other))
}

// compareReleases orders two tombstones of one lease by expiry. The stamps break a tie, so that the order of a merge does
// not decide which one is kept.
func (l Lease) compareReleases(other Lease) int {
	return cmp.Or(cmp.Compare(l.Until, other.Until), l.compareStamps(other))
}

// ByID indexes the leases.
func (all Leases) ByID() map[LeaseID]Lease {
	found := make(map[LeaseID]Lease, len(all))
	for _, l := range all {
		found[l.ID] = l
	}
	return found
}

// union merges two lists. Of two leases with the same id, it keeps the one that is greater by compare.
func (all Leases) union(others Leases, compare func(a, b Lease) int) Leases {
	found := all.ByID()
	for _, l := range others {
		if known, ok := found[l.ID]; !ok || compare(l, known) > 0 {
			found[l.ID] = l
		}
	}
	return slices.SortedFunc(maps.Values(found), Lease.compare)
}

// survivors returns those leases of another copy that have not ended according to g.
func (g *Ledger) survivors(others Leases) Leases {
	held, released := g.Held.ByID(), g.Released.IDs()
	return slices.DeleteFunc(slices.Clone(others), func(l Lease) bool {
		i, known := g.find(l.Writer)
		seen := known && l.Stamp <= g.shares[i].last
		wasReset := g.ResetAt != 0 && l.Stamp <= g.ResetAt
		removed := seen && held[l.ID].Stamp == 0
		return released[l.ID] || wasReset || removed
	})
}

// joinLeases merges the leases of another ledger into g. It must run before g.shares is merged: the timestamps there
// tell whether a side that lacks a lease has released it or has never seen it.
func (g *Ledger) joinLeases(other *Ledger) {
	if len(g.Held)+len(other.Held)+len(other.Released) == 0 {
		return
	}
	held := other.survivors(g.Held).union(g.survivors(other.Held), Lease.compareStamps)
	g.Held, g.Released = held[max(0, len(held)-MaxLeases):], g.Released.union(other.Released, Lease.compareReleases)
}
