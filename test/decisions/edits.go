package decisions

import "time"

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
