package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

func newKeyBan() *cobra.Command {
	var t keyTarget
	c := newKeyCommand(&cobra.Command{
		Use:   "ban LIMIT KEY",
		Short: "Deny every take of a key or a network, whatever else applies",
		Long: `Deny every take of a key or a network, whatever else applies, also in shadow
mode. Its plan, overrides, grant and usage stay as they are. A ban never
shortens an earlier one: unban the key first.`,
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
		Long:    "Lift the ban of a key or a network. Its plan, overrides, grant and usage stay as\nthey are. The command fails if the key stays banned with a network.",
		Example: "  tokenring key unban api user:123",
	}, &t, 0, func(c *cobra.Command, p *adminPort, _ []string) error { return p.deleteLayer(c, &t, limits.Ban) })
}

func newKeyGrant() *cobra.Command {
	var t keyTarget
	c := newKeyCommand(&cobra.Command{
		Use:   "grant LIMIT KEY AMOUNT",
		Short: "Add tokens to the quota of a key",
		Long: `Add tokens to the quota of whichever plan applies to a key, until its period
ends. With --for, they are added in each period within that time. The command
sets the grant, so repeating it adds nothing, and an AMOUNT of 0 removes it.
It warns if the key is still exhausted or locked.`,
		Example: `  tokenring key grant api acme 5000
  tokenring key grant api acme 10k --for 30d
  tokenring key grant api acme 0`,
	}, &t, 1, func(c *cobra.Command, p *adminPort, args []string) error {
		switch amount, err := limits.ParseNumber(args[0]); {
		case err != nil:
			return fmt.Errorf("AMOUNT: %w", err)
		case amount == 0 && c.Flags().Changed("for"):
			return errors.New("an AMOUNT of 0 removes the grant: expected no --for")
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

// putLayer sets a ban or a grant with these fields and that of --for.
func (p *adminPort) putLayer(c *cobra.Command, t *keyTarget, kind string, fields map[string]string) error {
	path, err := t.path("/" + kind)
	if err != nil {
		return err
	}
	if f := c.Flag("for"); f.Changed {
		fields["for"] = f.Value.String()
	}
	var now struct {
		admin.Layer
		editNotes
	}
	body, _ := json.Marshal(fields) // cannot fail for this type
	answer, err := p.read(c.Context(), http.MethodPut, path, body, &now, func() bool { return now.Key != "" })
	if err != nil {
		return p.explainOldRoute(err)
	}
	p.passOnWarnings(c, now.editNotes, nil)
	state := "banned"
	if kind == limits.Grant {
		state = fmt.Sprint("granted ", now.Amount)
	}
	return show(c, p.format, answer, fmt.Sprintf("%s in %s: %s %s\n", printable(now.Key), t.limit, state, until(&now.Layer))+now.droppedLines())
}

func (p *adminPort) deleteLayer(c *cobra.Command, t *keyTarget, kind string) error {
	path, err := t.path("/" + kind)
	if err != nil {
		return err
	}
	var done struct {
		Key       string
		Deleted   bool
		CoveredBy *admin.Layer `json:"covered_by"`
	}
	answer, err := p.read(c.Context(), http.MethodDelete, path, nil, &done, func() bool { return done.Key != "" })
	if err != nil {
		return p.explainOldRoute(err)
	}
	text := fmt.Sprintf("%s in %s: its %s is removed\n", shownKey(t.key, done.Key), t.limit, kind)
	if !done.Deleted {
		text = ""
		warn(c, "the key had no %s of its own, so nothing has changed: %s shows what applies", kind, p.command("key show "+t.limit+" KEY"))
	}
	if err := show(c, p.format, answer, text); err != nil || done.CoveredBy == nil {
		return err
	}
	return fmt.Errorf("the %s of %s still applies to the key, %s", kind, printable(done.CoveredBy.Key), until(done.CoveredBy))
}
