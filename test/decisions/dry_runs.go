package decisions

func dryRuns() []Case {
	all := forEachKind("a dry run has the verdict of a take and the figures of a peek", 0, func(l Step) []Step {
		return []Step{
			{Dry: 2, Want: yes(2, 2, unused(l, minute))},
			{Dry: 3, Want: no(2, 2, never, unused(l, minute))},
			{Cost: 1, Want: yes(2, 1, fullAfter(l, 1))},
			{Dry: 2, Want: no(2, 1, fullAfter(l, 1), fullAfter(l, 1))},
			{Dry: 1, Want: yes(2, 1, fullAfter(l, 1))},
			{Cost: 1, Want: yes(2, 0, minute)},
		}
	})
	return append(all,
		Case{"a dry run shows the wait and reserves nothing", under(queue(1, 5*sec),
			Step{Cost: 1, Want: yes(1, 0, sec)},
			Step{Dry: 1, MaxWait: sec, Want: after(sec, sec)},
			Step{Dry: 1, MaxWait: sec - us, Want: no(1, 0, sec, sec)},
			Step{Cost: 1, MaxWait: sec, Want: after(sec, 2*sec)},
		)},
		Case{"a dry run takes no slot", under(Step{Kind: "hold 1m0s", Rule: burst(2)},
			Step{Dry: 2, Want: no(2, 2, never, 0)},
			Step{Dry: 1, Want: yes(2, 2, 0)},
			Step{Cost: 1, Lease: 'a', Want: yes(2, 1, minute)},
			Step{Cost: 1, Lease: 'b', After: 10 * sec, Want: yes(2, 0, minute)},
			Step{Dry: 1, Want: no(2, 0, 50*sec, minute)},
			Step{Dry: 1, After: 50 * sec, Want: yes(2, 1, 10*sec)},
			Step{Kind: "hold 1m0s", Rule: burst(1), Version: 1, Dry: 1, Want: no(1, 0, 10*sec, 10*sec)},
		)},
	)
}
