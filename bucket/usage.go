package bucket

import (
	"strconv"
	"strings"
	"time"
)

// Usage is what a key has used of a quota. It is zero for other limits.
type Usage struct {
	Used   int64 // tokens; above the quota after a charge, or after the quota was lowered
	Period PeriodID
}

// A PeriodID names a period by a time just after its begin, in Unix nanoseconds. So of the current periods of several
// quotas, the greatest id names them all. Zero names none.
type PeriodID int64

// PeriodAt returns the id of the period of a quota in which a time lies.
func (l Limit) PeriodAt(t time.Time) PeriodID {
	return PeriodID(l.kind.Value().period.at(t.UnixNano()).begin + 1)
}

// Misses reports whether the take is a refund for another period of the quota l than the one at now. It then
// changes nothing.
func (t *Take) Misses(l Limit, now time.Time) bool {
	if t.Period == 0 || t.Op() != OpRefund || !l.IsQuota() {
		return false
	}
	present := l.kind.Value().period.at(now.UnixNano())
	return int64(t.Period) < present.begin || int64(t.Period) >= present.end
}

// misses is Misses for the limit and period of a bucket.
func (b *entry) misses(t *Take) bool {
	return t.Period != 0 && t.Misses(b.rule.Value().Limit, time.Unix(0, b.level.at-1))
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
	// Periods begin in 1970 or, by any working clock, years later. So a cut id or a word is no period.
	const earliest = int64(10 * 365 * 24 * time.Hour)
	return PeriodID(n), err == nil && (n == 1 || n > earliest) && PeriodID(n).String() == s
}
