package calendar

import "time"

// This file says where a period begins and ends after its billing day or its time zone has changed.

// Months differ in length, and an edit of the time zone shifts them by less than zoneShift.
const (
	shortestMonth = int64(27 * 24 * time.Hour)
	LongestMonth  = int64(32 * 24 * time.Hour)
	zoneShift     = int64(22 * time.Hour)
)

// Overlaps reports whether s is a billing period that ends within a month of another billing day.
func (s Span) Overlaps(month Span) bool {
	return s.End-s.Begin >= shortestMonth && s.End-month.Begin > zoneShift && s.End < month.End
}

// Follows reports whether s is the period after another. An edit of the time zone can leave some hours between them.
func (s Span) Follows(previous Span) bool {
	shorter, longer := min(s.End-s.Begin, previous.End-previous.Begin), max(s.End-s.Begin, previous.End-previous.Begin)
	similarLength := longer/3 < shorter
	smallGap := s.Begin-previous.End <= min(zoneShift, shorter-int64(2*time.Hour))
	return s.Begin <= previous.End || (similarLength && smallGap)
}

// Matches reports whether two periods are the same day, week, month or year, each in its own time zone.
func (s Span) Matches(o Span) bool {
	const hour = int64(time.Hour)
	shorter, longer := min(s.End-s.Begin, o.End-o.Begin), max(s.End-s.Begin, o.End-o.Begin)
	sameLength := shorter >= 23*hour && longer-shorter <= 2*hour // apart from daylight saving time
	bothMonths := shorter >= shortestMonth && longer < 2*LongestMonth
	maxShift := min(shorter/2, zoneShift)
	endTogether := -maxShift <= o.End-s.End && o.End-s.End < maxShift
	return (sameLength || bothMonths) && endTogether
}

// Counterpart returns the period that matches one of another time zone.
func (p Period) Counterpart(s Span) (_ Span, ok bool) {
	o := p.Around(s.End - min((s.End-s.Begin)/2, zoneShift) - 1)
	return o, s.Matches(o)
}

// Following returns the period in which a time lies, for a bucket whose previous period is known.
func (p Period) Following(previous Span, t int64) Span {
	s := p.At(t)
	dayChanged := p.day != 0 && previous.Overlaps(s)
	zoneChanged := previous.End < s.End && previous.Matches(s)
	if dayChanged || zoneChanged {
		s = p.Around(s.End)
	}
	return p.Joined(previous, s)
}

// Joined lets a period begin where the previous one has ended, if only a change of the billing day lies between them.
func (p Period) Joined(previous, s Span) Span {
	gapUnderAMonth := previous.End < s.Begin && previous.End > s.Begin-LongestMonth
	if p.day != 0 && gapUnderAMonth && previous.Overlaps(p.find(s.Begin-1)) {
		s.Begin = previous.End
	}
	return s
}

// Monthly reports whether the periods are calendar months, which can have a billing day.
func (p Period) Monthly() bool { return p.unit == "month" }

// Day returns the billing day, or 0.
func (p Period) Day() int { return int(p.day) }

// OnDay returns monthly periods that begin on a day from 1 to 31, or on the last day of a shorter month.
func (p Period) OnDay(day int) Period {
	p.day = uint8(day)
	return p
}
