package denials

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Two figures estimate a key's usage. This node's count of what failure policies have allowed (ceiling.go) can be too
// high, since it misses refunds and resets through other nodes. The owner's usage can be too low, since it misses takes
// that have failed open. Which one a node believes depends on the client:
//
//   - An ordinary client's count holds only until the owner works again.
//   - A client with FloodAfter denials keeps its count, or it would get the same tokens in each stall of the owner. It is
//     ordinary again once its bucket has more tokens than the refill explains.

// A reading is a bucket's usage according to one response of its owner or replica. Its times count from Recent.start.
type reading struct {
	usage, taken       float64 // the bucket's used tokens, and the part of them that this operation took
	sentAt, receivedAt time.Duration
	fullAt             time.Duration // the earliest time at which the bucket can be full without a refund
	owner              uint64        // incarnation of the owner that responded; 0 if a replica did
	isReplicated       bool          // the owner has stayed healthy for TTL since, so its replica must have this usage
}

// setUsage fills in a reading from the outcome of a take. r.sentAt must already be set.
func (r *reading) setUsage(t *bucket.Take, o *bucket.Outcome) {
	r.usage = float64(o.Burst - o.Remaining)
	r.fullAt = r.sentAt + o.ResetAfter
	tookAtOnce := o.Allowed && t.Op() == bucket.OpTake && !o.Withheld && o.Wait == 0
	if tookAtOnce {
		r.taken = float64(t.Cost)
	}
}

// follows reports whether r was requested after earlier was received. Otherwise the order of the two at the bucket is unknown.
func (r *reading) follows(earlier *reading) bool { return r.sentAt >= earlier.receivedAt }

// leastUsageAt returns a lower bound on the bucket's used tokens at the later time now, assuming that none were refunded.
func (r *reading) leastUsageAt(l bucket.Limit, now time.Duration) float64 {
	switch {
	case now >= r.fullAt:
		return 0
	case l.IsQuota():
		return r.usage
	case l.IsWindow(): // only a window's latest hits are sure to remain; older ones may expire at any moment
		return max(r.taken, 1)
	}
	return r.usage - 1 - refill(l, now-r.sentAt) // minus 1, since the reported usage was rounded up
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

// remember keeps the usage that the owner has reported, so that a later, lower one can reveal a refund or reset.
func (m *meter) remember(l bucket.Limit, r *reading) {
	if !r.follows(&m.last) {
		return
	}
	addsHits := l.IsWindow() && r.taken > 0 && m.last.taken > 0 && r.receivedAt < m.last.fullAt
	if addsHits { // until the previous check's hits expire, the window must still have the hits of both checks
		r.taken = min(r.taken+m.last.taken, r.usage)
		r.fullAt = m.last.fullAt
	}
	m.last = *r
}

// followOwner records an operation that the owner has allowed. If the response reveals a refund or reset, it clears the
// count of tokens that failure policies have allowed for the key.
func (m *meter) followOwner(t *bucket.Take, r *reading) {
	if r.owner != m.last.owner {
		m.last = reading{} // a new owner may lack the last takes, which must not be mistaken for a refund
	}
	if t.Op().Restores() || r.refundedSince(&m.last, t.Limit) > 0 {
		m.forget()
	}
	m.remember(t.Limit, r)
}

// followReplica clears the count of tokens that failure policies have allowed, if the replica's usage reveals a refund or reset.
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
