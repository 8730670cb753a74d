package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

// This file has key show --all-limits.

func (p *adminPort) showInAllLimits(c *cobra.Command, key string, who *adminapi.Customer) error {
	found, resp, err := p.LookUpKey(c.Context(), key, *who)
	if err != nil {
		return err
	}
	if err := show(c, p.format, resp.JSON, describeLookup(&found, p, who)); err != nil || found.Complete {
		return err
	}
	if len(found.Unknown) == 0 {
		return fmt.Errorf("%s cannot reach the other nodes: use the admin port of another node", p.Addr)
	}
	return fmt.Errorf("the usage in %s is unknown: %w", count(len(found.Unknown), "limit"), p.Unreachable(c.Context(), false))
}

// describeLookup returns the verdict, and a paragraph for each limit.
func describeLookup(l *adminapi.KeyLookup, p *adminPort, who *adminapi.Customer) string {
	text := describeVerdict(l.Verdict, p)
	if len(l.DeniedBy) > 1 {
		text += "Also denied by " + printable(strings.Join(l.DeniedBy[1:], ", ")) + ".\n"
	}
	for i := range l.Limits {
		k := &l.Limits[i]
		details := keyLines(k, &keyTarget{limit: printable(k.Limit), key: k.Key}, who)
		if k.Rule != nil {
			details += "rule: " + describeRule(k.Rule) + "\n"
		}
		if v := k.Verdict; v != nil && v.State != "allowed" && v.Summary != l.Verdict.Summary {
			if slices.Equal(v.Commands, l.Verdict.Commands) {
				v.Commands = nil // already printed at the top
			}
			details += describeVerdict(v, p)
		}
		text += "\n" + strings.ReplaceAll(strings.TrimSuffix(details, "\n"), "\n", "\n  ") + "\n"
	}
	if len(l.Unknown) > 0 {
		text += "\nNo response for " + printable(strings.Join(l.Unknown, ", ")) + ".\n"
	}
	return text
}

// describeVerdict returns the node's summary of a key, and the commands that it suggests, with --admin added where needed.
func describeVerdict(v *adminapi.KeyVerdict, p *adminPort) string {
	text := printable(v.Summary)
	if !v.Until.IsZero() {
		text += " until " + localTime(v.Until)
	}
	text += ".\n"
	if len(v.Commands) > 0 {
		text += v.Effect + ":\n"
	}
	for _, line := range v.Commands {
		// Insert --admin after the two-word subcommand. At the end of the line it could follow "--", and not count as a flag.
		if words := strings.SplitN(line, " ", 4); len(words) == 4 {
			line = p.Command(words[1]+" "+words[2]) + " " + words[3]
		}
		text += "  " + line + "\n"
	}
	return text
}
