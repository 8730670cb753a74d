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
// restored.go clears the count after the refunds and resets that an owner has confirmed.

// watchedFor is how long the ceiling applies to a key after its last denial, or the last check that a failure policy has allowed.
const watchedFor = 10 * time.Second

// A meter counts the tokens of one bucket that failure policies have allowed. Its times count from Recent.start.
type meter struct {
	used      float64 // tokens, as of countedAt; they refill at the limit's average rate
	countedAt time.Duration
	activeAt  time.Duration // time of the key's last denial, or of a later operation that a failure policy has allowed
	denials   int           // number of denials since the last known refund or reset, up to FloodAfter
	last      reading       // the latest report of the owner
}

func (m *meter) isWatched(now time.Duration) bool { return now-m.activeAt < watchedFor }

// recordDenial keeps the meter running, or starts it anew.
func (m *meter) recordDenial(now time.Duration) {
	if !m.isWatched(now) {
		*m = meter{}
	}
	m.denials = min(m.denials+1, FloodAfter)
	m.activeAt = max(m.activeAt, now)
}

// usedAt returns the tokens that the limit has yet to refill. A larger plan may have left more than this limit can have.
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
