package decisions

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// edits has the cases in which a limit is edited, or a period ends, between two operations.
func edits() []Case {
	const minutes, hours, minute = "quota 1m0s", "quota 1h0m0s", time.Minute
	return []Case{
		{"a quota that is lowered and raised again keeps its usage", []Step{
			{Kind: minutes, Rule: burst(100), Version: 1, Cost: 90, Want: yes(100, 10, minute)},
			{Kind: minutes, Rule: burst(2), Version: 2, Want: yes(2, 0, minute)},
			{Kind: minutes, Rule: burst(2), Version: 2, Cost: 1, Want: no(2, 0, minute, minute)},
			{Kind: minutes, Rule: burst(2), Version: 2, Cost: 7, Charge: true, Want: no(2, 0, minute, minute)},
			{Kind: minutes, Rule: burst(100), Version: 3, Want: yes(100, 3, minute)},
		}},
		{"usage ends with the period in which it was shortened", []Step{
			{Kind: hours, Rule: burst(100), Version: 1, Cost: 90, Want: yes(100, 10, time.Hour)},
			{Kind: minutes, Rule: burst(5), Version: 2, Edited: 5 * minute, After: 5 * minute, Want: yes(5, 0, minute)},
			{Kind: minutes, Rule: burst(5), Version: 2, Edited: 5 * minute, After: 54 * minute, Cost: 1, Want: yes(5, 4, minute)},
		}},
		{"without the time of the edit, the last take counts", []Step{
			{Kind: hours, Rule: burst(100), Replace: true, Cost: 90, Want: yes(100, 10, time.Hour)},
			{Kind: minutes, Rule: burst(5), Replace: true, Want: yes(5, 0, minute)},
			{Kind: minutes, Rule: burst(5), Replace: true, After: 3 * minute, Cost: 1, Want: yes(5, 4, minute)},
		}},
		{"a refund does not count as the last take", []Step{
			{Kind: hours, Rule: burst(100), Replace: true, Cost: 90, Want: yes(100, 10, time.Hour)},
			{Kind: hours, Rule: burst(100), Replace: true, After: 3 * minute, Cost: -10, Want: yes(100, 20, 57*minute)},
			{Kind: minutes, Rule: burst(5), Replace: true, Cost: 1, Want: yes(5, 4, minute)},
		}},
		{"a peek under a shorter period forgets nothing", []Step{
			{Kind: hours, Rule: burst(100), Version: 1, Cost: 90, Want: yes(100, 10, time.Hour)},
			{Kind: minutes, Rule: burst(100), Version: 2, Edited: sec, After: 2 * minute, Want: yes(100, 100, minute)},
			{Kind: hours, Rule: burst(100), Version: 3, Edited: 2 * minute, Want: yes(100, 10, 58*minute)},
		}},
		{"a peek under another rate shows its refill and forgets nothing", []Step{
			{Rule: burst(100), Version: 1, Cost: 90, Want: yes(100, 10, never)},
			{Rule: perSecond(1, 5), Version: 2, Edited: sec, After: 4 * sec, Want: yes(5, 2, 3*sec)},
			{Rule: burst(100), Version: 3, Edited: 4 * sec, Want: yes(100, 10, never)},
		}},
		{"a refund that names its period leaves a later one alone", []Step{
			{Kind: minutes, Rule: burst(10), Cost: 10, Want: yes(10, 0, minute)},
			{Kind: minutes, Rule: burst(10), Cost: -1, Period: us, Want: yes(10, 1, minute)},
			{Kind: minutes, Rule: burst(10), Cost: 10, After: minute, Want: yes(10, 0, minute)},
			{Kind: minutes, Rule: burst(10), Cost: -9, Period: us, Want: yes(10, 0, minute)},
		}},
		{"a refund follows its usage into a shortened period, and no further", []Step{
			{Kind: hours, Rule: burst(100), Version: 1, Cost: 80, Want: yes(100, 20, time.Hour)},
			{Kind: minutes, Rule: burst(100), Version: 2, Edited: 5 * minute, After: 5 * minute, Cost: -30, Period: us, Named: hours, Want: yes(100, 50, minute)},
			{Kind: minutes, Rule: burst(100), Version: 2, Edited: 5 * minute, After: minute, Cost: 60, Want: yes(100, 40, minute)},
			{Kind: minutes, Rule: burst(100), Version: 2, Edited: 5 * minute, Cost: -30, Period: us, Named: hours, Want: yes(100, 40, minute)},
		}},
		{"a lengthened period takes no refund for one that had ended before", []Step{
			{Kind: minutes, Rule: burst(100), Version: 1, Cost: 80, Want: yes(100, 20, minute)},
			{Kind: minutes, Rule: burst(100), Version: 1, After: minute, Cost: 90, Want: yes(100, 10, minute)},
			{Kind: hours, Rule: burst(100), Version: 2, Edited: minute, Cost: -80, Period: us, Named: minutes, Want: yes(100, 10, 59*minute)},
			{Kind: hours, Rule: burst(100), Version: 2, Edited: minute, Cost: -5, Period: minute, Named: minutes, Want: yes(100, 15, 59*minute)},
			{Kind: hours, Rule: burst(100), Version: 2, Edited: minute, Cost: -5, Period: minute, Want: yes(100, 20, 59*minute)},
		}},
	}
}

// missedEdits has the cases in which a node or a bucket has missed an edit.
func missedEdits() []Case {
	const minutes, hours, months, held, minute = "quota 1m0s", "quota 1h0m0s", "quota month UTC", "hold 1m0s", time.Minute
	keep := bucket.Billing{Keep: 7 * day}
	long, short := bucket.Options{Lockout: time.Hour}, bucket.Options{Lockout: 10 * minute}
	lockedPeek := bucket.Decision{Allowed: true, Burst: 10, ResetAfter: short.Lockout, LockedFor: short.Lockout}
	return []Case{
		{"a peek does not give a rate its version", []Step{
			{Rule: burst(10), Version: 1, Cost: 5, Want: yes(10, 5, never)},
			{Rule: burst(10), Version: 3, Edited: sec, After: sec, Want: yes(10, 5, never)},
			{Rule: burst(20), Version: 2, Edited: sec, Cost: 1, Want: yes(20, 14, never)},
		}},
		{"a peek does not give a concurrency limit its version", []Step{
			{Kind: held, Rule: burst(2), Version: 1, Cost: 1, Lease: 'a', Want: yes(2, 1, minute)},
			{Kind: held, Rule: burst(1), Version: 2, Want: yes(1, 0, minute)},
			{Kind: held, Rule: burst(2), Version: 1, Cost: 1, Lease: 'b', Want: yes(2, 0, minute)},
		}},
		{"a refund that misses its period gives the bucket its limit", []Step{
			{Kind: minutes, Rule: burst(10), Version: 1, After: minute, Cost: 5, Want: yes(10, 5, minute)},
			{Kind: minutes, Rule: burst(20), Version: 2, Edited: minute, Cost: -3, Period: us, Want: yes(20, 15, minute)},
			{Kind: minutes, Rule: burst(10), Version: 1, Cost: 1, Want: yes(20, 14, minute)},
		}},
		{"a lock that was lifted does not let a slower rate bring back usage", []Step{
			{Rule: perSecond(1, 10), Options: long, Version: 1, Cost: bucket.Reset, Want: yes(10, 10, 0)},
			{Rule: perSecond(1, 10), Options: long, Version: 1, After: sec, Cost: 10, Want: yes(10, 0, 10*sec)},
			{Rule: Rule{1, minute, 10}, Version: 2, Edited: sec, After: minute, Cost: 1, Want: yes(10, 9, minute)},
		}},
		{"a refund does not let a slower rate bring back usage", []Step{
			{Rule: perSecond(1, 10), Version: 1, After: sec, Cost: 10, Want: yes(10, 0, 10*sec)},
			{Rule: perSecond(1, 10), Version: 1, Cost: -1, Want: yes(10, 1, 9*sec)},
			{Rule: Rule{1, minute, 10}, Version: 2, Edited: sec, After: 15 * sec, Cost: 1, Want: yes(10, 9, minute)},
		}},
		{"a refund does not let an older version drop the usage of a larger plan", []Step{
			{Rule: burst(10), Version: 1, Cost: 10, Want: yes(10, 0, never)},
			{Rule: burst(2), Planned: true, Version: 2, Cost: -2, Want: yes(2, 2, 0)},
			{Rule: burst(10), Version: 1, Cost: 10, Want: no(2, 2, never, 0)},
		}},
		{"a dry run of an older version does not postpone a faster rate", []Step{
			{Rule: Rule{1, minute, 10}, Version: 1, After: 2 * sec, Cost: 10, Want: yes(10, 0, 10*minute)},
			{Rule: Rule{1, minute, 10}, Version: 1, After: 5 * sec, Dry: 1, Want: no(10, 0, 55*sec, 10*minute-5*sec)},
			{Rule: perSecond(1, 10), Version: 2, Edited: sec, Cost: 1, Want: yes(10, 4, 6*sec)},
		}},
		{"a peek of an older version does not end a period that an edit has lengthened", []Step{
			{Kind: hours, Rule: burst(10), Billing: keep, Version: 1, Cost: 6, Want: yes(10, 4, time.Hour)},
			{Kind: hours, Rule: burst(10), Billing: keep, Version: 1, After: time.Hour, Want: yes(10, 10, time.Hour)},
			{Kind: months, Rule: burst(10), Billing: keep, Version: 2, Edited: minute, Cost: 1, Want: yes(10, 3, 31*day-time.Hour)},
		}},
		{"a bucket that is kept for a release takes an older version", []Step{
			{Kind: "hold 5m0s", Rule: burst(2), Version: 1, Cost: 1, Lease: 'a', Want: yes(2, 1, 5*minute)},
			{Kind: held, Rule: burst(3), Version: 2, Cost: -1, Lease: 'a', Want: yes(3, 3, 0)},
			{Kind: held, Rule: burst(3), Version: 2, Cost: 1, Lease: 'b', Want: yes(3, 2, minute)},
			{Kind: "hold 5m0s", Rule: burst(2), Version: 1, After: 2 * minute, Want: yes(2, 2, 0)},
		}},
		{"a refund that misses its period shortens a lock", []Step{
			{Kind: minutes, Rule: burst(10), Options: long, Version: 1, After: minute, Cost: 10, Want: yes(10, 0, minute)},
			{Kind: minutes, Rule: burst(10), Options: long, Version: 1, Cost: 1,
				Want: bucket.Decision{Burst: 10, RetryAfter: time.Hour, ResetAfter: time.Hour, LockedFor: time.Hour}},
			{Kind: minutes, Rule: burst(10), Options: short, Version: 2, Cost: -3, Period: us, Want: lockedPeek},
			{Kind: minutes, Rule: burst(10), Options: long, Version: 3, Want: lockedPeek},
		}},
		{"a refund goes by the period of the bucket, not by that of an older version", []Step{
			{Kind: hours, Rule: burst(100), Version: 2, Cost: 10, Want: yes(100, 90, time.Hour)},
			{Kind: minutes, Rule: burst(100), Version: 1, After: 2 * minute, Cost: -3, Period: us, Named: hours, Want: yes(100, 93, 58*minute)},
		}},
		{"a plan does not bring back an older period that has the same end", []Step{
			{Kind: hours, Rule: burst(100), Planned: true, Version: 2, After: 59 * minute, Cost: 90, Want: yes(100, 10, minute)},
			{Kind: minutes, Rule: burst(5), Planned: true, Version: 1, Cost: 1, Want: yes(100, 9, minute)},
		}},
		{"a bucket that is kept for its previous period takes an older version", []Step{
			{Kind: months, Rule: burst(10), Billing: keep, Version: 2, Cost: 9, Want: yes(10, 1, 31*day)},
			{Kind: months, Rule: burst(5), Billing: keep, Version: 1, Cost: 1, Want: yes(10, 0, 31*day)},
			{Kind: months, Rule: burst(10), Billing: keep, Version: 2, After: 31 * day, Cost: 11, Want: no(10, 10, never, 29*day)},
			{Kind: months, Rule: burst(5), Billing: keep, Version: 1, Cost: 1, Want: yes(5, 4, 29*day)},
		}},
		{"an older version with a longer period does not bring back usage that has ended", []Step{
			{Kind: months, Rule: burst(10), Billing: keep, Version: 2, Edited: 2 * sec, After: day, Cost: 9, Want: yes(10, 1, 30*day)},
			{Kind: "quota year UTC", Rule: burst(5), Billing: keep, Version: 1, Edited: sec, Cost: 1, Want: yes(10, 0, 30*day)},
			{Kind: "quota year UTC", Rule: burst(5), Billing: keep, Version: 1, Edited: sec, After: 30 * day, Cost: 1, Want: yes(5, 4, 335*day)},
		}},
	}
}
