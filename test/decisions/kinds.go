package decisions

import (
	"slices"
	"time"
)

// Kinds returns the part of the table for all but plain rates. Its cases begin at Start, since periods
// depend on the date.
func Kinds() []Case {
	return slices.Concat(quotas(), quotaEdges(), places(), replaced(), operations(), edits(),
		ratePlans(), otherPlans(), expiries(), billingDays(), billedRefunds(), billingEdits(), missedEdits(),
		windows(), windowEdits(), reservations(), reservationEdits(), lockouts(), lockoutEdits(), dryRuns())
}

func burst(n int64) Rule { return Rule{Burst: n} }

func quotas() []Case {
	const daily, berlin, minutes = "quota day UTC", "quota day Europe/Berlin", "quota 1m0s"
	return []Case{
		{"all of a quota comes back when the period ends, and nothing before", []Step{
			{Kind: daily, Rule: burst(3), Cost: 2, Want: yes(3, 1, day)},
			{Kind: daily, Rule: burst(3), Cost: 2, After: 23 * time.Hour, Want: no(3, 1, time.Hour, time.Hour)},
			{Kind: daily, Rule: burst(3), Cost: 1, Want: yes(3, 0, time.Hour)},
			{Kind: daily, Rule: burst(3), Cost: 1, After: time.Hour - us, Want: no(3, 0, us, us)},
			{Kind: daily, Rule: burst(3), Cost: 3, After: us, Want: yes(3, 0, day)},
		}},
		{"a day of another time zone", []Step{
			{Kind: berlin, Rule: burst(1), Cost: 1, Want: yes(1, 0, 23*time.Hour)},
			{Kind: berlin, Rule: burst(1), Cost: 1, After: 23*time.Hour - us, Want: no(1, 0, us, us)},
			{Kind: berlin, Rule: burst(1), Cost: 1, After: us, Want: yes(1, 0, day)},
		}},
		{"days of 23 and 25 hours", []Step{
			{Kind: berlin, Rule: burst(1), Cost: 1, After: 89*day - time.Hour, Want: yes(1, 0, 23*time.Hour)}, // 30 March
			{Kind: berlin, Rule: burst(1), Cost: 1, After: 23 * time.Hour, Want: yes(1, 0, day)},
			{Kind: berlin, Rule: burst(1), Cost: 1, After: 209 * day, Want: yes(1, 0, 25*time.Hour)}, // 26 October
			{Kind: berlin, Rule: burst(1), Cost: 1, After: 25*time.Hour - us, Want: no(1, 0, us, us)},
		}},
		{"weeks begin on Monday, months and years have their own length", []Step{
			{Kind: "quota week UTC", Rule: burst(9), Cost: 1, Want: yes(9, 8, 6*day)},
			{Kind: "quota week UTC", Rule: burst(9), Cost: 1, After: 6 * day, Want: yes(9, 8, 7*day)},
		}},
		{"a month with a leap day", []Step{
			{Kind: "quota month UTC", Rule: burst(9), Cost: 1, After: 31 * day, Want: yes(9, 8, 29*day)},
			{Kind: "quota month UTC", Rule: burst(9), Cost: 1, After: 28 * day, Want: yes(9, 7, day)},
			{Kind: "quota month UTC", Rule: burst(9), Cost: 1, After: day, Want: yes(9, 8, 31*day)},
		}},
		{"a leap year", []Step{
			{Kind: "quota year UTC", Rule: burst(9), Cost: 1, Want: yes(9, 8, 366*day)},
			{Kind: "quota year UTC", Rule: burst(9), Cost: 1, After: 366 * day, Want: yes(9, 8, 365*day)},
		}},
		{"periods of one length follow the clock, not the first check", []Step{
			{Kind: minutes, Rule: burst(2), Cost: 2, After: 50 * sec, Want: yes(2, 0, 10*sec)},
			{Kind: minutes, Rule: burst(2), Cost: 2, After: 10 * sec, Want: yes(2, 0, time.Minute)},
		}},
		{"years of silence are one full quota", []Step{
			{Kind: minutes, Rule: burst(2), Cost: 2, Want: yes(2, 0, time.Minute)},
			{Kind: minutes, Rule: burst(2), Cost: 2, After: 20 * year, Want: yes(2, 0, time.Minute)},
			{Kind: minutes, Rule: burst(2), Cost: 1, Want: no(2, 0, time.Minute, time.Minute)},
		}},
	}
}

func quotaEdges() []Case {
	const minutes = "quota 1m0s"
	return []Case{
		{"an unused quota runs to the end of its period too", []Step{
			{Kind: minutes, Rule: burst(2), After: 20 * sec, Want: yes(2, 2, 40*sec)},
			{Kind: minutes, Rule: burst(2), Cost: 3, Want: no(2, 2, never, 40*sec)},
		}},
		{"tokens of a quota can be given back", []Step{
			{Kind: minutes, Rule: burst(5), Cost: 4, Want: yes(5, 1, time.Minute)},
			{Kind: minutes, Rule: burst(5), Cost: -2, Want: yes(5, 3, time.Minute)},
			{Kind: minutes, Rule: burst(5), Cost: -9, Want: yes(5, 5, time.Minute)},
			{Kind: minutes, Rule: burst(5), Cost: 5, Want: yes(5, 0, time.Minute)},
		}},
		{"the debt of a quota is forgiven when the period ends", []Step{
			{Kind: minutes, Rule: burst(5), Cost: 4, Want: yes(5, 1, time.Minute)},
			{Kind: minutes, Rule: burst(5), Cost: 6, Charge: true, Want: no(5, 0, time.Minute, time.Minute)},
			{Kind: minutes, Rule: burst(5), Cost: 1, After: 59 * sec, Want: no(5, 0, sec, sec)},
			{Kind: minutes, Rule: burst(5), Cost: 5, After: sec, Want: yes(5, 0, time.Minute)},
		}},
		{"a larger and a smaller quota keep what was used", []Step{
			{Kind: minutes, Rule: burst(5), Version: 1, Cost: 4, Want: yes(5, 1, time.Minute)},
			{Kind: minutes, Rule: burst(9), Version: 2, Cost: 1, Want: yes(9, 4, time.Minute)},
			{Kind: minutes, Rule: burst(3), Version: 3, Cost: 1, Want: no(3, 0, time.Minute, time.Minute)},
		}},
		{"another period keeps what was used until it ends", []Step{
			{Kind: minutes, Rule: burst(5), Version: 1, Cost: 4, Want: yes(5, 1, time.Minute)},
			{Kind: "quota 1h0m0s", Rule: burst(5), Version: 2, Cost: 1, Want: yes(5, 0, time.Hour)},
			{Kind: "quota 1h0m0s", Rule: burst(5), Version: 2, Cost: 1, After: 2 * time.Minute, Want: no(5, 0, 58*time.Minute, 58*time.Minute)},
			{Kind: minutes, Rule: burst(5), Version: 3, Cost: 1, Want: no(5, 0, time.Minute, time.Minute)},
			{Kind: minutes, Rule: burst(5), Version: 3, Cost: 1, After: time.Minute, Want: yes(5, 4, time.Minute)},
		}},
	}
}

func places() []Case {
	const held = "hold 1m0s"
	return []Case{
		{"a place is free again when it is given back or its lease runs out", []Step{
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'a', Want: yes(2, 1, time.Minute)},
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'b', After: 10 * sec, Want: yes(2, 0, time.Minute)},
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'c', Want: no(2, 0, 50*sec, time.Minute)},
			{Kind: held, Rule: burst(2), Cost: -1, Lease: 'b', Want: yes(2, 1, 50*sec)},
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'c', Want: yes(2, 0, time.Minute)},
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'd', After: 50*sec - us, Want: no(2, 0, us, 10*sec+us)},
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'd', After: us, Want: yes(2, 0, time.Minute)},
		}},
		{"a check that is sent twice takes one place", []Step{
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'a', Want: yes(2, 1, time.Minute)},
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'a', Want: yes(2, 1, time.Minute)},
		}},
		{"a renewed lease runs from now on", []Step{
			{Kind: held, Rule: burst(1), Cost: 1, Lease: 'a', Want: yes(1, 0, time.Minute)},
			{Kind: held, Rule: burst(1), Lease: 'a', After: 59 * sec, Want: yes(1, 0, time.Minute)},
			{Kind: held, Rule: burst(1), Cost: 1, Lease: 'b', After: 59 * sec, Want: no(1, 0, sec, sec)},
			{Kind: held, Rule: burst(1), After: sec, Want: yes(1, 1, 0)},
		}},
		{"a lease that is over is neither renewed nor given back", []Step{
			{Kind: held, Rule: burst(1), Lease: 'a', Want: no(1, 1, 0, 0)},
			{Kind: held, Rule: burst(1), Cost: 1, Lease: 'a', Want: yes(1, 0, time.Minute)},
			{Kind: held, Rule: burst(1), Lease: 'a', After: time.Minute, Want: no(1, 1, 0, 0)},
			{Kind: held, Rule: burst(1), Cost: -1, Lease: 'a', Want: no(1, 1, 0, 0)},
			{Kind: held, Rule: burst(1), Cost: 1, Lease: 'b', Want: yes(1, 0, time.Minute)},
			{Kind: held, Rule: burst(1), Cost: -1, Lease: 'a', Want: no(1, 0, time.Minute, time.Minute)},
		}},
		{"fewer places wait until enough leases are over", []Step{
			{Kind: held, Rule: burst(3), Version: 1, Cost: 1, Lease: 'a', Want: yes(3, 2, time.Minute)},
			{Kind: held, Rule: burst(3), Version: 1, Cost: 1, Lease: 'b', After: sec, Want: yes(3, 1, time.Minute)},
			{Kind: held, Rule: burst(3), Version: 1, Cost: 1, Lease: 'c', After: sec, Want: yes(3, 0, time.Minute)},
			{Kind: held, Rule: burst(1), Version: 2, Cost: 1, Lease: 'd', After: sec, Want: no(1, 0, 59*sec, 59*sec)},
			{Kind: held, Rule: burst(2), Version: 3, Cost: 1, Lease: 'd', Want: no(2, 0, 58*sec, 59*sec)},
		}},
		{"another hold counts for new leases", []Step{
			{Kind: held, Rule: burst(2), Version: 1, Cost: 1, Lease: 'a', Want: yes(2, 1, time.Minute)},
			{Kind: "hold 1h0m0s", Rule: burst(2), Version: 2, Cost: 1, Lease: 'b', Want: yes(2, 0, time.Hour)},
			{Kind: "hold 1h0m0s", Rule: burst(2), Version: 2, After: time.Minute, Want: yes(2, 1, 59*time.Minute)},
		}},
		{"a reset gives all places back", []Step{
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'a', Want: yes(2, 1, time.Minute)},
			{Kind: held, Rule: burst(2), Cost: 1, Lease: 'b', Want: yes(2, 0, time.Minute)},
			{Kind: held, Rule: burst(2), Cost: -1 << 62, Want: yes(2, 2, 0)},
			{Kind: held, Rule: burst(2), Lease: 'a', Want: no(2, 2, 0, 0)},
		}},
	}
}

func replaced() []Case {
	const minutes = "quota 1m0s"
	return []Case{
		{"rates that replace each other keep the time until the bucket is full", []Step{
			{Rule: perSecond(1, 5), Replace: true, Cost: 4, Want: yes(5, 1, 4*sec)},
			{Rule: perSecond(2, 10), Replace: true, Cost: 1, Want: yes(10, 1, 4500*ms)},
			{Rule: perSecond(1, 3), Replace: true, Cost: 1, Want: no(3, 0, 2500*ms, 4500*ms)},
			{Rule: perSecond(1, 3), Replace: true, Cost: 1, After: 2500 * ms, Want: yes(3, 0, 3*sec)},
			{Rule: perSecond(2, 10), Replace: true, Cost: -1, Want: yes(10, 5, 2500*ms)},
			{Rule: perSecond(1, 20), Replace: true, Want: yes(20, 17, 2500*ms)},
		}},
		{"a charge by a smaller rate forgives nothing", []Step{
			{Rule: perSecond(1, 20), Replace: true, Cost: 10, Want: yes(20, 10, 10*sec)},
			{Rule: perSecond(1, 2), Replace: true, Charge: true, Cost: 1, Want: no(2, 0, 9*sec, 10*sec)},
			{Rule: perSecond(2, 30), Replace: true, Charge: true, Cost: 2, Want: yes(30, 8, 11*sec)},
		}},
		{"quotas that replace each other by turns forget nothing", []Step{
			{Kind: minutes, Rule: burst(9), Replace: true, Cost: 8, Want: yes(9, 1, time.Minute)},
			{Kind: minutes, Rule: burst(3), Replace: true, Cost: 1, Want: no(3, 0, time.Minute, time.Minute)},
			{Kind: minutes, Rule: burst(3), Replace: true, Cost: 4, Want: no(3, 0, never, time.Minute)},
			{Kind: minutes, Rule: burst(9), Replace: true, Cost: 2, Want: no(9, 1, time.Minute, time.Minute)},
			{Kind: minutes, Rule: burst(3), Replace: true, Cost: 1, Charge: true, Want: no(3, 0, time.Minute, time.Minute)},
			{Kind: minutes, Rule: burst(9), Replace: true, Cost: 1, Want: no(9, 0, time.Minute, time.Minute)},
			{Kind: minutes, Rule: burst(3), Replace: true, Cost: -7, Want: yes(3, 1, time.Minute)},
			{Kind: minutes, Rule: burst(9), Replace: true, Want: yes(9, 7, time.Minute)},
			{Kind: minutes, Rule: burst(3), Replace: true, Cost: 3, After: time.Minute, Want: yes(3, 0, time.Minute)},
		}},
	}
}
