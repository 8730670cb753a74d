package calendar

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tokenring/tokenring/test/support/property"
)

func period(t testing.TB, text string) Period {
	t.Helper()
	p, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPeriods(t *testing.T) {
	for _, c := range []struct{ period, at, begin, end string }{
		{"15m0s", "2026-03-01T10:07:00Z", "2026-03-01T10:00:00Z", "2026-03-01T10:15:00Z"},
		{"720h0m0s", "1970-01-30T23:59:59.999999999Z", "1970-01-01T00:00:00Z", "1970-01-31T00:00:00Z"},
		{"1h0m0s", "1969-12-31T23:30:00Z", "1969-12-31T23:00:00Z", "1970-01-01T00:00:00Z"},
		{"day UTC", "2028-02-29T12:00:00Z", "2028-02-29T00:00:00Z", "2028-03-01T00:00:00Z"},
		{"day Europe/Berlin", "2026-03-29T12:00:00Z", "2026-03-28T23:00:00Z", "2026-03-29T22:00:00Z"},  // 23 hours
		{"day Europe/Berlin", "2026-10-25T12:00:00Z", "2026-10-24T22:00:00Z", "2026-10-25T23:00:00Z"},  // 25 hours
		{"week Europe/Berlin", "2026-03-29T12:00:00Z", "2026-03-22T23:00:00Z", "2026-03-29T22:00:00Z"}, // a Sunday
		{"week UTC", "2026-03-30T00:00:00Z", "2026-03-30T00:00:00Z", "2026-04-06T00:00:00Z"},           // a Monday
		{"month UTC", "2028-02-29T23:59:59Z", "2028-02-01T00:00:00Z", "2028-03-01T00:00:00Z"},
		{"month Asia/Tokyo", "2026-12-31T15:00:00Z", "2026-12-31T15:00:00Z", "2027-01-31T15:00:00Z"},
		{"year America/New_York", "2027-01-01T04:59:59Z", "2026-01-01T05:00:00Z", "2027-01-01T05:00:00Z"},
		{"year UTC", "2028-12-31T23:00:00Z", "2028-01-01T00:00:00Z", "2029-01-01T00:00:00Z"},
		// Midnight is missing: clocks go from 23:59 to 01:00.
		{"day Africa/Cairo", "2026-04-24T12:00:00Z", "2026-04-23T22:00:00Z", "2026-04-24T21:00:00Z"},
		// The hour before midnight comes twice, at the end of a day.
		{"day Africa/Cairo", "2026-10-29T21:30:00Z", "2026-10-28T21:00:00Z", "2026-10-29T22:00:00Z"},
		// Samoa has left out 2011-12-30.
		{"day Pacific/Apia", "2011-12-30T09:59:59Z", "2011-12-29T10:00:00Z", "2011-12-30T10:00:00Z"},
		{"day Pacific/Apia", "2011-12-30T10:00:00Z", "2011-12-30T10:00:00Z", "2011-12-31T10:00:00Z"},
	} {
		at, _ := time.Parse(time.RFC3339Nano, c.at)
		got := period(t, c.period).At(at.UnixNano())
		begin, end := time.Unix(0, got.Begin).UTC().Format(time.RFC3339), time.Unix(0, got.End).UTC().Format(time.RFC3339)
		if begin != c.begin || end != c.end {
			t.Errorf("%s: %s lies from %s to %s, want from %s to %s", c.period, c.at, begin, end, c.begin, c.end)
		}
	}
}

// Periods cover all time once, in every zone and over many years. Each begins with a new date, and no clock of
// the zone shows that date earlier.
func TestPeriodsFollowEachOther(t *testing.T) {
	names := []string{
		"UTC", "Europe/Berlin", "America/New_York", "America/St_Johns", "America/Havana", "America/Sao_Paulo", "Asia/Kolkata",
		"Asia/Beirut", "Asia/Gaza", "Africa/Cairo", "Australia/Lord_Howe", "Pacific/Apia", "Pacific/Kwajalein", "Antarctica/Troll",
	}
	first, last := time.Date(1975, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2060, 1, 1, 0, 0, 0, 0, time.UTC)
	property.Check(t, func(t *rapid.T) {
		zone, unit := rapid.SampledFrom(names).Draw(t, "zone"), rapid.SampledFrom(calendarUnits).Draw(t, "unit")
		p, err := InZone(unit, zone)
		if err != nil {
			t.Fatal(err)
		}
		loc, _ := zoneNamed(zone)
		s := p.find(rapid.Int64Range(first.UnixNano(), last.UnixNano()).Draw(t, "time"))
		for range 150 {
			if s.End-s.Begin <= 0 || time.Duration(s.End-s.Begin) > p.Length() {
				t.Fatalf("%v from %v lasts %v", p, time.Unix(0, s.Begin).In(loc), time.Duration(s.End-s.Begin))
			}
			for _, inside := range []int64{s.Begin, s.Begin + (s.End-s.Begin)/2, s.End - 1} {
				if got := p.find(inside); got != s {
					t.Fatalf("%v: %v lies in %v, and in %v", p, time.Unix(0, inside).In(loc), s, got)
				}
			}
			before, begins := time.Unix(0, s.Begin-1).In(loc), time.Unix(0, s.Begin).In(loc)
			if before.Format(time.DateOnly) >= begins.Format(time.DateOnly) {
				t.Fatalf("%v begins at %v, on the same day as the moment before", p, begins)
			}
			s = p.find(s.End)
		}
	})
}

func TestPeriodsThatCannotBe(t *testing.T) {
	for _, text := range []string{
		"", "0s", "-1h", "1us", "999999h", "day", "day ", "day Local", "day Mars/Olympus", "day ../../etc/passwd", "fortnight UTC", "day UTC\x00",
	} {
		if p, err := Parse(text); err == nil && text != "day " {
			t.Errorf("%q is taken for %v", text, p)
		}
	}
	if p := period(t, "day "); p != period(t, "day UTC") {
		t.Errorf("a period without a time zone is %v, want UTC", p)
	}
}
