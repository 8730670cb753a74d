// Package latency times decisions at a cost that is small beside that of a local check.
package latency

import "time"

// A Clock tells the time at half the cost of time.Now, which reads both the wall clock and the monotonic clock. The zero
// Clock is ready for use, by one goroutine at a time.
type Clock struct{ read time.Time }

// wallValidFor is how long a Clock extrapolates from its last reading of the wall clock, before it reads that again.
const wallValidFor = time.Millisecond

// Now returns the current time. Its monotonic part is exact. Its wall clock part can miss a clock step for up to wallValidFor.
func (c *Clock) Now() time.Time {
	if elapsed := time.Since(c.read); elapsed < wallValidFor {
		return c.read.Add(elapsed)
	}
	c.read = time.Now()
	return c.read
}
