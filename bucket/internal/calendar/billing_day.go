package calendar

import "time"

// This file determines where a quota's period begins and ends after its billing day or its time zone has changed.

// Bounds on the length of a month. A change of the time zone shifts a period by less than zoneShift.
const (
	shortestMonth = int64(27 * 24 * time.Hour)
	LongestMonth  = int64(32 * 24 * time.Hour)
	zoneShift     = int64(22 * time.Hour)
)

// Overlaps reports whether s is a monthly period that ends inside month, as happens if the two have different billing
// days. An end that only a change of the time zone has shifted does not count.
func (s Span) Overlaps(month Span) bool {
	return s.End-s.Begin >= shortestMonth && s.End-month.Begin > zoneShift && s.End < month.End
}

// Follows reports whether no whole period lies between previous and s. A change of the time zone can leave a gap of
// some hours between them.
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

// Counterpart returns the period of p that is the same day, week, month or year as s, which is from another time zone.
// ok is false if there is none.
func (p Period) Counterpart(s Span) (_ Span, ok bool) {
	o := p.Around(s.End - min((s.End-s.Begin)/2, zoneShift) - 1)
	return o, s.Matches(o)
}

// Following returns the period for the time t, for a bucket whose previous period is known. If the billing day or the
// time zone has changed, the previous period may already cover part of the one that contains t. The result is then the
// next period, so that the bucket does not get the same quota twice.
func (p Period) Following(previous Span, t int64) Span {
	s := p.At(t)
	dayChanged := p.day != 0 && previous.Overlaps(s)
	zoneChanged := previous.End < s.End && previous.Matches(s)
	if dayChanged || zoneChanged {
		s = p.Around(s.End)
	}
	return p.Joined(previous, s)
}

// Joined extends s back to the end of previous, if the gap between them is only due to a change of the billing day.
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
