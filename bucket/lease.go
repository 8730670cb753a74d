package bucket

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"
)

// The bucket of a concurrent limit has a lease for each place that is taken. Its level has the number of free
// places, and the time when the last lease runs out.

// A LeaseID names the places that one check has taken. The node that is asked draws it at random: so a check that
// is sent twice takes one place, and nobody else can guess it.
type LeaseID [16]byte

// A lease is one taken place.
type lease struct {
	id    LeaseID
	until int64 // when it runs out, on the store's clock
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
func (all leases) with(l lease) leases {
	all = all.without(l.id)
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

// level returns the level of a bucket with these leases.
func (all leases) level(l Limit) level {
	v := level{units: max(l.burst-int64(len(all)), -l.burst), at: math.MinInt64}
	if len(all) > 0 {
		v.at = all[len(all)-1].until
	}
	return v
}

// take applies an operation that fits a concurrency limit. Renew and release are denied if there is no such lease
// any more. It returns the leases that remain, and whether any has changed.
func (all leases) take(l Limit, t *Take, now int64) (left leases, allowed, changed bool) {
	known := t.Lease != LeaseID{} && all.find(t.Lease) >= 0
	switch op := t.Op(); {
	case op == OpReset:
		return nil, true, len(all) > 0
	case op == OpRelease:
		return all.without(t.Lease), known, known
	case op == OpPeek:
		return all, true, false
	case op == OpRenew && !known, op == OpAcquire && (t.Cost > 1 || !known && int64(len(all)) >= l.burst):
		return all, false, false
	}
	return all.with(lease{t.Lease, now + int64(l.kind.Value().hold)}), true, true
}

// answer fills in the decision for a check that take has allowed or denied.
func (all leases) answer(l Limit, cost int64, allowed bool, now int64, d *Decision) {
	*d = Decision{Allowed: allowed, Burst: l.burst, Remaining: max(l.burst-int64(len(all)), 0)}
	if len(all) > 0 {
		d.ResetAfter = time.Duration(all[len(all)-1].until - now)
	}
	switch over := len(all) - int(l.burst); {
	case allowed:
	case cost > 1:
		d.RetryAfter = Never
	case over >= 0: // more than are allowed by now, if the limit was lowered
		d.RetryAfter = time.Duration(all[over].until - now)
	}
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

// merge returns the leases of a bucket after two histories of it have met. A place that both had when the
// histories forked counts only if neither has given it back since.
func (all leases) merge(theirs, common leases) leases {
	ends := map[LeaseID]int64{}
	mine, forked := all.ids(), common.ids()
	for _, l := range all {
		if !forked[l.id] {
			ends[l.id] = l.until
		}
	}
	for _, l := range theirs {
		if !forked[l.id] || mine[l.id] {
			ends[l.id] = max(l.until, ends[l.id])
		}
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
		all = append(all, lease{id, until})
	}
	slices.SortFunc(all, lease.compare)
	return all[max(0, len(all)-MaxPlaces):]
}

// refresh brings the bucket at position i up to date.
func (s *shard) refresh(i int, now moment) {
	b := &s.entries[i]
	l := b.rule.Value().Limit
	if !l.Concurrent() {
		b.level.refill(l, now)
		return
	}
	id := b.id()
	s.hold(i, id, s.held[id].after(now.mono))
}

// hold gives the bucket at position i these leases.
func (s *shard) hold(i int, id bucketID, all leases) {
	b := &s.entries[i]
	b.level = all.level(b.rule.Value().Limit)
	switch {
	case len(all) == 0:
		delete(s.held, id)
	case s.held == nil:
		s.held = map[bucketID]leases{id: all}
	default:
		s.held[id] = all
	}
}

// adopt gives the bucket at position i another limit. A concurrent limit keeps its leases.
func (s *shard) adopt(i int, l Limit, version uint64, now moment) {
	b := &s.entries[i]
	before := b.rule.Value().Limit
	b.adopt(l, version, now)
	switch {
	case l.Concurrent():
		id := b.id()
		s.hold(i, id, s.held[id])
	case before.Concurrent():
		delete(s.held, b.id())
	}
}

// judgePlace is judge for the bucket of a concurrent limit. Put says that the limit is new.
func (s *shard) judgePlace(i int, l Limit, t *Take, put bool, now moment, d *Decision) {
	id := s.entries[i].id()
	left, allowed, changed := s.held[id].take(l, t, now.mono)
	if changed {
		s.hold(i, id, left)
	}
	switch {
	case s.tracked == 0 || !changed && !put && !t.Charge:
	case put || t.Op() == OpReset:
		s.note(i, now.mono, true)
	default:
		s.noteLease(i, t.Lease, left, now.mono)
	}
	left.answer(l, t.Cost, allowed, now.mono, d)
}

// noteLease tells all replicas that a lease of the bucket at position i is new, renewed or gone.
func (s *shard) noteLease(i int, id LeaseID, all leases, now int64) {
	if s.tracked&inOrder == 0 || i >= s.told {
		s.note(i, now, true)
		return
	}
	left := int64(0)
	if at := all.find(id); at >= 0 {
		left = all[at].until - now
	}
	s.add(i, Leased, left, id, now)
	s.noteNamed(i, now)
}

// followLease does in a copy what noteLease has noted.
func (s *shard) followLease(i int, id LeaseID, left, now int64) {
	bucket := s.entries[i].id()
	all := s.held[bucket].after(now)
	if left > 0 {
		all = all.with(lease{id, now + left})
	} else {
		all = all.without(id)
	}
	s.hold(i, bucket, all)
}
