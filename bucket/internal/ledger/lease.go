package ledger

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// MaxLeases is the most leases that a bucket can have.
const MaxLeases = 10_000

// A LeaseID identifies the slots that one check has taken. The node that receives the check chooses it at random, so a
// check that is forwarded twice takes only one slot, and no other client can guess the id.
type LeaseID [16]byte

// A Lease is one taken slot, or one hit of a window.
type Lease struct {
	ID    LeaseID
	Until int64 // expiry on the monotonic clock; for a released lease, the Unix time until which it stays listed
	// Writer and Stamp are the owner id and the timestamp of the last acquire or renewal, for merges: see lease_join.go.
	// Both are 0 for leases from older versions of Tokenring.
	Writer Writer
	Stamp  int64
}

// compare orders leases by expiry.
func (l Lease) compare(other Lease) int {
	return cmp.Or(cmp.Compare(l.Until, other.Until), slices.Compare(l.ID[:], other.ID[:]))
}

// Leases is the list of one bucket's leases, sorted by expiry.
type Leases []Lease

// Find returns the position of a lease, or -1.
func (all Leases) Find(id LeaseID) int {
	return slices.IndexFunc(all, func(l Lease) bool { return l.ID == id })
}

// With adds a lease, or replaces the one with the same id. The result may share memory with the receiver.
func (all Leases) With(l Lease) Leases { return all.Without(l.ID).Insert(l) }

// Insert adds a lease whose id is not in the list yet.
func (all Leases) Insert(l Lease) Leases {
	at := len(all)
	for at > 0 && all[at-1].compare(l) > 0 { // nearly always the new one expires last
		at--
	}
	return slices.Insert(all, at, l)
}

// Without removes a lease in place.
func (all Leases) Without(id LeaseID) Leases {
	if at := all.Find(id); at >= 0 {
		return slices.Delete(all, at, at+1)
	}
	return all
}

// Unexpired removes the expired leases in place.
func (all Leases) Unexpired(now int64) Leases {
	over := 0
	for over < len(all) && all[over].Until <= now {
		over++
	}
	return slices.Delete(all, 0, over)
}

// A LeaseText is the encoded leases of a bucket: the ID of each, and the time in nanoseconds
// until it expires. It is a string so that states can be compared with ==.
type LeaseText string

const leaseBytes = len(LeaseID{}) + 8

// Valid reports whether the text has a whole number of leases, and at most MaxLeases.
func (s LeaseText) Valid() bool { return len(s)%leaseBytes == 0 && len(s) <= MaxLeases*leaseBytes }

// Len returns how many leases there are.
func (s LeaseText) Len() int { return len(s) / leaseBytes }

// Encode returns the text of the leases that have not expired.
func (all Leases) Encode(now int64) LeaseText {
	var b strings.Builder
	b.Grow(len(all) * leaseBytes)
	for _, l := range all {
		if l.Until > now {
			b.Write(l.ID[:])
			b.Write(binary.BigEndian.AppendUint64(nil, uint64(l.Until-now)))
		}
	}
	return LeaseText(b.String())
}

// Decode returns the leases, whose remaining times count from now.
func (s LeaseText) Decode(now int64) Leases {
	ends := make(map[LeaseID]int64, s.Len())
	for ; len(s) >= leaseBytes; s = s[leaseBytes:] {
		var id LeaseID
		copy(id[:], s)
		left := binary.BigEndian.Uint64([]byte(s[len(id):leaseBytes]))
		ends[id] = now + int64(min(left, uint64(calendar.MaxPeriod))) // capped, so that the addition cannot overflow
	}
	return LeasesOf(ends)
}

// IDs returns the set of ids.
func (all Leases) IDs() map[LeaseID]bool {
	ids := make(map[LeaseID]bool, len(all))
	for _, l := range all {
		ids[l.ID] = true
	}
	return ids
}

// LeasesOf builds a sorted list from expiry times by id. Beyond MaxLeases, it keeps the leases that expire last.
func LeasesOf(ends map[LeaseID]int64) Leases {
	all := make(Leases, 0, len(ends))
	for id, until := range ends {
		all = append(all, Lease{ID: id, Until: until})
	}
	slices.SortFunc(all, Lease.compare)
	return all[max(0, len(all)-MaxLeases):]
}
