package decisions

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// onDay returns a step of a monthly quota of 10 with a billing day, or without one for day 0. Start is on 1 January of a leap
// year.
func onDay(day int, s Step) Step {
	s.Kind, s.Rule, s.Billing.AnchorDay, s.Planned = "quota month UTC", burst(10), day, day != 0
	return s
}

func billingDays() []Case {
	return []Case{
		{"a month begins on the billing day", []Step{
			onDay(17, Step{Cost: 10, Want: yes(10, 0, 16*day)}),
			onDay(17, Step{Cost: 1, After: 16*day - us, Want: no(10, 0, us, us)}),
			onDay(17, Step{Cost: 10, After: us, Want: yes(10, 0, 31*day)}),
		}},
		{"a short month ends on its last day", []Step{
			onDay(31, Step{Cost: 10, After: 30 * day, Want: yes(10, 0, 29*day)}),
			onDay(31, Step{Cost: 10, After: 29 * day, Want: yes(10, 0, 31*day)}),
			onDay(31, Step{Cost: 10, After: 31 * day, Want: yes(10, 0, 30*day)}),
		}},
		{"a used period keeps its end, and the next one is longer than a month", []Step{
			onDay(1, Step{Cost: 9, Want: yes(10, 1, 31*day)}),
			onDay(17, Step{Cost: 1, Want: yes(10, 0, 31*day)}),
			onDay(17, Step{Cost: 1, After: 16 * day, Want: no(10, 0, 15*day, 15*day)}),
			onDay(17, Step{Cost: 10, After: 15 * day, Want: yes(10, 0, 45*day)}), // until 17 March
			onDay(17, Step{Cost: 1, After: 16 * day, Want: no(10, 0, 29*day, 29*day)}),
			onDay(17, Step{Cost: 1, After: 29 * day, Want: yes(10, 9, 31*day)}),
		}},
		{"an idle key remembers its last period", []Step{
			onDay(1, Step{Cost: 1, Want: yes(10, 9, 31*day)}),
			onDay(28, Step{Cost: 1, After: 57 * day, Want: yes(10, 9, 30*day)}), // on 27 February, until 28 March
		}},
		{"a reset does not forget the last period", []Step{
			onDay(1, Step{Cost: 1, Want: yes(10, 9, 31*day)}),
			onDay(1, Step{Cost: 1, After: 31 * day, Want: yes(10, 9, 29*day)}),
			onDay(1, Step{Cost: bucket.Reset, Want: yes(10, 10, 29*day)}),
			onDay(2, Step{Cost: 1, Want: yes(10, 9, 30*day)}),
		}},
		{"a period whose usage was refunded counts as the last one", []Step{
			onDay(1, Step{Cost: 3, Want: yes(10, 7, 31*day)}),
			onDay(1, Step{Cost: -3, Want: yes(10, 10, 31*day)}),
			onDay(17, Step{Cost: 1, After: 31 * day, Want: yes(10, 9, 45*day)}),
		}},
		{"a period whose usage was reset counts as the last one", []Step{
			onDay(1, Step{Cost: 10, Want: yes(10, 0, 31*day)}),
			onDay(1, Step{Cost: bucket.Reset, Want: yes(10, 10, 31*day)}),
			onDay(17, Step{Cost: 1, After: 31 * day, Want: yes(10, 9, 45*day)}),
		}},
		{"a peek or a denial does not fix the billing day", []Step{
			onDay(5, Step{Want: yes(10, 10, 4*day)}),
			onDay(9, Step{Cost: 11, Want: no(10, 10, never, 8*day)}),
			onDay(17, Step{Cost: 1, Want: yes(10, 9, 16*day)}),
			onDay(5, Step{Want: yes(10, 9, 16*day)}),
		}},
		{"a limit that gets billing days keeps the calendar month that has begun", []Step{
			onDay(0, Step{Version: 1, Cost: 9, Want: yes(10, 1, 31*day)}),
			onDay(17, Step{Version: 2, Edited: day, After: day, Cost: 1, Want: yes(10, 0, 30*day)}),
			onDay(17, Step{Version: 2, Edited: day, After: 30 * day, Cost: 1, Want: yes(10, 9, 45*day)}),
		}},
		{"a limit that loses its billing days keeps the period that has begun", []Step{
			onDay(17, Step{Version: 1, After: 16 * day, Cost: 9, Want: yes(10, 1, 31*day)}),
			onDay(0, Step{Version: 2, Edited: 17 * day, After: day, Cost: 1, Want: yes(10, 0, 30*day)}),
			onDay(0, Step{Version: 2, Edited: 17 * day, After: 20 * day, Cost: 1, Want: no(10, 0, 10*day, 10*day)}),
		}},
	}
}

// billingEdits has the cases in which one edit changes both the period and the billing day.
func billingEdits() []Case {
	inBerlin := func(s Step) Step {
		s.Kind, s.Version, s.Edited = "quota month Europe/Berlin", 2, 40*day
		return s
	}
	return []Case{
		{"a full refund leaves a period that an edit has laid over the previous one", []Step{
			onDay(1, Step{Version: 1, Cost: 1, Want: yes(10, 9, 31*day)}),
			onDay(1, Step{Version: 1, After: 31 * day, Cost: 1, Want: yes(10, 9, 29*day)}),
			inBerlin(onDay(29, Step{After: 9 * day, Cost: -1, Want: yes(10, 10, 19*day-time.Hour)})),
			inBerlin(onDay(5, Step{After: 20 * day, Cost: 1, Want: yes(10, 9, 4*day-time.Hour)})), // on 1 March
		}},
		{"a refund does not count as a take when an edit changes the period", []Step{
			{Kind: "quota week UTC", Rule: burst(10), Version: 1, After: 2 * day, Cost: -1, Want: yes(10, 10, 4*day)},
			onDay(2, Step{Version: 2, Edited: sec, Cost: 11, Want: no(10, 10, never, 30*day)}),
			onDay(17, Step{Version: 2, Edited: sec, After: 31 * day, Cost: 1, Want: yes(10, 9, 14*day)}),
		}},
		{"a day that ends with a calendar month moves to the billing day", []Step{
			{Kind: "quota day UTC", Rule: burst(10), Version: 1, After: 30 * day, Cost: 9, Want: yes(10, 1, day)},
			onDay(17, Step{Version: 2, Edited: 30 * day, Cost: 1, Want: yes(10, 0, 17*day)}),
		}},
		{"a month with a billing day moves to the calendar month of another time zone", []Step{
			onDay(17, Step{Version: 1, Cost: 9, Want: yes(10, 1, 16*day)}),
			{Kind: "quota month Europe/Berlin", Rule: burst(10), Version: 2, Edited: day, After: day, Cost: 1, Want: yes(10, 0, 30*day-time.Hour)},
		}},
	}
}

func billedRefunds() []Case {
	const jan17, feb1, feb17, mar17 time.Duration = 16 * day, 31 * day, 47 * day, 76 * day
	return []Case{
		{"a refund goes by the period of the bucket, not by the billing day that the refund names", []Step{
			onDay(17, Step{After: jan17, Cost: 10, Want: yes(10, 0, 31*day)}),
			onDay(1, Step{After: 20 * day, Cost: -3, Period: jan17, Until: feb17, Want: yes(10, 3, 11*day)}),
			onDay(17, Step{After: 11 * day, Cost: 10, Want: yes(10, 0, 29*day)}),
			onDay(1, Step{Cost: -3, Period: jan17, Until: feb17, Want: yes(10, 0, 29*day)}),
			onDay(1, Step{Cost: -3, Period: feb1, Want: yes(10, 0, 29*day)}),
		}},
		{"a refund names a period that is longer than a month", []Step{
			onDay(1, Step{Cost: 10, Want: yes(10, 0, 31*day)}),
			onDay(17, Step{After: feb1, Cost: 10, Want: yes(10, 0, 45*day)}),
			onDay(17, Step{After: 40 * day, Cost: -3, Period: feb1, Until: mar17, Want: yes(10, 3, 5*day)}),
			onDay(17, Step{Cost: -3, Period: us, Want: yes(10, 3, 5*day)}),
		}},
	}
}
