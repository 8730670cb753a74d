package denials

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/kinds"
)

// A cached denial ends when the key's first token refills. While the owner is late nobody spends that token, since a
// replica only reads, so all further checks would fail open. A node therefore counts the tokens that its failure policy
// allows for a recently denied key, and denies above a ceiling: what a full bucket could have allowed if only this node
// used it. An exact bucket would deny beyond that too (invariant I7), so a client within its limit never reaches the
// ceiling. restored.go clears the count after the refunds and resets that an owner has confirmed.

// watchedFor is how long this node keeps capping what failure policies allow for a key. It counts from the key's last
// denial, or from the last check that a policy has allowed.
const watchedFor = 10 * time.Second

// A meter counts the tokens of one bucket that failure policies have allowed. Its times count from Recent.start.
type meter struct {
	used      float64 // tokens, as of countedAt; they refill at the limit's average rate
	countedAt time.Duration
	activeAt  time.Duration // time of the key's last denial, or of a later operation that a failure policy has allowed
	denials   int           // number of denials since the last known refund or reset, up to FloodAfter
	last      reading       // the bucket's usage in the owner's latest response
}

func (m *meter) isWatched(now time.Duration) bool { return now-m.activeAt < watchedFor }

// recordDenial counts a denial of the key. It first resets the meter if the key has been inactive for watchedFor.
func (m *meter) recordDenial(now time.Duration) {
	if !m.isWatched(now) {
		*m = meter{}
	}
	m.denials = min(m.denials+1, FloodAfter)
	m.activeAt = max(m.activeAt, now)
}

// usedAt returns how many of the counted tokens have not refilled by now. It caps the count at the ceiling of l, since
// the tokens may have been counted under a plan with a larger limit.
func (m *meter) usedAt(l bucket.Limit, now time.Duration) float64 {
	return max(min(m.used, ceiling(l))-refill(l, now-m.countedAt), 0)
}

// refill returns how many tokens a limit refills on average in some time.
func refill(l bucket.Limit, d time.Duration) float64 {
	return float64(l.Burst()) * float64(d) / float64(l.FillTime())
}

// ceiling returns the most tokens that failure policies may allow for a recently denied key, apart from the refill.
func ceiling(l bucket.Limit) float64 {
	capacity := float64(l.Burst())
	if l.IsQuota() {
		capacity *= 2 // the period can end at any moment, which gives the key a second full quota
	}
	return capacity + margin(l)
}

// margin returns the tokens that a key may be ahead of its limit, since timeouts bunch up the checks of a steady client.
func margin(l bucket.Limit) float64 { return refill(l, TTL) }

// isMetered reports whether this node counts the tokens that failure policies allow for the entry's key. It does so for
// recently denied keys of limits that refill. e may be nil.
func (e *denial) isMetered(l bucket.Limit, now time.Duration) bool {
	return e != nil && e.isWatched(now) && !kinds.RowOf(l).Leases && l.FillTime() > 0
}

// takesAtOnce reports whether an operation is a take without MaxWait, or a dry run of one. Takes with MaxWait need no
// cap here, since this node's share of the limit already delays them.
func takesAtOnce(t *bucket.Take) bool {
	return (t.Op() == bucket.OpTake || t.DryCost > 0) && t.MaxWait == 0
}

// isAboveCeiling reports whether this node alone would exceed the key's limit, if it allowed a take.
func (e *denial) isAboveCeiling(t *bucket.Take, now time.Duration) bool {
	return e.isMetered(t.Limit, now) && takesAtOnce(t) && e.usedAt(t.Limit, now)+float64(t.Wanted()) > ceiling(t.Limit)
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
		e.used = max(e.usedAt(t.Limit, now)+float64(t.Cost), 0)
		e.countedAt, e.activeAt = now, now
		d.metersEnd.postpone(now + watchedFor)
	}
}

// IsCounting reports whether CountAllowed may have a live count for any key. Counts begin when an owner fails, and last
// while their keys keep being denied. It takes no lock.
func (d *Recent) IsCounting(at time.Time) bool {
	return d.metersEnd.isSet() && !d.metersEnd.hasPassed(at.Sub(d.start))
}
