package decisions

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

const minute, minuteWindow, hourWindow = time.Minute, "window 1m0s", "window 1h0m0s"

// under gives all steps the limit of the first argument, unless they have a rule of their own.
func under(l Step, steps ...Step) []Step {
	for i := range steps {
		if s := &steps[i]; s.Rule == (Rule{}) {
			s.Kind, s.Rule, s.Options, s.Billing, s.Planned = l.Kind, l.Rule, l.Options, l.Billing, l.Planned
			s.Version, s.Edited = l.Version, l.Edited
		}
	}
	return steps
}

func windows() []Case {
	three := Step{Kind: minuteWindow, Rule: burst(3)}
	return []Case{
		{"a hit counts for the length of the window, and a denial not at all", under(three,
			Step{Cost: 1, Want: yes(3, 2, minute)},
			Step{Cost: 2, After: 20 * sec, Want: yes(3, 0, minute)},
			Step{Cost: 2, After: 10 * sec, Want: no(3, 0, 50*sec, 50*sec)},
			Step{Cost: 1, After: 30*sec - us, Want: no(3, 0, us, 20*sec+us)},
			Step{Cost: 1, After: us, Want: yes(3, 0, minute)},
			Step{After: 20 * sec, Want: yes(3, 2, 40*sec)},
			Step{Cost: 4, Want: no(3, 2, never, 40*sec)},
			Step{After: 40 * sec, Want: yes(3, 3, 0)},
		)},
		{"charges fill a window up to twice its number", under(three,
			Step{Cost: 3, Charge: true, Want: yes(3, 0, minute)},
			Step{Cost: 1, Charge: true, After: 10 * sec, Want: no(3, 0, 50*sec, minute)},
			Step{Cost: 9, Charge: true, After: 10 * sec, Want: no(3, 0, 50*sec, minute)},
			Step{After: 50 * sec, Want: yes(3, 1, 10*sec)},
		)},
		{"a refund removes the newest hits, and an owed one those from before it", under(three,
			Step{Cost: 1, Want: yes(3, 2, minute)},
			Step{Cost: 1, After: 10 * sec, Want: yes(3, 1, minute)},
			Step{Cost: 1, After: 10 * sec, Want: yes(3, 0, minute)},
			Step{Cost: -1, Owed: 5 * sec, Want: yes(3, 1, minute)},
			Step{Cost: -1, Want: yes(3, 2, 40*sec)},
			Step{Cost: -5, Want: yes(3, 3, 0)},
		)},
		{"a reset of a window voids what was owed before it", under(three,
			Step{Cost: 3, Want: yes(3, 0, minute)},
			Step{Cost: bucket.Reset, After: 10 * sec, Want: yes(3, 3, 0)},
			Step{Cost: 1, Charge: true, After: 10 * sec, Owed: 11 * sec, Want: yes(3, 3, 0)},
			Step{Cost: 1, Charge: true, Owed: 9 * sec, Want: yes(3, 2, 51*sec)},
		)},
		{"an owed hit counts from when it was made", under(three,
			Step{Cost: 1, After: 2 * minute, Want: yes(3, 2, minute)},
			Step{Cost: 5, Charge: true, Owed: minute, Want: yes(3, 2, minute)},
			Step{Cost: 2, Charge: true, Owed: 40 * sec, Want: yes(3, 0, minute)},
			Step{Cost: 2, Want: no(3, 0, 20*sec, minute)},
			Step{Cost: -3, Owed: 40*sec + 50*ms, Want: yes(3, 2, minute)},
			Step{Cost: 1, Charge: true, Owed: 40 * sec, Want: yes(3, 1, minute)},
			Step{Cost: -1, Want: yes(3, 2, 20*sec)},
		)},
		{"the largest window", under(Step{Kind: hourWindow, Rule: burst(bucket.MaxHits)},
			Step{Cost: 999, Want: yes(1000, 1, time.Hour)},
			Step{Cost: bucket.MaxCost, Charge: true, After: minute, Want: no(1000, 0, time.Hour, time.Hour)},
			Step{Cost: -1000, Want: yes(1000, 0, time.Hour)},
			Step{After: 59 * minute, Want: yes(1000, 999, minute)},
		)},
	}
}

func windowEdits() []Case {
	return []Case{
		{"another number keeps the hits", []Step{
			{Kind: minuteWindow, Rule: burst(3), Version: 1, Cost: 2, Want: yes(3, 1, minute)},
			{Kind: minuteWindow, Rule: burst(3), Version: 1, Cost: 1, After: 10 * sec, Want: yes(3, 0, minute)},
			{Kind: minuteWindow, Rule: burst(1), Version: 2, Cost: 1, Want: no(1, 0, minute, minute)},
			{Kind: minuteWindow, Rule: burst(5), Version: 3, Cost: 1, Want: yes(5, 1, minute)},
			{Kind: minuteWindow, Rule: burst(1), Version: 2, Cost: 1, Want: yes(5, 0, minute)},
		}},
		{"each hit counts for the new length from when it was made", []Step{
			{Kind: minuteWindow, Rule: burst(2), Version: 1, Cost: 1, Want: yes(2, 1, minute)},
			{Kind: hourWindow, Rule: burst(2), Version: 2, Cost: 1, After: 30 * sec, Want: yes(2, 0, time.Hour)},
			{Kind: hourWindow, Rule: burst(2), Version: 2, Cost: 1, After: 30 * sec, Want: no(2, 0, 59*minute, 59*minute+30*sec)},
			{Kind: minuteWindow, Rule: burst(2), Version: 3, Want: yes(2, 1, 30*sec)},
			{Kind: hourWindow, Rule: burst(2), Version: 4, Want: yes(2, 0, 59*minute+30*sec)}, // the peek has forgotten nothing
		}},
		{"a longer window counts only the hits that had not expired at the edit", []Step{
			{Kind: minuteWindow, Rule: burst(3), Cost: 1, Want: yes(3, 2, minute)},
			{Kind: minuteWindow, Rule: burst(3), Cost: 1, After: 20 * sec, Want: yes(3, 1, minute)},
			{Kind: minuteWindow, Rule: burst(3), Cost: 1, After: 30 * sec, Want: yes(3, 0, minute)},
			{Kind: hourWindow, Rule: burst(3), Version: 1, Edited: 70 * sec, Cost: 1, After: 40 * sec, Want: yes(3, 0, time.Hour)},
		}},
		{"the plans of a window share its hits", []Step{
			{Kind: minuteWindow, Rule: burst(9), Planned: true, Cost: 8, Want: yes(9, 1, minute)},
			{Kind: minuteWindow, Rule: burst(2), Planned: true, Cost: 1, Want: no(2, 0, minute, minute)},
			{Kind: minuteWindow, Rule: burst(9), Planned: true, Cost: 2, Want: no(9, 1, minute, minute)},
		}},
		{"a change of kind starts an empty window", []Step{
			{Rule: perSecond(1, 3), Version: 1, Cost: 3, Want: yes(3, 0, 3*sec)},
			{Kind: minuteWindow, Rule: burst(3), Version: 2, Cost: 1, Want: yes(3, 2, minute)},
		}},
	}
}
