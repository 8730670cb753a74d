package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/limits"
)

func newLimitsRemove() *cobra.Command {
	var key, plan string
	var temporary bool
	c := newAdminCommand(&cobra.Command{
		Use:   "rm NAME",
		Short: "Delete a limit, or one of its overrides or plans",
		Long: `Delete a limit with its overrides, bans and grants. Checks that name a deleted
limit get an error. Deleting the limit "default" restores its built-in rate and
burst. If a limit was removed from the limits file, the command deletes the
dormant overrides that it has left behind.

With --key, delete only that key's overrides, both temporary and permanent.

With --plan, delete one plan, unless an override assigns it to a key. Checks
that still name the plan get the limit's own parameters, and keys keep their
usage.`,
		Example: `  tokenring limits rm api
  tokenring limits rm api --key user:123
  tokenring limits rm api --key user:123 --temporary
  tokenring limits rm saas --plan pro`,
		Args:              exactArguments,
		ValidArgsFunction: offerLimit,
		SuggestFor:        []string{"delete", "del", "remove"},
	}, func(c *cobra.Command, p *adminPort, args []string) error {
		switch {
		case temporary && key == "":
			return errors.New("--temporary applies to an override: add --key")
		case c.Flags().Changed("plan"):
			return adminapi.RetryConflicts(c.Context(), func() error { return removePlan(c, p, args[0], plan) })
		case temporary:
			return adminapi.RetryConflicts(c.Context(), func() error { return removeTemporary(c, p, args[0], key) })
		}
		return removeLimit(c, p, args[0], key, nil)
	})
	c.Flags().StringVar(&key, "key", "", "delete only the override for this `key`")
	c.Flags().StringVar(&plan, "plan", "", "delete only the plan with this `name`")
	c.Flags().BoolVar(&temporary, "temporary", false, "with --key, end only the temporary override, and keep the permanent one")
	completePlans(c)
	addDiscardFlag(c)
	return c
}

func removeLimit(c *cobra.Command, p *adminPort, name, key string, condition adminapi.Condition) error {
	if c.Flags().Changed("key") && key == "" {
		// Otherwise an empty variable in a script would delete the whole limit.
		return fmt.Errorf("--key is empty: expected the key of an override, or no --key to delete all of %s", name)
	}
	body, resp, err := p.DeleteLimit(c.Context(), name, key, condition)
	if err != nil {
		return err
	}
	text := name + " is deleted: checks that name it get an error from now on\n"
	switch {
	case key != "":
		text = fmt.Sprintf("%s for %s is deleted: %s shows what applies now\n",
			name, shownKey(key, body.Key), p.Command("limits get "+name))
	case name == limits.DefaultName:
		text = "default has its built-in rate and burst again: see " + p.Command("limits get default") + "\n"
	}
	return show(c, p.format, resp.JSON, text+droppedLines(body.Dropped))
}
