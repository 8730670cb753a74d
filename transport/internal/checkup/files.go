package checkup

import (
	"strings"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/report"
)

// onEnvoyRules warns of nodes that serve Envoy without any rule.
func (found *Findings) onEnvoyRules(all []Report) {
	nodes := map[report.RulesState][]string{}
	for _, t := range all {
		nodes[t.EnvoyRules] = append(nodes[t.EnvoyRules], t.Node)
	}
	if missing := nodes[report.RulesMissing]; missing != nil {
		found.add(Files, Fault, "Check the log for the cause: a missing or invalid rules file, or an unreachable xDS server.",
			"No valid Envoy rules are loaded on %s, so Envoy's calls fail. By default Envoy then fails open.", strings.Join(missing, ", "))
	}
	if empty := nodes[report.RulesEmpty]; empty != nil {
		found.add(Files, Fault, "Add rules, or check that the node reads the right directory or xDS server. Its log names the source.",
			"The Envoy configuration on %s has no rules, so it limits no request.", strings.Join(empty, ", "))
	}
}

// onDifferingFiles warns if the limits files of the nodes differ. It names the node that disagrees with the most other
// nodes, which is the likely outlier.
func (found *Findings) onDifferingFiles(all []Report) {
	var outlier Report
	for _, t := range all {
		if len(t.OtherFiles) > len(outlier.OtherFiles) {
			outlier = t
		}
	}
	found.addAll(OfDrift(outlier.Node, outlier.OtherFiles))
}

// OfDrift describes a node whose limits file differs from that of others.
func OfDrift(node string, others []string) (found Findings) {
	if len(others) > 0 {
		found.add(Files, Fault, "Give all nodes the same limits file, and look in their logs for one that was refused.",
			"The limits file of %s has differed from that of %s for more than a minute, so the same check may get different limits on different nodes.",
			node, input.Cut(strings.Join(others, ", "), 200))
	}
	return found
}

// OfDormant describes the limits whose overrides no longer apply. A faulty limits file may be the cause.
func OfDormant(names []string) (found Findings) {
	if len(names) > 0 {
		found.add(Files, Fault, "Restore the limits in the limits file, or delete their overrides with tokenring limits rm or limits apply --prune.",
			"Overrides are dormant because their limit was deleted or changed its kind: %s.", input.Cut(strings.Join(names, ", "), 200))
	}
	return found
}

// onDifferences names the limits that differ from the limits files. Commands are a proper way to change limits, so it is only a hint.
func (found *Findings) onDifferences(all Setups) {
	var texts []string
	for _, s := range all {
		texts = append(texts, s.Reply.Differences...)
	}
	for _, text := range distinct(texts) {
		found.add(Files, Hint, "Write the change into the limits file, or enforce the file with tokenring limits apply.", "The %s.", text)
	}
}

const addKey = "the key that tokenring keyring install has printed on the first line of "

func (found *Findings) onUnsavedKey(all Setups) {
	if nodes := all.Where(func(s Setup) bool { return s.KeyUnsaved }); nodes != "" {
		found.add(Files, Fault, "Before they restart, put "+addKey+"their --gossip-keys. With a writable --data, nodes save each rotation themselves.",
			"The gossip key in use is not saved on %s, so they could not join again after a restart.", nodes)
	}
	isRotated := all.Where(func(s Setup) bool { return s.KeyOnlyInData }) != ""
	older := all.Where(func(s Setup) bool { return !s.KeyInFile && !s.KeyOnlyInData && !s.KeyUnsaved })
	if isRotated && older != "" {
		found.add(Files, Fault, "Before they restart, put "+addKey+"--gossip-keys on every node.",
			"The gossip key was rotated, but the release on %s cannot save it.", older)
	}
}

func (found *Findings) onGossipKeys(all Setups) {
	found.onUnsavedKey(all)
	if nodes := all.Where(func(s Setup) bool { return s.KeyOnlyInData }); nodes != "" {
		found.add(Files, Hint, "For a new host or disk, put "+addKey+"its --gossip-keys.",
			"The gossip key in use is only in the data directory of %s, so a node cannot join with their key file alone.", nodes)
	}
}
