package bucket

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"
)

// A LeaseID names the places that one check has taken. The node that is asked draws it at random: so a check that
// is sent twice takes one place, and nobody else can guess it.
type LeaseID [16]byte

// A lease is one taken place.
type lease struct {
	id    LeaseID
	until int64 // when it runs out, on the store's clock
	// Who acquired or renewed it last, and when: see lease_ledger.go. Both are 0 from older releases.
	writer Writer
	stamp  int64
}

// compare orders leases by the time when they run out.
func (l lease) compare(other lease) int {
	return cmp.Or(cmp.Compare(l.until, other.until), slices.Compare(l.id[:], other.id[:]))
}

// leases are those of one bucket, in their order.
type leases []lease

func (all leases) find(id LeaseID) int {
	return slices.IndexFunc(all, func(l lease) bool { return l.id == id })
}

// with returns the leases with one more, or with a later end of one that is there. They may share memory.
func (all leases) with(l lease) leases { return all.without(l.id).insert(l) }

// insert adds a lease whose id is not in the list yet.
func (all leases) insert(l lease) leases {
	at := len(all)
	for at > 0 && all[at-1].compare(l) > 0 { // nearly always the new one runs out last
		at--
	}
	return slices.Insert(all, at, l)
}

func (all leases) without(id LeaseID) leases {
	if at := all.find(id); at >= 0 {
		return slices.Delete(all, at, at+1)
	}
	return all
}

// after returns the leases that have not run out yet.
func (all leases) after(now int64) leases {
	over := 0
	for over < len(all) && all[over].until <= now {
		over++
	}
	return slices.Delete(all, 0, over)
}

// Leases are those of a bucket on their way to another store: of each its ID, and the time in nanoseconds
// until it runs out. They are a string so that a State can be compared with ==.
type Leases string

const leaseBytes = len(LeaseID{}) + 8

// Valid reports whether the text can have come from a store.
func (s Leases) Valid() bool { return len(s)%leaseBytes == 0 && len(s) <= MaxPlaces*leaseBytes }

// Len returns how many leases there are.
func (s Leases) Len() int { return len(s) / leaseBytes }

func (all leases) send(now int64) Leases {
	var b strings.Builder
	b.Grow(len(all) * leaseBytes)
	for _, l := range all {
		if l.until > now {
			b.Write(l.id[:])
			b.Write(binary.BigEndian.AppendUint64(nil, uint64(l.until-now)))
		}
	}
	return Leases(b.String())
}

func (s Leases) receive(now int64) leases {
	ends := make(map[LeaseID]int64, s.Len())
	for ; len(s) >= leaseBytes; s = s[leaseBytes:] {
		var id LeaseID
		copy(id[:], s)
		left := binary.BigEndian.Uint64([]byte(s[len(id):leaseBytes]))
		ends[id] = now + int64(min(left, uint64(maxPeriod))) // so that the sum stays in range
	}
	return leasesOf(ends)
}

func (all leases) ids() map[LeaseID]bool {
	ids := make(map[LeaseID]bool, len(all))
	for _, l := range all {
		ids[l.id] = true
	}
	return ids
}

// leasesOf returns leases with these ends, or those that run out last if there are too many.
func leasesOf(ends map[LeaseID]int64) leases {
	all := make(leases, 0, len(ends))
	for id, until := range ends {
		all = append(all, lease{id: id, until: until})
	}
	slices.SortFunc(all, lease.compare)
	return all[max(0, len(all)-MaxPlaces):]
}
