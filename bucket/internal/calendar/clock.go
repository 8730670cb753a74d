package calendar

import (
	"sync/atomic"
	"time"
)

// A Clock is the wall clock that quota periods, lockouts and tombstones follow. The machine's clock may be wrong or be
// set back, so a Clock applies a correction, and remembers the start of the latest period. It is safe for concurrent
// use.
type Clock struct {
	wall    func() time.Time
	ahead   atomic.Int64            // how far wall is ahead of the corrected time, in nanoseconds
	setTime atomic.Int64            // after Set, the corrected time when the Clock was created; otherwise 0
	latest  atomic.Int64            // latest start of a quota period that any bucket has begun, in Unix nanoseconds
	setback atomic.Pointer[setback] // nil until the corrected time has been behind latest

	created time.Time    // the base for monotonic time
	origin  atomic.Int64 // what Steady would have returned at created, in Unix nanoseconds
	synced  atomic.Int64 // when CatchUp last ran, in nanoseconds since created
}

// A setback records how far the clock was set back: by is the most nanoseconds that it has been behind the period start latest.
type setback struct{ latest, by int64 }

// NewClock returns a clock that reads the time from a function: time.Now, or that of a test.
func NewClock(wall func() time.Time) *Clock {
	c := &Clock{wall: wall, created: time.Now()}
	c.origin.Store(c.UnixNano())
	return c
}

// Machine returns the uncorrected time of this machine.
func (c *Clock) Machine() time.Time { return c.wall() }

// Now returns the corrected time.
func (c *Clock) Now() time.Time { return time.Unix(0, c.UnixNano()) }

// Correct sets how far this machine's clock is ahead of the correct time. From then on, the Clock follows the machine's
// clock with that offset.
func (c *Clock) Correct(ahead time.Duration) {
	c.ahead.Store(int64(ahead))
	c.setTime.Store(0)
}

// Set sets the correct time. From then on, the Clock advances with the monotonic clock, and ignores jumps of the
// machine's wall clock.
func (c *Clock) Set(now time.Time) { c.setTime.Store(now.UnixNano() - int64(time.Since(c.created))) }

// Rewind forgets the start of the latest quota period (see Latest) if that lies in the future.
func (c *Clock) Rewind() {
	if known := c.latest.Load(); known > c.UnixNano() {
		c.latest.CompareAndSwap(known, 0)
	}
}

// Latest returns the latest start of any quota period that a bucket has begun, in Unix nanoseconds. A node that takes
// over this node's buckets needs it in case its own clock is behind: a period that has ended must not begin again.
func (c *Clock) Latest() int64 { return c.latest.Load() }

// Observe raises Latest to the start of a period, which may come from another node or from before a restart. A value
// more than MaxLag in the future is ignored, since it came from a wrong clock.
func (c *Clock) Observe(latest int64) {
	if latest > c.latest.Load() && latest-c.UnixNano() > int64(MaxLag) {
		return
	}
	for known := c.latest.Load(); latest > known; known = c.latest.Load() {
		if c.latest.CompareAndSwap(known, latest) {
			return
		}
	}
}

// MaxLag is how far the clock may be behind the start of the latest quota period (see Latest) while quotas stay in that
// period. If it is further behind, that start is taken to have come from a wrong clock.
const MaxLag = 24 * time.Hour

// Forget clears the start of the latest quota period if that is more than MaxLag in the future, and reports whether it did. It
// also records how far the clock is behind that start, by which [Clock.In] decides whether quotas stay in the period.
func (c *Clock) Forget() bool {
	known := c.latest.Load()
	back := known - c.UnixNano()
	if back > c.fallenBehind(known) {
		c.setback.Store(&setback{known, back})
	}
	return back > int64(MaxLag) && c.latest.CompareAndSwap(known, 0)
}

// fallenBehind returns the most nanoseconds by which Forget has seen the clock behind the period start latest.
func (c *Clock) fallenBehind(latest int64) int64 {
	if s := c.setback.Load(); s != nil && s.latest == latest {
		return s.by
	}
	return 0
}

// Stopped returns a copy of the clock that is frozen at the current time.
func (c *Clock) Stopped() *Clock {
	now := c.Now()
	stopped := NewClock(func() time.Time { return now })
	stopped.latest.Store(c.latest.Load())
	stopped.setback.Store(c.setback.Load())
	stopped.origin.Store(c.Steady())
	return stopped
}

// UnixNano is Now in Unix nanoseconds.
func (c *Clock) UnixNano() int64 {
	if held := c.setTime.Load(); held != 0 {
		return held + int64(time.Since(c.created))
	}
	return c.wall().UnixNano() - c.ahead.Load()
}

// Steady returns the time by which records of refunds, resets and releases (tombstones) expire, in Unix nanoseconds. It follows a
// forward jump of the wall clock only gradually: a record must outlive stale copies of its bucket, which age by monotonic clocks.
func (c *Clock) Steady() int64 {
	return min(c.UnixNano(), c.origin.Load()+int64(time.Since(c.created)))
}

// CatchUp moves Steady towards the corrected time after a jump forward, so that Steady runs at twice the real speed and
// lags by at most MaxLag. Concurrent calls are safe, but one may overwrite the progress of another.
func (c *Clock) CatchUp() {
	mono := int64(time.Since(c.created))
	actual, elapsed := c.UnixNano()-mono, mono-c.synced.Swap(mono)
	c.origin.Store(min(actual, max(c.origin.Load()+elapsed, actual-int64(MaxLag))))
}

// In returns the current time for quotas with this period, in Unix nanoseconds. If the clock is set back by up to one
// period, and at most MaxLag, the result stays at Latest, so that users do not get a period twice. If the clock is set
// back further, the result follows it at once, since otherwise nothing would refill until the clock had caught up. It
// then keeps following the clock as that nears Latest again, so that no period is skipped.
func (c *Clock) In(p Period) int64 { return c.InAt(p, c.UnixNano()) }

// InAt is like In, but takes the result of UnixNano from the caller, which saves a check one read of the wall clock.
func (c *Clock) InAt(p Period, now int64) int64 {
	latest := c.latest.Load()
	if latest > now && max(latest-now, c.fallenBehind(latest)) <= int64(min(p.Length(), MaxLag)) {
		return latest
	}
	return now
}

// A Moment is the time of an operation on a bucket: a monotonic reading, and the wall clock to read if it is needed.
type Moment struct {
	Mono  int64 // nanoseconds since the store was made; never goes back
	Clock *Clock
	Start *time.Time // when the store was made
}

// UnixNano returns what Clock showed at the time Mono. It subtracts the time since then, in case the process has stalled.
func (m Moment) UnixNano() int64 {
	wall := m.Clock.UnixNano()
	return wall - (int64(time.Since(*m.Start)) - m.Mono)
}
