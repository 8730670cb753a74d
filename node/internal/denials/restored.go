package denials

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// The count in ceiling.go can be too high, since it misses refunds and resets that go through other nodes. The owner's
// usage can be too low, since it misses takes that have failed open. Which one a node believes depends on the client:
//
//   - An ordinary client's count holds only until the owner works again.
//   - A client with FloodAfter denials keeps its count, or it would get the same tokens in each stall of the owner. It is
//     ordinary again once its bucket has more tokens than the refill explains.

// A reading is the usage that a bucket has reported. Its times count from Recent.start.
type reading struct {
	usage, taken       float64 // the bucket's used tokens, and the part of them that this operation took
	sentAt, receivedAt time.Duration
	fullAt             time.Duration // the earliest time at which the bucket can be full without a refund
	owner              uint64        // incarnation; 0 for a replica
	isReplicated       bool          // the owner has stayed healthy for TTL since, so its replica must have this usage
}

// setUsage completes a reading, which has its times, with the outcome of a take.
func (r *reading) setUsage(t *bucket.Take, o *bucket.Outcome) {
	r.usage = float64(o.Burst - o.Remaining)
	r.fullAt = r.sentAt + o.ResetAfter
	tookAtOnce := o.Allowed && t.Op() == bucket.OpTake && !o.Withheld && o.Wait == 0
	if tookAtOnce {
		r.taken = float64(t.Cost)
	}
}

// follows reports whether the bucket has given this reading after another. Concurrent checks return in any order.
func (r *reading) follows(earlier *reading) bool { return r.sentAt >= earlier.receivedAt }

// leastUsageAt returns how much of the usage must be left at a later time, unless tokens were refunded.
func (r *reading) leastUsageAt(l bucket.Limit, now time.Duration) float64 {
	switch {
	case now >= r.fullAt:
		return 0
	case l.IsQuota():
		return r.usage
	case l.IsWindow(): // its other hits may expire at any moment, except for the latest
		return max(r.taken, 1)
	}
	return r.usage - 1 - refill(l, now-r.sentAt) // the usage is rounded up
}

// refundedSince returns how many tokens must have been refunded since an earlier reading. It is not above 0 if none were.
func (r *reading) refundedSince(earlier *reading, l bucket.Limit) float64 {
	if !r.follows(earlier) {
		return 0
	}
	return earlier.leastUsageAt(l, r.receivedAt) + r.taken - r.usage
}

// isFlooded reports whether the key's client ignores its denials.
func (m *meter) isFlooded() bool { return m.denials >= FloodAfter }

// forget clears the counts of tokens and denials, so that the client no longer counts as flooding.
func (m *meter) forget() { m.used, m.denials = 0, 0 }

// remember keeps the owner's reading for the comparison with later ones.
func (m *meter) remember(l bucket.Limit, r *reading) {
	if !r.follows(&m.last) {
		return
	}
	addsHits := l.IsWindow() && r.taken > 0 && m.last.taken > 0 && r.receivedAt < m.last.fullAt
	if addsHits { // they all count until the first of them expires
		r.taken = min(r.taken+m.last.taken, r.usage)
		r.fullAt = m.last.fullAt
	}
	m.last = *r
}

// followOwner records an operation that the owner has allowed, and clears the count if it reveals a refund or reset.
func (m *meter) followOwner(t *bucket.Take, r *reading) {
	if r.owner != m.last.owner {
		m.last = reading{} // a failover can lose the last takes
	}
	if t.Op().Restores() || r.refundedSince(&m.last, t.Limit) > 0 {
		m.forget()
	}
	m.remember(t.Limit, r)
}

// followReplica clears the count if a dry run on the replica reveals a refund or reset.
func (m *meter) followReplica(l bucket.Limit, r *reading) {
	if m.last.isReplicated && r.refundedSince(&m.last, l) > margin(l) {
		m.forget()
		m.last = reading{}
	}
}

// OwnerWorked records until when a key's owner was healthy. Tokens that failure policies allowed before then no longer
// count against the key, unless its client is flooding.
func (d *Recent) OwnerWorked(t *bucket.Take, until time.Time) {
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, worked := s.find(hash), until.Sub(d.start)
	if e == nil {
		return
	}
	if !e.isFlooded() && e.countedAt < worked {
		e.used = 0
	}
	e.last.isReplicated = e.last.receivedAt+TTL <= worked
}
