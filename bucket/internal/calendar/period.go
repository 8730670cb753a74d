// Package calendar has the periods of quotas, and the clock that they follow.
//
// A [Period] is a rule, such as "month Europe/Berlin". A [Span] is one of its periods, and a [PeriodID] names that for clients.
// Times are Unix nanoseconds, unless they are called monotonic.
package calendar

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // so that time zones are known on machines without them
)

// A Period is how often a quota refills. Periods follow each other without a gap. They can be
// compared with ==.
type Period struct {
	every time.Duration // fixed length, counted from 1970-01-01 UTC; 0 for calendar periods
	unit  string        // one of calendarUnits
	zone  string        // name of the time zone of a calendar period
	day   uint8         // billing day of a monthly period, or 0: see OnDay
}

// calendarUnits are the periods whose length depends on the calendar.
var calendarUnits = []string{"day", "week", "month", "year"}

// Bounds of periods that do not follow the calendar.
const (
	MinPeriod = time.Millisecond
	MaxPeriod = 100 * 365 * 24 * time.Hour
)

// ErrZone is wrapped by every error about the name of a time zone.
var ErrZone = errors.New("unknown time zone")

// Every returns periods of one length.
func Every(d time.Duration) (Period, error) {
	if d < MinPeriod || d > MaxPeriod {
		return Period{}, fmt.Errorf("%w: a period lasts from %v to 100 years", ErrLimit, MinPeriod)
	}
	return Period{every: d}, nil
}

// InZone returns the days, weeks, months or years of a time zone, which is UTC if zone is "". Weeks begin
// on Monday.
func InZone(unit, zone string) (Period, error) {
	if !slices.Contains(calendarUnits, unit) {
		return Period{}, fmt.Errorf("%w: a period is a day, week, month or year", ErrLimit)
	}
	if zone == "" {
		zone = time.UTC.String()
	}
	if _, err := zoneNamed(zone); err != nil {
		return Period{}, err
	}
	return Period{unit: unit, zone: zone}, nil
}

// zones caches the loaded time zones by name.
var zones sync.Map

func zoneNamed(name string) (*time.Location, error) {
	if known, ok := zones.Load(name); ok {
		return known.(*time.Location), nil
	}
	// "Local" differs from machine to machine, and a name must not be a path to some other file.
	loc, err := time.LoadLocation(name)
	forbidden := name == "" || name == "Local" || strings.ContainsAny(name, ". \x00")
	if err != nil || forbidden {
		return nil, fmt.Errorf("%w %q: expected %s", ErrZone, name, suggestZone(name))
	}
	zones.Store(name, loc)
	return loc, nil
}

// suggestZone returns the time zone that a misspelled name probably means, or else a text with examples.
func suggestZone(name string) string {
	words := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return r == '/' || r == '_' || r == ' ' })
	for i, word := range words {
		words[i] = strings.ToUpper(word[:1]) + word[1:]
	}
	for _, other := range []string{strings.ToUpper(name), strings.Join(words, "/"), strings.Replace(strings.Join(words, "_"), "_", "/", 1)} {
		_, err := time.LoadLocation(other)
		forbidden := other == "" || other == "Local" || strings.Contains(other, ".")
		if err == nil && !forbidden && other != name {
			return other
		}
	}
	return "a name such as Europe/Berlin or UTC"
}

// String returns the text that Parse reads, such as 15m0s or "day Europe/Berlin".
func (p Period) String() string {
	if p.every > 0 {
		return p.every.String()
	}
	return p.unit + " " + p.zone
}

// Parse reads the text of [Period.String].
func Parse(s string) (Period, error) {
	if unit, zone, ok := strings.Cut(s, " "); ok {
		return InZone(unit, zone)
	}
	d, err := time.ParseDuration(s)
	if err != nil {
		return Period{}, fmt.Errorf("%w: %w", ErrLimit, err)
	}
	return Every(d)
}

// A Span is one period, in Unix nanoseconds. End is exclusive.
type Span struct{ Begin, End int64 }

// Has reports whether a time lies in the period.
func (s Span) Has(t int64) bool { return s.Begin <= t && t < s.End }

// spans caches the last requested Span of each calendar Period. Computing one takes ten times as long as deciding a
// check, and nearly all checks need the current one.
var spans sync.Map

// At returns the period in which a time lies, given in Unix nanoseconds.
func (p Period) At(t int64) Span {
	if p.every > 0 {
		since := t % int64(p.every)
		if since < 0 {
			since += int64(p.every)
		}
		return Span{t - since, t - since + int64(p.every)}
	}
	if last, ok := spans.Load(p); ok {
		if s := last.(Span); s.Has(t) {
			return s
		}
	}
	s := p.find(t)
	spans.Store(p, s)
	return s
}

// Around is like At, but does not update the cache. Use it for times outside the current period.
func (p Period) Around(t int64) Span {
	if p.every > 0 {
		return p.At(t)
	}
	if last, ok := spans.Load(p); ok && last.(Span).Has(t) {
		return last.(Span)
	}
	return p.find(t)
}

// find returns the calendar period in which a time lies.
func (p Period) find(t int64) Span {
	loc, err := zoneNamed(p.zone)
	if err != nil {
		loc = time.UTC // cannot happen: InZone has found the zone
	}
	year, month, day := time.Unix(0, t).In(loc).Date()
	date := time.Date(year, month, day, 0, 0, 0, 0, time.UTC) // only a date, whatever the time zone
	switch p.unit {
	case "week":
		date = date.AddDate(0, 0, -(int(date.Weekday())+6)%7)
	case "month":
		date = p.dayIn(year, month)
		if date.Day() > day {
			date = p.dayIn(year, month-1)
		}
	case "year":
		date = date.AddDate(0, 0, 1-date.YearDay())
	}
	for s := (Span{Begin: dayBegins(date, loc)}); ; s.Begin = s.End {
		date = p.after(date)
		// The period may be over although local time shows its last day: if clocks are set back across midnight, that
		// day comes again.
		s.End = dayBegins(date, loc)
		if t < s.End {
			return s
		}
	}
}

// after returns the first day of the next calendar period.
func (p Period) after(first time.Time) time.Time {
	switch p.unit {
	case "day":
		return first.AddDate(0, 0, 1)
	case "week":
		return first.AddDate(0, 0, 7)
	case "month":
		return p.dayIn(first.Year(), first.Month()+1)
	}
	return first.AddDate(1, 0, 0)
}

// dayIn returns the date on which a monthly period begins in a month.
func (p Period) dayIn(year int, month time.Month) time.Time {
	last := time.Date(year, month+1, 0, 0, 0, 0, 0, time.UTC)
	return last.AddDate(0, 0, min(max(int(p.day), 1)-last.Day(), 0))
}

// lastYear is the last one whose end can be written in Unix nanoseconds.
const lastYear = 2261

// dayBegins returns the first moment at which the clocks of a time zone show a date, or a later one. Midnight
// may be missing on that day, or come twice, and some zones have left out a whole day.
func dayBegins(date time.Time, loc *time.Location) int64 {
	if date.Year() > lastYear {
		return math.MaxInt64
	}
	t := date.Add(-26 * time.Hour).In(loc) // early enough that no time zone has reached the date
	for {
		_, offset := t.Zone()
		_, end := t.ZoneBounds() // the offset is valid until end
		if !end.IsZero() && !end.After(t) {
			// After 2037, on the last day of a leap year, ZoneBounds returns an end that is not after t.
			end = t.Add(time.Hour)
		}
		at := date.Add(-time.Duration(offset) * time.Second)
		if at.Before(t) {
			at = t
		}
		if end.IsZero() || at.Before(end) {
			return at.UnixNano()
		}
		t = end
	}
}

// CurrentLength returns how long the current period is. Every check of a quota needs that, so it reads the clock only for
// calendar periods.
func (p Period) CurrentLength(c *Clock) time.Duration {
	if p.every > 0 {
		return p.every
	}
	current := p.At(c.UnixNano())
	return time.Duration(current.End - current.Begin)
}

// Length returns an upper bound for the length of one of these periods.
func (p Period) Length() time.Duration {
	const day = 24 * time.Hour
	switch p.unit { // the bounds allow for clocks being set back, as at the end of daylight saving time
	case "day":
		return day + 2*time.Hour
	case "week":
		return 8 * day
	case "month":
		if p.day != 0 {
			return 63 * day // after a change of the billing day
		}
		return 32 * day
	case "year":
		return 367 * day
	}
	return p.every
}

// ErrLimit is wrapped by every error that says why a limit cannot be represented.
var ErrLimit = errors.New("limit cannot be represented")

// maxRuleShift is the most by which an update of time zone data moves a midnight.
const maxRuleShift = int64(3 * time.Hour)

// Align corrects the end of a period that may have been computed with another version of the time zone data. It returns
// the boundary of p within maxRuleShift of end, or end itself if there is none.
func (p Period) Align(end int64) int64 {
	if p.every > 0 || end <= 0 || end == math.MaxInt64 {
		return end
	}
	if s := p.At(end - maxRuleShift - 1); s.End-end <= maxRuleShift {
		return s.End
	}
	return end
}
