package denials

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/kinds"
)

// A denial ends when the key's first token returns. While the owner is late, nobody spends that token, since a replica counts
// nothing, so a flood would fail open from then on. A node therefore counts what its failure policy allows for a key that
// has been denied, and stops at the ceiling: what the limit could have allowed, had the bucket been full and this node its only
// user. An exact bucket would deny beyond that too (invariant I7), so a client within its limit never reaches it.
//
// Refunds and resets can go through any node, so only the bucket knows them all. The count therefore falls to the usage that
// the bucket reports, once the owner has caught up. The count of a flood does not fall, or the flood would get each token
// twice: from the owner, and again in the owner's next stall.

const (
	// watchedFor is how long the ceiling applies to a key after its last denial, or the last check that a failure policy has allowed.
	watchedFor = 10 * time.Second
	// calmAfter is the shortest time between the checks of a client that does not flood. It exceeds the default timeout, for
	// which each check of a flood may wait.
	calmAfter = 250 * time.Millisecond
)

// A meter counts the tokens of one bucket that failure policies have allowed. Its times count from Recent.start.
type meter struct {
	used      float64 // tokens, as of countedAt; they refill at the limit's average rate
	countedAt time.Duration
	activeAt  time.Duration // of the key's last denial, or of a later operation that a failure policy has allowed

	denials          int           // since the key's checks last paused for calmAfter
	deniedAt, seenAt time.Duration // of its last denial, and of its last check
}

func (m *meter) isWatched(now time.Duration) bool { return now-m.activeAt < watchedFor }

// isFlooded reports whether the key's client ignores its denials.
func (m *meter) isFlooded() bool { return m.denials >= FloodAfter }

// recordCheck ends a flood that has paused, or that is no longer denied.
func (m *meter) recordCheck(now time.Duration) {
	if now-m.seenAt >= calmAfter || now-m.deniedAt >= watchedFor {
		m.denials = 0
	}
	m.seenAt = max(m.seenAt, now)
}

// recordDenial keeps the meter running, or starts it anew.
func (m *meter) recordDenial(now time.Duration) {
	if !m.isWatched(now) {
		*m = meter{}
	}
	m.recordCheck(now)
	m.denials = min(m.denials+1, FloodAfter)
	m.deniedAt = max(m.deniedAt, now)
	m.activeAt = max(m.activeAt, now)
}

// usedAt returns the tokens that the limit has yet to refill.
func (m *meter) usedAt(l bucket.Limit, now time.Duration) float64 {
	return max(m.used-refill(l, max(now-m.countedAt, 0)), 0)
}

// add counts a take, or a refund if the cost is negative.
func (m *meter) add(l bucket.Limit, cost int64, now time.Duration) {
	m.used = max(m.usedAt(l, now)+float64(cost), 0)
	m.countedAt = max(m.countedAt, now)
}

// lowerTo makes room for the tokens that the bucket has reported. It does not renew the margin.
func (m *meter) lowerTo(l bucket.Limit, o *bucket.Outcome, now time.Duration) {
	m.add(l, 0, now)
	m.used = min(m.used, float64(o.Burst-o.Remaining)+margin(l))
}

// refill returns how many tokens a limit refills on average in some time.
func refill(l bucket.Limit, d time.Duration) float64 {
	return float64(l.Burst()) * float64(d) / float64(l.FillTime())
}

// ceiling returns the most tokens that a meter may have.
func ceiling(l bucket.Limit) float64 {
	capacity := float64(l.Burst())
	if l.IsQuota() {
		capacity *= 2 // a period can end at any moment
	}
	return capacity + margin(l)
}

// margin returns the tokens that a key may be ahead of its limit, since timeouts bunch up the checks of a steady client.
func margin(l bucket.Limit) float64 { return refill(l, TTL) }

// isMetered reports whether the entry, which may be nil, is being watched under a limit whose tokens refill.
func (e *denial) isMetered(l bucket.Limit, now time.Duration) bool {
	return e != nil && e.isWatched(now) && !kinds.RowOf(l).Leases && l.FillTime() > 0
}

// takesAtOnce reports whether an operation is a take without a wait, or a dry run of one. The node's share of the limit paces
// the takes that wait.
func takesAtOnce(t *bucket.Take) bool {
	return (t.Op() == bucket.OpTake || t.DryCost > 0) && t.MaxWait == 0
}

// isAboveCeiling reports whether this node alone would exceed the key's limit, if it allowed a take.
func (e *denial) isAboveCeiling(t *bucket.Take, now time.Duration) bool {
	return e.isMetered(t.Limit, now) && takesAtOnce(t) && e.usedAt(t.Limit, now)+float64(t.Wanted()) > ceiling(t.Limit)
}

// followOwner lowers the count after an operation that the owner has allowed.
func (e *denial) followOwner(t *bucket.Take, o *bucket.Outcome, now time.Duration) {
	if !e.isMetered(t.Limit, now) {
		return
	}
	if t.Op() == bucket.OpRefund {
		e.add(t.Limit, t.Cost, now)
	}
	e.recordCheck(now)
	if t.Op().Restores() || !e.isFlooded() {
		e.lowerTo(t.Limit, o, now)
	}
}

// followReplica lowers the count after a dry run that the replica has allowed. The replica knows no more than the owner did, so
// that must have worked since the key was last active.
func (e *denial) followReplica(t *bucket.Take, o *bucket.Outcome, now, ownerDownFor time.Duration) {
	e.recordCheck(now)
	ownerHasCaughtUp := now-e.activeAt-calmAfter >= ownerDownFor
	if e.isMetered(t.Limit, now) && ownerHasCaughtUp && !e.isFlooded() {
		e.lowerTo(t.Limit, o, now)
	}
}

// CountAllowed records a take that a failure policy has allowed, or a refund that it has accepted.
func (d *Recent) CountAllowed(t *bucket.Take) {
	movesTokens := (takesAtOnce(t) && t.DryCost == 0) || t.Op() == bucket.OpRefund
	if !movesTokens {
		return
	}
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, now := s.find(hash), time.Since(d.start); e.isMetered(t.Limit, now) {
		e.add(t.Limit, t.Cost, now)
		e.recordCheck(now)
		e.activeAt = now
		d.metersEnd.postpone(now + watchedFor)
	}
}

// IsCounting reports whether any key may have a count, which is so only during and after a failure. It takes no lock.
func (d *Recent) IsCounting(at time.Time) bool { return !d.metersEnd.hasPassed(at.Sub(d.start)) }
