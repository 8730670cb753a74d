package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

func newKeyReset() *cobra.Command {
	var t keyTarget
	var who adminapi.Customer
	var yes bool
	c := newKeyCommand(&cobra.Command{
		Use:   "reset LIMIT KEY",
		Short: "Erase the usage of a key, and end its lockout or pause",
		Long: `Erase the usage of a key, and end its lockout or pause. For a quota, this also
removes the usage of the current period from the usage report, so it cannot be
billed. To unblock a key and keep its usage, use "key unlock" or "key grant".

If the quota has keep_usage, its report lists the reset as an accepted gap. A
node with --protect-usage refuses the reset without --discard-usage. With other
nodes, the command asks first on a terminal, unless --yes is given.`,
		Example: `  tokenring key reset api user:123
  tokenring key reset user:123 --limit api
  tokenring key reset api --all --yes`,
	}, &t, 0, func(c *cobra.Command, p *adminPort, _ []string) error {
		switch {
		case t.all && who.Given():
			return errors.New("--plan and --anchor-day apply to one key: remove them, or remove --all")
		case t.all && !yes:
			return fmt.Errorf("this would erase the usage of every key of %s, also from the usage report: add --yes, or use %s to end only the lockouts and pauses",
				printable(t.limit), p.Command("key unlock LIMIT --all"))
		}
		return p.restore(c, &t, adminapi.Reset, &who)
	})
	c.Flags().BoolVar(&t.all, "all", false, "reset every key of the limit; needs --yes")
	c.Flags().BoolVar(&yes, "yes", false, "confirm --all")
	addCustomerFlags(c, &who)
	addDiscardFlag(c)
	return c
}

func newKeyUnlock() *cobra.Command {
	var t keyTarget
	c := newKeyCommand(&cobra.Command{
		Use:   "unlock LIMIT KEY",
		Short: "End the lockout or pause of a key, and keep the usage of a quota",
		Long: `End the lockout or pause of a key. A quota keeps its usage. A rate limit or a
sliding window that has a lockout is also reset, since the key's next check
would otherwise lock it out again. One without a lockout keeps its usage.

If waiting callers have reserved tokens for after the pause, the rate limit is
reset too, as are colocated rate limits with such reservations. New checks are
then allowed at once. The callers that are already waiting still start at their
reserved times, so the rate can be exceeded once.`,
		Example: `  tokenring key unlock login alice
  tokenring key unlock tokens vendor
  tokenring key unlock login --all`,
	}, &t, 0, func(c *cobra.Command, p *adminPort, _ []string) error {
		return p.restore(c, &t, adminapi.Unlock, &adminapi.Customer{})
	})
	c.Flags().BoolVar(&t.all, "all", false, "unlock every locked or paused key of the limit")
	return c
}

// restore sends a reset or an unlock, and says what it has done.
func (p *adminPort) restore(c *cobra.Command, t *keyTarget, op adminapi.RestoreOp, who *adminapi.Customer) error {
	if t.all {
		return p.restoreAll(c, t, op)
	}
	a, resp, err := p.Restore(c.Context(), op, t.limit, t.key, *who)
	if err != nil {
		return err
	}
	notePlan(c, who.Plan, &a.CheckResult)
	text := keyLines(&a, t, who)
	if a.Lockouts() > 0 {
		text += "ended its lockout\n"
	}
	if a.Unpaused > 0 {
		text += "ended its pause\n"
	}
	if a.Erased > 0 {
		text += fmt.Sprintf("erased its usage of %d\n", a.Erased)
	}
	if a.Billed {
		undo := fmt.Sprintf("use tokenring check %s KEY --charge --cost %d", t.limit, a.Erased)
		if a.Plan != "" {
			undo += " --plan " + a.Plan
		}
		warnOfBilled(c, a.Erased, undo)
	}
	p.passOnWarnings(c, a.Warnings, nil)
	return show(c, p.format, resp.JSON, text)
}

func warnOfBilled(c *cobra.Command, erased int64, undo string) {
	warn(c, "%d billed tokens were erased from the usage report (key unlock and key grant would have kept them). "+
		"To put them back, %s", erased, undo)
}

func (p *adminPort) restoreAll(c *cobra.Command, t *keyTarget, op adminapi.RestoreOp) error {
	done, resp, err := p.RestoreAll(c.Context(), op, t.limit)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("%s: unlocked %s", t.limit, count(done.Unlocked, "key"))
	if op == adminapi.Reset {
		text = fmt.Sprintf("%s: reset %s, erased a usage of %d, and ended %s", t.limit, count(*done.Keys, "key"), done.Erased, count(done.Lockouts(), "lockout"))
	}
	switch {
	case done.Unpaused == 0:
	case op == adminapi.Reset:
		text += " and " + count(done.Unpaused, "pause")
	default:
		text += ", which ended " + count(done.Unpaused, "pause")
	}
	p.passOnWarnings(c, done.Warnings, nil)
	if done.Billed {
		warnOfBilled(c, done.Erased, "charge each key its usage with tokenring check --charge: the audit log lists the usage of the first 1000 keys")
	}
	return show(c, p.format, resp.JSON, text+"\n")
}
