package algo

import (
	"math/bits"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A Decision is the result of one check.
type Decision struct {
	Allowed    bool
	Paused     bool          // LockedFor refers to a pause, not to a lockout
	Burst      int64         // tokens in a full bucket, under the limit that the bucket uses
	Remaining  int64         // whole tokens left, from 0 to Burst
	RetryAfter time.Duration // time until this cost can be allowed; 0 if it was allowed, or Never
	ResetAfter time.Duration // time until the bucket is full, or Never
	Wait       time.Duration // how long the caller of an allowed take must wait for reserved tokens: see Request.MaxWait
	LockedFor  time.Duration // time until the lockout or the pause of the key ends; 0 if it has neither
}

// Level is how many units (fractions of a token: see Limit) a bucket had at some time. The units are negative while the
// bucket is in debt.
type Level struct {
	units int64
	at    int64 // a time in nanoseconds; its meaning and its clock depend on the kind of limit
}

// full is the level of a new bucket.
func full(l Limit, now calendar.Moment) Level { return l.kind().newLevel(l, 0, now) }

// deficit returns how many units the bucket is below full, after refilling up to now. It ignores leases.
func (v Level) deficit(l Limit, now calendar.Moment) int64 {
	deficit, _ := l.kind().export(l, v, nil, now)
	return deficit
}

// accrue adds the units that have refilled by now, at a rate. The product of time and rate has 128 bits and is
// compared with what is missing, so it cannot overflow however long the bucket was idle. A whole number of
// units refills in each nanosecond, so nothing is rounded. If the clock has not advanced, nothing
// changes.
func (v *Level) accrue(l Limit, now int64) {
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

// take subtracts the cost from a refilled level if it has enough tokens, and reports whether it had. A negative cost is
// refunded.
func (v *Level) take(l Limit, cost int64) bool {
	if cost <= 0 {
		v.refund(l, -cost)
		return true
	}
	if cost > l.burst || v.units < cost*l.d {
		return false
	}
	v.units -= cost * l.d
	return true
}

// takeOrDryRun calls take with the cost of an operation. For a dry run it uses a copy of the level, so nothing changes.
func (v *Level) takeOrDryRun(l Limit, req *Request) bool {
	if req.DryCost > 0 {
		return new(*v).take(l, req.DryCost)
	}
	return v.take(l, req.Cost)
}

// refund puts tokens back, up to a full bucket.
func (v *Level) refund(l Limit, tokens int64) {
	if missing := l.capacity() - v.units; l.d == 0 || tokens > missing/l.d {
		v.units = l.capacity()
	} else {
		v.units += tokens * l.d
	}
}
