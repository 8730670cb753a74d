package datadir

import "time"

// A Clock is one reading of the machine's clocks.
type Clock struct {
	Boot string        // the kernel's boot id; empty if the system has none
	Up   time.Duration // uptime, including suspension
	Wall time.Time
}

// since returns the time elapsed since then. Unless the machine has rebooted, it uses the uptime, which cannot be set. It
// returns 0 if the clock went backwards, so that buckets do not refill.
func (c Clock) since(then Clock) time.Duration {
	if c.Boot != "" && c.Boot == then.Boot {
		return max(0, c.Up-then.Up)
	}
	return max(0, c.Wall.Sub(then.Wall))
}
