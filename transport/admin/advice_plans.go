package admin

import (
	"maps"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/report"
)

// onUnknownPlans warns of checks that name a plan which their limit lacks. No caller sees an error for them.
func (a *adviser) onUnknownPlans(all []told) {
	if checks := troublesByLimit(all, report.UnknownPlan); len(checks) > 0 {
		a.add(checkCallers, warning, "Add the plan with tokenring limits set NAME --plan PLAN, or correct its name in the caller or gateway.",
			"Checks name an unknown plan, so they get the limit's own parameters (%d in the last five minutes; limits: %s).",
			sum(slices.Collect(maps.Values(checks))), listHighest(checks))
	}
}

// onFiles warns of nodes whose limits files differ. It names the smallest side, which differs from the most nodes.
func (a *adviser) onFiles(all []told) {
	var odd told
	for _, t := range all {
		if len(t.OtherFiles) > len(odd.OtherFiles) {
			odd = t
		}
	}
	if odd.OtherFiles != nil {
		a.add(checkFiles, warning, "Give all nodes the same limits file, and look in their logs for one that was refused.",
			"The limits file of %s has differed from that of %s for more than a minute, so a check may get other limits on each.",
			odd.node, input.Cut(strings.Join(odd.OtherFiles, ", "), 200))
	}
}
