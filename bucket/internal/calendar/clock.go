package calendar

import (
	"sync/atomic"
	"time"
)

// A Clock is the wall clock, which periods, locks and tombstones follow. It may be wrong or be set back, so a Clock corrects it
// and remembers how far periods have come. Its methods may be called concurrently.
type Clock struct {
	wall    func() time.Time
	ahead   atomic.Int64            // how far wall is ahead of the corrected time, in nanoseconds
	setTime atomic.Int64            // after Set, the corrected time at made; otherwise 0
	latest  atomic.Int64            // see Latest
	setback atomic.Pointer[setback] // nil until the time has been behind latest

	created time.Time    // for its monotonic reading
	origin  atomic.Int64 // the steady time at made, in Unix nanoseconds
	synced  atomic.Int64 // when CatchUp last ran, in nanoseconds since made
}

// A setback is the most by which the time has been behind one value of Latest.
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

// Correct says how far the time of this machine is ahead of the correct one. The clock then follows that of the machine.
func (c *Clock) Correct(ahead time.Duration) {
	c.ahead.Store(int64(ahead))
	c.setTime.Store(0)
}

// Set gives the correct time. The clock then runs by the monotonic clock, and ignores jumps of the machine's.
func (c *Clock) Set(now time.Time) { c.setTime.Store(now.UnixNano() - int64(time.Since(c.created))) }

// Rewind drops Latest if it lies in the future.
func (c *Clock) Rewind() {
	if known := c.latest.Load(); known > c.UnixNano() {
		c.latest.CompareAndSwap(known, 0)
	}
}

// Latest returns the latest start of a period that was opened, in Unix nanoseconds. Another node that takes over
// the buckets of this one needs it, in case its time is behind: a period that was over must not
// begin again.
func (c *Clock) Latest() int64 { return c.latest.Load() }

// Observe records the Latest of another node, or of an earlier run. One that came from a wrong clock is
// ignored.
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

// MaxLag is how far the time may be behind Latest and still not go back. If it is further behind, the later
// time came from a clock that was wrong.
const MaxLag = 24 * time.Hour

// Forget drops Latest if it came from a wrong clock, and reports whether it has. It also records for In how far the time has gone back.
func (c *Clock) Forget() bool {
	known := c.latest.Load()
	back := known - c.UnixNano()
	if back > c.fallenBehind(known) {
		c.setback.Store(&setback{known, back})
	}
	return back > int64(MaxLag) && c.latest.CompareAndSwap(known, 0)
}

// fallenBehind returns the most by which Forget has found the time behind a value of Latest.
func (c *Clock) fallenBehind(latest int64) int64 {
	if s := c.setback.Load(); s != nil && s.latest == latest {
		return s.by
	}
	return 0
}

// Stopped returns a clock that keeps showing the current time.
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

// Steady returns the time by which tombstones expire, in Unix nanoseconds. It does not follow a jump forward at once, since
// the copies that a tombstone guards against age by monotonic clocks.
func (c *Clock) Steady() int64 {
	return min(c.UnixNano(), c.origin.Load()+int64(time.Since(c.created)))
}

// CatchUp lets the steady time gain on the corrected time, at twice the real speed. It lags by at most MaxLag.
// Calls may overlap: one then overwrites the gain of another.
func (c *Clock) CatchUp() {
	mono := int64(time.Since(c.created))
	actual, elapsed := c.UnixNano()-mono, mono-c.synced.Swap(mono)
	c.origin.Store(min(actual, max(c.origin.Load()+elapsed, actual-int64(MaxLag))))
}

// In returns the time for quotas with this period, in Unix nanoseconds. It does not go back by less
// than a period, since users would get that period twice. If it goes back further, it does so at once:
// otherwise nothing would refill until the time has caught up. It then skips no period when it comes near Latest again.
func (c *Clock) In(p Period) int64 { return c.InAt(p, c.UnixNano()) }

// InAt is In for a caller that has just read UnixNano, so that a check reads the wall clock once less.
func (c *Clock) InAt(p Period, now int64) int64 {
	latest := c.latest.Load()
	if latest > now && max(latest-now, c.fallenBehind(latest)) <= int64(min(p.Length(), MaxLag)) {
		return latest
	}
	return now
}

// A Moment is when something happens to a bucket.
type Moment struct {
	Mono  int64 // nanoseconds since the store was made; never goes back
	Clock *Clock
}
