// Package demand estimates whether multi-limit checks race for the last tokens of a bucket.
package demand

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A Tracker tells a multi-limit check whether a bucket may run out of tokens. It is only a hint: a hash collision costs
// an extra round trip, and a missed shortage costs a retry.
type Tracker struct {
	seed  maphash.Seed
	start time.Time
	slots [1 << 14]struct { // by Slot
		wanted atomic.Int64 // tokens that the multi-limit checks in flight on this node want
		low    atomic.Int64 // until when the bucket counts as nearly empty, in nanoseconds since start
	}
}

// A Slot is a bucket's index in the tracker's hash table. It is never 0.
type Slot uint16

// A large bucket is presumed to have a fraction of its burst left, its reserve, unless a response has shown otherwise
// within LowFor.
const (
	reserveShare = 8   // the reserve is the burst divided by this
	reserveTakes = 100 // a bucket is large if its reserve covers so many takes
	LowFor       = time.Minute
)

// NewTracker returns a tracker without demand.
func NewTracker() *Tracker { return &Tracker{seed: maphash.MakeSeed(), start: time.Now()} }

// Slot returns the slot of a bucket.
func (d *Tracker) Slot(t *bucket.Take) Slot {
	return Slot(1 + maphash.Comparable(d.seed, [2]string{t.Name, t.Key})%uint64(len(d.slots)-1))
}

// Learn marks a large bucket as nearly empty for LowFor, if an outcome shows less than 1/reserveShare of its burst left.
func (d *Tracker) Learn(t *bucket.Take, o *bucket.Outcome, at time.Time) {
	if reserve := t.Limit.Burst() / reserveShare; reserve >= reserveTakes && o.Remaining < reserve {
		d.slots[d.Slot(t)].low.Store(int64(at.Sub(d.start) + LowFor))
	}
}

// Reserve returns how many tokens a bucket is presumed to have without a peek. That is 1/reserveShare of its burst, or 0
// if the bucket is small for this cost or was recently nearly empty.
func (d *Tracker) Reserve(slot Slot, burst, cost int64, at time.Time) int64 {
	if reserve := burst / reserveShare; reserve/reserveTakes >= cost && int64(at.Sub(d.start)) >= d.slots[slot].low.Load() {
		return reserve
	}
	return 0
}

// Add adds to the tokens that checks in flight want of a bucket.
func (d *Tracker) Add(slot Slot, tokens int64) { d.slots[slot].wanted.Add(tokens) }

// Wanted returns how many tokens of a bucket the checks in flight want.
func (d *Tracker) Wanted(slot Slot) int64 { return d.slots[slot].wanted.Load() }
