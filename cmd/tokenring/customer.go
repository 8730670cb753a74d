package main

import (
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/input"
)

func addCustomerFlags(c *cobra.Command, u *adminapi.Customer) {
	c.Flags().Func("plan", "`name` of the key's plan; an override for the key takes precedence", func(name string) error {
		u.Plan = name
		if !utf8.ValidString(name) { // JSON encoding would replace the invalid bytes
			return errors.New("expected valid UTF-8")
		}
		return nil
	})
	c.Flags().Func("anchor-day", "the key's billing `day`, 1 to 31, for monthly quotas that have an anchor_day", func(text string) error {
		day, err := input.Int(text)
		u.AnchorDay = &day
		return err
	})
}

// notePlan warns if no limit has applied the requested plan, since the node silently ignores a misspelled one.
func notePlan(c *cobra.Command, plan string, a *adminapi.CheckResult) {
	applied := func(r adminapi.CheckResult) bool { return r.Plan == plan }
	if plan != "" && !a.Degraded && !applied(*a) && !slices.ContainsFunc(a.Results, applied) {
		fmt.Fprintf(c.ErrOrStderr(), "tokenring: plan %q did not apply: it is not defined, or an override for the key takes precedence\n", plan)
	}
}
