package admin

import (
	"maps"
	"slices"

	"github.com/tokenring/tokenring/node/report"
)

// onUnknownPlans warns of checks that name a plan which their limit lacks. No caller sees an error for them.
func (a *adviser) onUnknownPlans(all []told) {
	if checks := troublesByLimit(all, report.UnknownPlan); len(checks) > 0 {
		a.add(warning, "Add the plan with tokenring limits set NAME --plan PLAN, or correct its name in the caller or gateway.",
			"Checks name an unknown plan, so they get the limit's own parameters (%d in the last five minutes; limits: %s).",
			sum(slices.Collect(maps.Values(checks))), listHighest(checks))
	}
}
