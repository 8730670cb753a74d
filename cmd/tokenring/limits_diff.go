package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/transport/admin"
)

// previewLimits prints what applyLimits would change.
func previewLimits(c *cobra.Command, p *adminPort, data []byte, prune bool) error {
	diff, resp, err := p.DiffLimits(c.Context(), data, prune)
	if err != nil {
		return err
	}
	var b strings.Builder
	for i := range diff.Changes {
		change := &diff.Changes[i]
		b.WriteString(describeChange(change) + "\n")
		if change.Key == "" && change.Before != nil && change.After != nil {
			for _, w := range editWarnings(change.Before, change.After) {
				warn(c, "%s, once applied: %s: %s", change.Name, w.Field, w.Message)
			}
		}
	}
	if diff.Omitted > 0 {
		fmt.Fprintf(&b, "and %d more\n", diff.Omitted)
	}
	fmt.Fprintf(&b, "dry run: %d to create, %d to change, %d to delete; nothing was changed\n", diff.Created, diff.Changed, diff.Deleted)
	return show(c, p.format, resp.JSON, b.String())
}

func describeChange(c *admin.Change) string {
	name, was := c.Name, ""
	if c.Key != "" {
		name += " for " + printable(c.Key)
	}
	if c.Before != nil {
		was = describe(c.Before)
	}
	if c.Dormant {
		was += ", dormant"
	}
	if c.After == nil {
		if l := c.Before; l != nil && len(l.Bans)+len(l.Grants) > 0 {
			was += fmt.Sprintf(", %s, %s", count(len(l.Bans), "ban"), count(len(l.Grants), "grant"))
		}
		return compare(name, was, "deleted")
	}
	if lines := limitChanges(name, c.Before, c.After); len(lines) > 0 && !c.Dormant {
		return strings.Join(lines, "\n")
	}
	return compare(name, was, describe(c.After))
}
