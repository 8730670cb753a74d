package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/transport/admin"
)

func newGaps() *cobra.Command {
	c := newAdminCommand(&cobra.Command{
		Use:   "gaps",
		Short: "List why usage reports are incomplete, and what to do",
		Long: `List the gaps in the usage reports of the current and the previous period. A gap
is a time for which usage may be missing, for example because a node is
unreachable. Each entry says what may be missing and how to close the gap. If
the usage cannot be recovered, use "tokenring gaps accept".

The last moments before a node crashed are not listed, since reports count as
complete without them. Nor are the gaps of a quota that is not billed (has no
keep_usage): "tokenring usage" shows those with their IDs.`,
		Example: "  tokenring gaps\n  tokenring gaps -o json",
		Args:    knownCommand,
	}, listGaps)
	c.SuggestionsMinimumDistance = 2
	c.AddCommand(newGapsAccept())
	return c
}

func listGaps(c *cobra.Command, p *adminPort, _ []string) error {
	list, resp, err := p.Gaps(c.Context())
	if err != nil {
		return err
	}
	if len(list.Gaps) == 0 {
		return show(c, p.format, resp.JSON, "No open gaps.\n")
	}
	var text strings.Builder
	for i, g := range list.Gaps {
		if i > 0 {
			text.WriteString("\n")
		}
		fmt.Fprintf(&text, "%s  %s\n", printable(g.ID), describeGap(g.UsageInterval))
		fmt.Fprintf(&text, "  Limits:    %s\n", printable(strings.Join(g.Limits, ", ")))
		fmt.Fprintf(&text, "  In doubt:  %s\n", printable(g.Message))
		fmt.Fprintf(&text, "  To close:  %s\n", printable(g.Remedy))
	}
	if slices.ContainsFunc(list.Gaps, func(g admin.OpenGap) bool { return g.Reason.Acceptable() }) {
		text.WriteString("\nTo accept a loss: tokenring gaps accept ID --reason TEXT\n")
	}
	return show(c, p.format, resp.JSON, text.String())
}

func newGapsAccept() *cobra.Command {
	var reason string
	c := newAdminCommand(&cobra.Command{
		Use:   "accept ID",
		Short: "Accept the lost usage of a gap, so that reports are complete",
		Long: `Accept that the usage in a gap is lost, for the whole cluster. Reports then
count as complete, and list the gap as accepted. This needs the admin
permission, is written to the audit log, and cannot be undone. If the gap grows
later, it has to be accepted again.

If a gap lasts "to now", its node may still be running behind a network fault.
Make sure that the node has stopped, because the gap ends when you accept it.`,
		Example: `  tokenring gaps accept 3f9c01a7be --reason INC-4711`,
		Args:    exactArguments,
	}, func(c *cobra.Command, p *adminPort, args []string) error {
		if strings.TrimSpace(reason) == "" {
			return errors.New("--reason is missing: expected why the loss is accepted, for the audit log")
		}
		if strings.Trim(args[0], "./") == "" {
			return fmt.Errorf("ID: %q is not the ID of a gap: expected one that tokenring gaps lists", args[0])
		}
		gap, resp, err := p.AcceptGap(c.Context(), args[0], reason)
		if err != nil {
			return err
		}
		text := "Accepted: " + describeGap(gap) + "\n"
		// The conversion to runes replaces invalid UTF-8, as JSON encoding did when the reason was sent.
		if gap.AcceptedFor != string([]rune(strings.TrimSpace(reason))) {
			text += "It was already accepted, and keeps its reason: " + printable(gap.AcceptedFor) + "\n"
		}
		return show(c, p.format, resp.JSON, text)
	})
	c.Flags().StringVar(&reason, "reason", "", "`text` that explains why the loss is accepted, for reports and the audit log: at most 256 bytes (required)")
	return c
}

// describeGap returns the reason and the extent of a gap: a time span for which usage reports may lack checks.
func describeGap(g admin.UsageInterval) string {
	to, node := "now", ""
	if g.To != nil {
		to = g.To.Format(time.RFC3339)
	}
	if g.Node != "" {
		node = ", node " + g.Node
	}
	return printable(fmt.Sprintf("%s from %s to %s (partitions: %d%s)", g.Reason, g.From.Format(time.RFC3339), to, g.Partitions, node))
}
