package checkup

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/usage"
)

// onUnsavedUsage warns if the usage of quotas that are used for billing (those with keep_usage) is only in memory,
// because nodes run without --data.
func (found *Findings) onUnsavedUsage(all []Report) {
	var nodes, names []string
	for _, t := range all {
		if len(t.Volatile) > 0 {
			nodes = append(nodes, t.Node)
			names = t.Volatile
		}
	}
	if len(nodes) > 0 {
		found.add(Data, Fault, addData, "Billed usage of %s is only in memory on %s, so a full cluster restart erases it.",
			strings.Join(names, ", "), strings.Join(nodes, ", "))
	}
}

// onUsageRefusals warns of nodes on which --protect-usage has refused a change of limits that would erase billed usage.
func (found *Findings) onUsageRefusals(all []Report) {
	nodes := map[string][]string{}
	for _, t := range all {
		if t.UsageRefusal != "" {
			nodes[t.UsageRefusal] = append(nodes[t.UsageRefusal], t.Node)
		}
	}
	for _, refusal := range slices.Sorted(maps.Keys(nodes)) {
		found.add(Files, Fault, "Correct the limits file, or run tokenring limits apply with a correct one. The usage is safe meanwhile.",
			"--protect-usage refuses a change on %s: %s.", strings.Join(nodes[refusal], ", "), refusal)
	}
}

// onUsageAtRisk warns of other nodes whose limits differ from this node's in a way that can erase billed usage. It skips the risks
// that this node reports too, since OfGaps covers those.
func (found *Findings) onUsageAtRisk(all []Report, nodes []Member) {
	var own map[string]string
	for _, t := range all {
		if slices.ContainsFunc(nodes, func(n Member) bool { return n.Self && n.ID == t.Node }) {
			own = t.UsageAtRisk
		}
	}
	for _, t := range all {
		ids := slices.DeleteFunc(slices.Sorted(maps.Keys(t.UsageAtRisk)), func(id string) bool { return own[id] != "" })
		if len(ids) > 0 {
			found.add(Files, Fault, "Give that node the right limits file now: each check can erase usage. See tokenring gaps on that node.",
				"The limits of %s put billed usage at risk (gap %s): %s.", t.Node, ids[0], t.UsageAtRisk[ids[0]])
		}
	}
}

// OfGaps describes open gaps, so that operators learn of them before they write invoices.
func OfGaps(open []usage.OpenGap) (found Findings) {
	const most, see = 5, "See tokenring gaps."
	for _, g := range open[:min(len(open), most)] {
		found.add(Gaps, Fault, g.Remedy+" "+see, "Usage reports of %s are incomplete from %s (gap %s): %s.",
			input.Cut(strings.Join(g.Limits, ", "), 200), time.Unix(0, g.From).UTC().Format(time.RFC3339), g.ID, g.Message)
	}
	if len(open) > most {
		found.add(Gaps, Fault, see, "Usage reports have %d more open gaps.", len(open)-most)
	}
	return found
}
