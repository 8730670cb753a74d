package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/transport/admin"
)

const gapsPath = "/v1/gaps"

func newGaps() *cobra.Command {
	c := newAdminCommand(&cobra.Command{
		Use:   "gaps",
		Short: "List why usage reports are incomplete, and what to do",
		Long: `List the gaps that make a current or previous usage report incomplete. Each
says what is in doubt, and what would repair it. If nothing can, accept it.

The last moments before a crash are not listed: they leave reports complete.`,
		Example: "  tokenring gaps\n  tokenring gaps -o json",
		Args:    knownCommand,
	}, listGaps)
	c.SuggestionsMinimumDistance = 2
	c.AddCommand(newGapsAccept())
	return c
}

func listGaps(c *cobra.Command, p *adminPort, _ []string) error {
	var list admin.GapList
	answer, err := p.read(c.Context(), http.MethodGet, gapsPath, nil, &list, func() bool { return list.Gaps != nil })
	if lacksRoute(err) {
		return fmt.Errorf("%s has no list of gaps: expected the admin port of a node of this version or a later one", p.addr)
	}
	if err != nil {
		return err
	}
	if len(list.Gaps) == 0 {
		return show(c, p.format, answer, "No open gaps.\n")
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
	return show(c, p.format, answer, text.String())
}

func newGapsAccept() *cobra.Command {
	var reason string
	c := newAdminCommand(&cobra.Command{
		Use:   "accept ID",
		Short: "Let usage reports count as complete in spite of a gap",
		Long: `Accept the loss in a gap, for the whole cluster. Reports still list the gap,
marked as accepted, and count as complete. This needs the admin permission, is
written to the audit log, and cannot be undone. A gap that grows is open again.

The gap of a silent node ends when you accept it, so make sure that the node has
stopped.`,
		Example: `  tokenring gaps accept 3f9c01a7be --reason INC-4711`,
		Args:    exactArguments,
	}, func(c *cobra.Command, p *adminPort, args []string) error {
		if strings.TrimSpace(reason) == "" {
			return errors.New("--reason is missing: expected why the loss is accepted, for the audit log")
		}
		if strings.Trim(args[0], "./") == "" {
			return fmt.Errorf("ID: %q is no id: expected one that tokenring gaps lists", args[0])
		}
		body, _ := json.Marshal(map[string]string{"reason": reason}) // cannot fail for this type
		var gap admin.UsageInterval
		path := gapsPath + "/" + url.PathEscape(args[0]) + "/accepted"
		answer, err := p.read(c.Context(), http.MethodPut, path, body, &gap, func() bool { return gap.Accepted })
		if err != nil {
			return err
		}
		text := "Accepted: " + describeGap(gap) + "\n"
		if gap.AcceptedFor != string([]rune(strings.TrimSpace(reason))) { // JSON replaces invalid UTF-8 in the same way
			text += "It was already accepted, and keeps its reason: " + printable(gap.AcceptedFor) + "\n"
		}
		return show(c, p.format, answer, text)
	})
	c.Flags().StringVar(&reason, "reason", "", "`text` that says why, for reports and the audit log: at most 256 bytes (required)")
	return c
}

// describeGap returns the reason and the extent of a gap.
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
