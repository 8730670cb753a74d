package calendar

import (
	"strconv"
	"strings"
	"time"
)

// A PeriodID names a period by a time in its first millisecond, in Unix nanoseconds. So of the current periods of several
// quotas, the greatest id names them all. The low bits have the length of the period, since the quota may have another
// one when the id comes back. Zero names none.
type PeriodID int64

const (
	// The length is a count of one of lengthUnits, rounded up. The largest one stands for any longer period.
	lengthMask = 1<<19 - 1
	maxUnits   = lengthMask / int64(len(lengthUnits))
	// earliestID is before the time of any working clock. So a cut id or a word is no period.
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
