package bucket

import (
	"sync/atomic"
	"time"
)

// Most of this package counts time since a store was made, by a clock that nobody can set. Only the periods of
// quotas follow the time of day. That clock may be wrong, or set back, so a Clock corrects it and remembers how
// far periods have come.

// A Clock says what time of day it is. Stores of one node share it.
type Clock struct {
	wall   func() time.Time
	ahead  atomic.Int64 // how far wall is ahead of the time that counts, in nanoseconds
	latest atomic.Int64 // see Latest

	made   time.Time    // for its monotonic reading
	origin atomic.Int64 // the steady time at made, in Unix nanoseconds
	synced atomic.Int64 // when catchUp last ran, in nanoseconds since made
}

// NewClock returns a clock that reads the time of day from a function: time.Now, or that of a test.
func NewClock(wall func() time.Time) *Clock {
	c := &Clock{wall: wall, made: time.Now()}
	c.origin.Store(c.now())
	return c
}

// Machine returns the time of day of this machine, right or wrong.
func (c *Clock) Machine() time.Time { return c.wall() }

// Now returns the time of day that counts.
func (c *Clock) Now() time.Time { return time.Unix(0, c.now()) }

// Correct says how far the time of day of this machine is ahead of the one that counts.
func (c *Clock) Correct(ahead time.Duration) { c.ahead.Store(int64(ahead)) }

// Latest returns the latest begin of a period that was opened, in Unix nanoseconds. Another node that goes on
// from the buckets of this one has to hear of it, in case its time is behind: a period that was over must not
// begin again.
func (c *Clock) Latest() int64 { return c.latest.Load() }

// Heard tells the clock the Latest of another node, or of an earlier run. One that came from a wrong clock is
// ignored.
func (c *Clock) Heard(latest int64) {
	if latest > c.latest.Load() && latest-c.now() > int64(mostBehind) {
		return
	}
	for known := c.latest.Load(); latest > known; known = c.latest.Load() {
		if c.latest.CompareAndSwap(known, latest) {
			return
		}
	}
}

// mostBehind is how far the time may be behind Latest and still not go back. If it is further behind, the later
// time came from a clock that was wrong.
const mostBehind = 24 * time.Hour

// Forget drops Latest if it came from a wrong clock, and reports whether it has.
func (c *Clock) Forget() bool {
	known := c.latest.Load()
	return known-c.now() > int64(mostBehind) && c.latest.CompareAndSwap(known, 0)
}

// stopped returns a clock that keeps showing the present time.
func (c *Clock) stopped() *Clock {
	now := c.Now()
	still := NewClock(func() time.Time { return now })
	still.latest.Store(c.latest.Load())
	still.origin.Store(c.steady())
	return still
}

func (c *Clock) now() int64 { return c.wall().UnixNano() - c.ahead.Load() }

// steady returns the time by which tombstones expire, in Unix nanoseconds. It does not follow a jump forward at once, since
// the copies that a tombstone guards against age by monotonic clocks.
func (c *Clock) steady() int64 { return min(c.now(), c.origin.Load()+int64(time.Since(c.made))) }

// catchUp lets the steady time gain on the time that counts, at twice the real speed. It lags by at most mostBehind.
// Calls may overlap: one then overwrites the gain of another.
func (c *Clock) catchUp() {
	mono := int64(time.Since(c.made))
	actual, elapsed := c.now()-mono, mono-c.synced.Swap(mono)
	c.origin.Store(min(actual, max(c.origin.Load()+elapsed, actual-int64(mostBehind))))
}

// in returns the time that counts for quotas with this period, in Unix nanoseconds. It does not go back by less
// than a period, since users would get that period twice. If it goes back further, it does so at once:
// otherwise nothing would come back until the time has caught up.
func (c *Clock) in(p Period) int64 {
	now := c.now()
	if back := c.latest.Load() - now; back > 0 && back <= int64(min(p.length(), mostBehind)) {
		return now + back
	}
	return now
}

// A moment is when something happens to a bucket.
type moment struct {
	mono  int64 // nanoseconds since the store was made; never goes back
	clock *Clock
}
