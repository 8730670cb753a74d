package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/limits"
)

func newKeyBan() *cobra.Command {
	var t keyTarget
	c := newKeyCommand(&cobra.Command{
		Use:   "ban LIMIT KEY",
		Short: "Deny all requests of a key or a network",
		Long: `Deny all requests of a key or a network under a limit, even if the key is
unlimited or the limit is in shadow mode. The key keeps its plan, overrides,
grant and usage. A new ban never shortens an existing one: to shorten a ban,
unban the key first.`,
		Example: `  tokenring key ban api user:123
  tokenring key ban api 203.0.113.0/24 --for 7d`,
	}, &t, 0, func(c *cobra.Command, p *adminPort, _ []string) error {
		return p.putLayer(c, &t, limits.Ban, map[string]string{})
	})
	addFor(c, "`duration` of the ban, such as 30m or 7d; by default it has no end")
	return c
}

func newKeyUnban() *cobra.Command {
	var t keyTarget
	return newKeyCommand(&cobra.Command{
		Use:     "unban LIMIT KEY",
		Short:   "Lift the ban of a key or a network",
		Long:    "Lift the ban of a key or a network. Its plan, overrides, grant and usage stay as\nthey are. The command fails if the ban of a network still covers the key.",
		Example: "  tokenring key unban api user:123",
	}, &t, 0, func(c *cobra.Command, p *adminPort, _ []string) error { return p.deleteLayer(c, &t, limits.Ban) })
}

func newKeyGrant() *cobra.Command {
	var t keyTarget
	c := newKeyCommand(&cobra.Command{
		Use:   "grant LIMIT KEY AMOUNT",
		Short: "Add tokens to the quota of a key",
		Long: `Add AMOUNT tokens to the quota of a key, on top of its plan, until the current
period ends. With --for, the key gets them in every period within that time. A
grant replaces the key's previous grant, so repeating the command adds nothing,
and an AMOUNT of 0 removes it. The command warns if the key is still exhausted
or locked out.`,
		Example: `  tokenring key grant saas acme 5000
  tokenring key grant saas acme 10k --for 30d
  tokenring key grant saas acme 0`,
	}, &t, 1, func(c *cobra.Command, p *adminPort, args []string) error {
		switch amount, err := limits.ParseNumber(args[0]); {
		case err != nil:
			return fmt.Errorf("AMOUNT: %w", err)
		case amount == 0 && c.Flags().Changed("for"):
			return errors.New("an AMOUNT of 0 removes the grant: omit --for")
		case amount == 0:
			return p.deleteLayer(c, &t, limits.Grant)
		}
		return p.putLayer(c, &t, limits.Grant, map[string]string{"amount": args[0]})
	})
	addFor(c, "`duration` of the grant, such as 30d; by default until the key's period ends")
	return c
}

func addFor(c *cobra.Command, usage string) {
	c.Flags().String("for", "", usage)
	complete(c, "for", "1h", "24h", "7d", "30d")
}

// putLayer sets a ban or a grant with these fields and the duration from --for.
func (p *adminPort) putLayer(c *cobra.Command, t *keyTarget, kind string, fields map[string]string) error {
	if f := c.Flag("for"); f.Changed {
		fields["for"] = f.Value.String()
	}
	now, resp, err := p.PutLayer(c.Context(), kind, t.limit, t.key, fields)
	if err != nil {
		return err
	}
	p.passOnWarnings(c, now.Warnings, nil)
	state := "banned"
	if kind == limits.Grant {
		state = fmt.Sprint("granted ", now.Amount)
	}
	return show(c, p.format, resp.JSON, fmt.Sprintf("%s in %s: %s %s\n", printable(now.Key), t.limit, state, until(&now.Layer))+droppedLines(now.Dropped))
}

func (p *adminPort) deleteLayer(c *cobra.Command, t *keyTarget, kind string) error {
	done, resp, err := p.DeleteLayer(c.Context(), kind, t.limit, t.key)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("%s in %s: its %s is removed\n", shownKey(t.key, done.Key), t.limit, kind)
	if !done.Deleted {
		text = ""
		warn(c, "the key had no %s of its own, so nothing has changed: %s shows what applies", kind, p.Command("key show "+t.limit+" KEY"))
	}
	if err := show(c, p.format, resp.JSON, text); err != nil || done.CoveredBy == nil {
		return err
	}
	return fmt.Errorf("the %s of %s still applies to the key, %s", kind, printable(done.CoveredBy.Key), until(done.CoveredBy))
}
