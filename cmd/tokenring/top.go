package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/admin"
)

func newTop() *cobra.Command {
	by := "denied"
	c := newAdminCommand(&cobra.Command{
		Use:   "top LIMIT",
		Short: "List the keys that a limit denies most, or its busiest keys",
		Long: `List the keys that a limit denied most in the last five to ten minutes, across
all nodes. Checks that were allowed only because of shadow mode are listed
separately, under SHADOW DENIED. The real counts may be higher. For a limit with
"secret: true", keys are shown as digests.

With --by checks, list the keys with the most checks, whether allowed or denied.
With many keys or checks, these counts are estimates.`,
		Example:           "  tokenring top api\n  tokenring top api --by checks\n  tokenring top api -o json",
		Args:              exactArguments,
		ValidArgsFunction: offerLimit,
	}, func(c *cobra.Command, p *adminPort, args []string) error {
		if err := adminapi.CheckLimitName(args[0]); err != nil {
			return err
		}
		if by == "checks" {
			return listBusiest(c, p, args[0])
		}
		return listTop(c, p, args[0])
	})
	addChoice(c, &by, "by", "", "what to count: denied or checks", "denied", "checks")
	return c
}

func listBusiest(c *cobra.Command, p *adminPort, limit string) error {
	top, resp, err := p.TopChecked(c.Context(), limit)
	if err != nil {
		return err
	}
	t, text := newTable("KEY", "CHECKS"), limit+" has had no checks in the last five minutes.\n"
	for _, k := range top.Keys {
		t.row(printable(k.Key), k.Checks)
		text = t.String() + "These are estimates for the last five to ten minutes.\n"
	}
	for _, m := range top.Missing {
		text += fmt.Sprintf("Checks on %s are missing: %s.\n", m.Node, printable(m.Why))
	}
	return show(c, p.format, resp.JSON, text)
}

func listTop(c *cobra.Command, p *adminPort, limit string) error {
	top, resp, err := p.TopDenied(c.Context(), limit)
	if err != nil {
		return err
	}
	return show(c, p.format, resp.JSON, describeTop(&top))
}

func describeTop(top *admin.Top) string {
	var parts []string
	if len(top.Keys) > 0 {
		parts = append(parts, listKeys("DENIED", top.Keys))
	}
	if len(top.ShadowKeys) > 0 {
		parts = append(parts, "Allowed by shadow mode, and would otherwise be denied:\n"+listKeys("SHADOW DENIED", top.ShadowKeys))
	}
	text := cmp.Or(strings.Join(parts, "\n"), top.Limit+" has denied nothing in the last five minutes.\n")
	for _, m := range top.Missing {
		text += fmt.Sprintf("Denials on %s are missing: %s.\n", m.Node, printable(m.Why))
	}
	if len(top.ShadowMissing) > 0 {
		text += fmt.Sprintf("Shadow denials on %s are missing: their version is too old to report them.\n", strings.Join(top.ShadowMissing, ", "))
	}
	if top.ShadowKeys == nil {
		text += "This node's version is too old to report shadow denials.\n"
	}
	return text
}

func listKeys(heading string, keys []node.DeniedKey) string {
	t := newTable("KEY", heading)
	for _, k := range keys {
		t.row(printable(k.Key), int(k.Denied))
	}
	return t.String()
}
