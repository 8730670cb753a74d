package bucket

import (
	"math/bits"
	"time"
)

// A Decision is the answer to one check.
type Decision struct {
	Allowed    bool
	Burst      int64         // tokens in a full bucket, by the limit that the bucket obeys
	Remaining  int64         // whole tokens left, from 0 to Burst
	RetryAfter time.Duration // time until this cost can be allowed; 0 if it was allowed, or Never
	ResetAfter time.Duration // time until the bucket is full, or Never
}

// level is the state of one bucket: how many units it had at a time. It is below zero while the bucket is in
// debt.
type level struct {
	units int64
	at    int64 // time of the last refill, in nanoseconds since the store was made; see kind for other limits
}

// full is the level of a new bucket.
func full(l Limit, now moment) level {
	if l.kind == rated {
		return level{units: l.capacity(), at: now.mono}
	}
	return levelOf(l, 0, now)
}

// levelOf returns the level of a bucket that lacks so many units from now on.
func levelOf(l Limit, deficit int64, now moment) level {
	v := level{units: l.unitsAt(deficit), at: now.mono}
	if l.IsQuota() {
		v.open(l, now)
	}
	return v
}

// refill adds what has come back by now. The leases of a concurrent limit stand beside its level.
func (v *level) refill(l Limit, now moment) {
	switch {
	case l.kind == rated:
		v.flow(l, now.mono)
	case l.IsQuota():
		v.turn(l, now)
	}
}

// lacks returns how many units the bucket is below full by now. It is not for concurrent limits.
func (v level) lacks(l Limit, now moment) int64 {
	if l.IsQuota() && now.clock.in(l.kind.Value().period) >= v.at {
		return 0
	}
	if l.kind == rated {
		v.flow(l, now.mono)
	}
	return l.capacity() - v.units
}

// flow adds the units that have come back by now, at a rate. The product of time and rate has 128 bits and is
// compared with what is missing, so it cannot overflow however long the bucket was idle. A whole number of
// units comes back in each nanosecond, so nothing is rounded. If the clock stood still or went back, nothing
// changes.
func (v *level) flow(l Limit, now int64) {
	if now <= v.at {
		return
	}
	hi, back := bits.Mul64(uint64(now-v.at), uint64(l.n))
	v.at = now
	if missing := l.capacity() - v.units; hi != 0 || back >= uint64(missing) {
		v.units = l.capacity()
	} else {
		v.units += int64(back)
	}
}

// take charges a check to the bucket, which the caller has refilled, and reports whether it is allowed.
func (v *level) take(l Limit, cost int64) bool {
	if cost <= 0 {
		v.give(l, -cost)
		return true
	}
	if cost > l.burst || v.units < cost*l.d {
		return false
	}
	v.units -= cost * l.d
	return true
}

// answer fills in the decision for a check that take has allowed or denied. It writes into d, since copying a
// decision costs as much as making one.
func (v level) answer(l Limit, cost int64, allowed bool, d *Decision) {
	d.Allowed, d.Burst, d.Remaining, d.RetryAfter = allowed, l.burst, 0, 0
	if v.units > 0 {
		d.Remaining = v.units / l.d
	}
	d.ResetAfter = l.wait(l.capacity() - v.units)
	switch {
	case allowed:
	case cost > l.burst:
		d.RetryAfter = Never
	default:
		d.RetryAfter = l.wait(cost*l.d - v.units)
	}
}

// give puts tokens back, up to a full bucket.
func (v *level) give(l Limit, tokens int64) {
	if missing := l.capacity() - v.units; l.d == 0 || tokens > missing/l.d {
		v.units = l.capacity()
	} else {
		v.units += tokens * l.d
	}
}

// charge takes tokens even if the bucket has too few, since they were already spent. The debt of a rate ends at one full
// bucket. Tokens below zero are given back. It reports whether the bucket owes nothing.
func (v *level) charge(l Limit, tokens int64) bool {
	deepest := min(v.units, -l.capacity()) // the bucket may lack more by a larger limit: see decideByTime
	switch {
	case tokens < 0:
		v.give(l, -tokens)
	case l.IsQuota():
		v.units = l.unitsAt(add(l.capacity()-v.units, min(tokens, maxDeficit)))
	case tokens > 2*l.burst:
		v.units = deepest
	default:
		v.units = max(v.units-tokens*l.d, deepest)
	}
	return v.units >= 0
}
