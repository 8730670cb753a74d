package redisstore

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
)

// Two arguments of the script depend on the clock of Redis: the period of a quota, and the deadline of a check. If Redis's time is
// outside the period or past the deadline, the script changes nothing and returns only its time. The check is then sent once more.

var errOtherTime = errors.New("the check reached redis after its deadline, or the clock of redis keeps jumping")

// A remoteClock estimates the time on one Redis server. The estimate is behind by the travel time of a reply, so a check that meets
// a deadline computed from it still has time for its reply to arrive.
type remoteClock struct {
	ahead atomic.Int64 // how far it is ahead of the local clock, in nanoseconds; 0 until a reply has shown it
}

func (c *remoteClock) at(local time.Time) time.Time { return local.Add(time.Duration(c.ahead.Load())) }

// set updates the estimate from the server's time in a reply that has just arrived. It ignores a zero time.
func (c *remoteClock) set(remote time.Time) {
	if !remote.IsZero() {
		c.ahead.Store(int64(time.Until(remote)))
	}
}

// hasDeadline reports whether Redis must drop an operation once the failure policy has answered it. A late take could lock
// the key, or bill a request that was denied. A late acquire could arrive after the release that cancels it, and hold a slot
// for nobody. Other operations on such limits get a deadline to stay in order, but a late release or renewal is still of use.
func hasDeadline(t *bucket.Take) bool {
	if t.Limit.Concurrent() {
		return t.Op() != bucket.OpRelease && t.Op() != bucket.OpRenew
	}
	return t.Limit.Options().Lockout > 0 || t.DropIfLate && t.Op() == bucket.OpTake
}

// setDeadline sets the time after which the script must not apply the check: the caller's deadline or the round trip's, if earlier.
func (j *job) setDeadline(trip context.Context, clock *remoteClock) {
	deadline, _ := trip.Deadline()
	if own, ok := j.call.ctx.Deadline(); ok && own.Before(deadline) {
		deadline = own
	}
	j.args[deadlineArg] = micros(clock.at(deadline))
}

// otherTime returns Redis's time if the reply has nothing else, which is how the script rejects a wrong period or a passed deadline.
func otherTime(reply *redis.Cmd) (time.Time, bool) {
	if v, _ := reply.Val().([]any); len(v) == 1 {
		now, ok := v[0].(int64)
		return time.UnixMicro(now), ok
	}
	return time.Time{}, false
}

// retime encodes a check again with the time that Redis has returned. It returns false if that was already tried.
func (j *job) retime(now time.Time) bool {
	if j.retimed {
		return false
	}
	j.retimed = true
	_ = j.encode(now) // cannot fail, since the job was encoded before
	return true
}
