package calendar

import (
	"strconv"
	"strings"
	"time"
)

// A PeriodID identifies a period by a time within its first millisecond, in Unix nanoseconds. So among the current
// periods of several quotas, the greatest id is a time that lies in all of them. The low bits encode the period's
// length, since the quota may have been given another period by the time a client sends the id back. Zero means no
// period.
type PeriodID int64

const (
	// lengthMask selects the bits that encode the length: a count of one of lengthUnits, rounded up. All ones stands
	// for a period that is too long for that.
	lengthMask = 1<<19 - 1
	maxUnits   = lengthMask / int64(len(lengthUnits))
	// earliestID is earlier than the time of any working clock. Smaller ids are invalid, so that a truncated id or an
	// ordinary word does not parse as a period.
	earliestID = int64(10 * 365 * 24 * time.Hour)
)

var lengthUnits = [...]time.Duration{time.Millisecond, time.Second, time.Minute, time.Hour}

// PeriodOf returns the id of the period between two times.
func PeriodOf(begin, end time.Time) PeriodID { return Span{begin.UnixNano(), end.UnixNano()}.ID() }

// ID returns the id of the period.
func (s Span) ID() PeriodID {
	length := int64(lengthMask)
	for i, unit := range lengthUnits {
		if count := (s.End-s.Begin-1)/int64(unit) + 1; count <= maxUnits {
			length = count*int64(len(lengthUnits)) + int64(i)
			break
		}
	}
	begin := max(s.Begin, earliestID)
	return PeriodID(begin + (length-begin)&lengthMask)
}

// EndedBy reports whether the period was over at a time, or in its last millisecond.
func (p PeriodID) EndedBy(t int64) bool {
	length, units := int64(p&lengthMask), int64(len(lengthUnits))
	return length != lengthMask && t-int64(p)+lengthMask >= length/units*int64(lengthUnits[length%units])
}

// Append appends the text that clients see.
func (p PeriodID) Append(b []byte) []byte { return strconv.AppendInt(append(b, 'p'), int64(p), 36) }

// String returns the text that clients see, or "" for no period.
func (p PeriodID) String() string {
	if p == 0 {
		return ""
	}
	return string(p.Append(make([]byte, 0, 16)))
}

// ParsePeriodID reads a text that [PeriodID.String] has returned for a period, and reports whether it is one.
func ParsePeriodID(s string) (PeriodID, bool) {
	n, err := strconv.ParseInt(strings.TrimPrefix(s, "p"), 36, 64)
	return PeriodID(n), err == nil && n >= earliestID && PeriodID(n).String() == s
}
