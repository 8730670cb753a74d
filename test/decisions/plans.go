package decisions

import "time"

// planned makes every check of the cases one of a limit with plans.
func planned(cases []Case) []Case {
	for _, c := range cases {
		for i := range c.Steps {
			c.Steps[i].Planned = true
		}
	}
	return cases
}

func ratePlans() []Case {
	free, pro, blocked := perSecond(1, 5), perSecond(2, 100), noRefill(0)
	return planned([]Case{
		{"an upgrade keeps the used tokens and applies at once", []Step{
			{Rule: Rule{1, time.Minute, 10}, Cost: 10, Want: yes(10, 0, 10*time.Minute)},
			{Rule: pro, Cost: 2, Want: yes(100, 88, 6*sec)},
		}},
		{"the time before a change of plan refills at the old rate, also after an edit", []Step{
			{Rule: free, Edited: sec, After: time.Minute, Cost: 5, Want: yes(5, 0, 5*sec)},
			{Rule: pro, Edited: sec, After: 2 * sec, Cost: 1, Want: yes(100, 96, 2*sec)},
		}},
		{"a downgrade empties the bucket, and an upgrade finds the larger usage again", []Step{
			{Rule: pro, Cost: 90, Want: yes(100, 10, 45*sec)},
			{Rule: free, Cost: 1, Want: no(5, 0, sec, 5*sec)},
			{Rule: free, Cost: 1, After: sec, Want: yes(5, 0, 5*sec)},
			{Rule: pro, Cost: 12, Want: no(100, 11, 500*ms, 44500*ms)},
		}},
		{"the usage of a larger plan outlives a full bucket, but not its own refill", []Step{
			{Rule: pro, Cost: 90, Want: yes(100, 10, 45*sec)},
			{Rule: free, Cost: 1, Want: no(5, 0, sec, 5*sec)},
			{Rule: free, After: 20 * sec, Want: yes(5, 5, 0)},
			{Rule: pro, Want: yes(100, 50, 25*sec)},
			{Rule: pro, After: 25 * sec, Cost: 100, Want: yes(100, 0, 50*sec)},
		}},
		{"a refund and a reset count for the larger plan too", []Step{
			{Rule: pro, Cost: 90, Want: yes(100, 10, 45*sec)},
			{Rule: free, Cost: -30, Want: yes(5, 5, 0)},
			{Rule: pro, Want: yes(100, 40, 30*sec)},
			{Rule: free, Cost: -1 << 62, Want: yes(5, 5, 0)},
			{Rule: pro, Want: yes(100, 100, 0)},
		}},
		{"a plan that denies everything forgives nothing", []Step{
			{Rule: pro, Cost: 90, Want: yes(100, 10, 45*sec)},
			{Rule: blocked, Cost: 1, Want: no(0, 0, never, 0)},
			{Rule: pro, After: 5 * sec, Cost: 20, Want: yes(100, 0, 50*sec)},
		}},
		{"a peek does not change the plan of a rate", []Step{
			{Rule: free, Cost: 5, Want: yes(5, 0, 5*sec)},
			{Rule: pro, Want: yes(100, 95, 2500*ms)},
			{Rule: free, After: 2 * sec, Want: yes(5, 2, 3*sec)},
		}},
		{"a node that has missed an edit still gets its caller's plan", []Step{
			{Rule: free, Version: 2, Cost: 5, Want: yes(5, 0, 5*sec)},
			{Rule: pro, Version: 1, Cost: 5, Want: yes(100, 90, 5*sec)},
		}},
	})
}

func otherPlans() []Case {
	const minutes, held, minute = "quota 1m0s", "hold 1m0s", time.Minute
	return planned([]Case{
		{"the plans of a quota share all usage", []Step{
			{Kind: minutes, Rule: burst(5), Cost: 5, Want: yes(5, 0, minute)},
			{Kind: minutes, Rule: burst(100), Cost: 85, Want: yes(100, 10, minute)},
			{Kind: minutes, Rule: burst(5), Want: yes(5, 0, minute)},
			{Kind: minutes, Rule: burst(5), Cost: 1, Want: no(5, 0, minute, minute)},
			{Kind: minutes, Rule: burst(5), Cost: 3, Charge: true, Want: no(5, 0, minute, minute)},
			{Kind: minutes, Rule: burst(100), Cost: 8, Want: no(100, 7, minute, minute)},
			{Kind: minutes, Rule: burst(5), Cost: 1, After: minute, Want: yes(5, 4, minute)},
		}},
		{"a plan does not bring back the period from before an edit", []Step{
			{Kind: "quota 1h0m0s", Rule: burst(100), Version: 2, Cost: 90, Want: yes(100, 10, time.Hour)},
			{Kind: minutes, Rule: burst(5), Version: 1, Cost: 1, Want: yes(100, 9, time.Hour)},
		}},
		{"the plans of a concurrency limit share all leases", []Step{
			{Kind: held, Rule: burst(1), Cost: 1, Lease: 'a', Want: yes(1, 0, minute)},
			{Kind: held, Rule: burst(3), Cost: 1, Lease: 'b', After: 10 * sec, Want: yes(3, 1, minute)},
			{Kind: held, Rule: burst(1), Want: yes(1, 0, minute)},
			{Kind: held, Rule: burst(1), Cost: 1, Lease: 'c', Want: no(1, 0, minute, minute)},
			{Kind: held, Rule: burst(1), Cost: -1, Lease: 'b', Want: yes(1, 0, 50*sec)},
			{Kind: held, Rule: burst(3), Cost: 1, Lease: 'c', Want: yes(3, 1, minute)},
		}},
	})
}

// expiries has the cases in which an override expires: the limit changes at the same version, and the edit is the expiry.
func expiries() []Case {
	const minutes, hours, minute = "quota 1m0s", "quota 1h0m0s", time.Minute
	return planned([]Case{
		{"the rate of an override refills until it expires, and that of the limit from then on", []Step{
			{Rule: perSecond(2, 100), Cost: 100, Want: yes(100, 0, 50*sec)},
			{Rule: perSecond(1, 100), Edited: 9 * sec, After: 30 * sec, Cost: 1, Want: yes(100, 39, 61*sec)},
		}},
		{"a boost that expires leaves its usage in the period", []Step{
			{Kind: minutes, Rule: burst(100), Cost: 50, Want: yes(100, 50, minute)},
			{Kind: minutes, Rule: burst(10), Edited: 10 * sec, After: 20 * sec, Cost: 1, Want: no(10, 0, 40*sec, 40*sec)},
		}},
		{"the usage of an override with a longer period ends with the period of its expiry", []Step{
			{Kind: hours, Rule: burst(100), Cost: 50, Want: yes(100, 50, time.Hour)},
			{Kind: minutes, Rule: burst(10), Edited: 5 * minute, After: 5 * minute, Want: yes(10, 0, minute)},
			{Kind: minutes, Rule: burst(10), Edited: 5 * minute, After: minute, Cost: 1, Want: yes(10, 9, minute)},
		}},
	})
}
