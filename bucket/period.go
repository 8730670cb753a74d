package bucket

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A Period is how often a quota refills. Periods follow each other without a gap. They can be compared with ==.
type Period calendar.Period

// ErrZone is wrapped by every error about the name of a time zone.
var ErrZone = calendar.ErrZone

// Every returns periods of the fixed length d, counted from 1970-01-01 UTC.
func Every(d time.Duration) (Period, error) {
	p, err := calendar.Every(d)
	return Period(p), err
}

// Calendar returns the days, weeks, months or years of a time zone, which is UTC if zone is "". Weeks begin on Monday.
func Calendar(unit, zone string) (Period, error) {
	p, err := calendar.InZone(unit, zone)
	return Period(p), err
}

// String returns a text such as 15m0s or "day Europe/Berlin".
func (p Period) String() string { return calendar.Period(p).String() }

// A PeriodID identifies a period of a quota. It is a time within the period's first millisecond, in Unix nanoseconds.
// Among the current periods of several quotas, the greatest id lies within all of them, so it can identify them all.
// Zero means no period.
type PeriodID int64

// PeriodOf returns the id of the period between two times.
func PeriodOf(begin, end time.Time) PeriodID { return PeriodID(calendar.PeriodOf(begin, end)) }

// Append appends the id in the text form that clients see.
func (p PeriodID) Append(b []byte) []byte { return calendar.PeriodID(p).Append(b) }

// String returns the text that clients see, or "" for no period.
func (p PeriodID) String() string { return calendar.PeriodID(p).String() }

// ParsePeriodID parses a result of [PeriodID.String], and reports whether s is a valid id.
func ParsePeriodID(s string) (PeriodID, bool) {
	p, ok := calendar.ParsePeriodID(s)
	return PeriodID(p), ok
}

// A Clock is the wall clock that quotas and lockouts follow. The stores of one node share it.
type Clock calendar.Clock

// NewClock returns a clock that reads the time from a function: time.Now, or that of a test.
func NewClock(wall func() time.Time) *Clock { return (*Clock)(calendar.NewClock(wall)) }

// Machine returns the uncorrected time of this machine.
func (c *Clock) Machine() time.Time { return (*calendar.Clock)(c).Machine() }

// Now returns the corrected time.
func (c *Clock) Now() time.Time { return (*calendar.Clock)(c).Now() }

// Correct sets how far the system clock is ahead of the correct time. The clock then follows the system clock, less
// that offset.
func (c *Clock) Correct(ahead time.Duration) { (*calendar.Clock)(c).Correct(ahead) }

// Set sets the correct time. The clock then advances with the monotonic clock, and ignores jumps of the system clock.
func (c *Clock) Set(now time.Time) { (*calendar.Clock)(c).Set(now) }

// Rewind clears the value of [Clock.Latest] if it lies in the future.
func (c *Clock) Rewind() { (*calendar.Clock)(c).Rewind() }

// Latest returns the start of the latest quota period that has begun, in Unix nanoseconds. A node that takes over
// buckets needs it in case its own clock is behind: a period that has ended must not begin again.
func (c *Clock) Latest() int64 { return (*calendar.Clock)(c).Latest() }

// Heard records the [Clock.Latest] that was received from another node, or saved before a restart. A value more than a
// day ahead comes from a wrong clock, and is ignored.
func (c *Clock) Heard(latest int64) { (*calendar.Clock)(c).Observe(latest) }

// Forget clears the value of [Clock.Latest] if it is more than a day ahead, and so came from a wrong clock. It reports
// whether it did.
func (c *Clock) Forget() bool { return (*calendar.Clock)(c).Forget() }
