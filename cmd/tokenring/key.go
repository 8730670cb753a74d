package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/transport/admin"
)

func newKey() *cobra.Command {
	return newGroup(&cobra.Command{
		Use:   "key",
		Short: "Show, ban, unlock or reset a key, or grant it tokens",
		Example: `  tokenring key show api user:123
  tokenring key ban api 203.0.113.0/24 --for 7d
  tokenring key grant saas acme 5000
  tokenring key unlock login alice`,
		SuggestFor: []string{"keys"},
	}, newKeyShow(), newKeyBan(), newKeyUnban(), newKeyGrant(), newKeyUnlock(), newKeyReset())
}

// A keyTarget is what the command line of a key command names.
type keyTarget struct {
	limit, key string
	all        bool // every key; only some commands have the flag
	allLimits  bool // only key show has the flag
}

// newKeyCommand sets up a command whose arguments are LIMIT KEY, which it stores in t. more is the number of further
// arguments, which are passed to do.
func newKeyCommand(c *cobra.Command, t *keyTarget, more int, do func(*cobra.Command, *adminPort, []string) error) *cobra.Command {
	var flag limitFlag
	c.Long += "\n\nName the limit before the key or with --limit. For a limit with \"secret: true\",\nKEY is the key or its digest."
	c.ValidArgsFunction = offerLimit
	c.Args = func(c *cobra.Command, args []string) (err error) {
		named := c.Flags().Changed("limit")
		wantedArgs := 2 + more
		if named {
			wantedArgs--
		}
		switch {
		case t.allLimits && !named && len(args) == 1:
			t.key = args[0]
		case t.allLimits:
			err = fmt.Errorf("--all-limits takes one key and no limit: expected %s --all-limits KEY", c.CommandPath())
		case t.all && named && len(args) == 0:
			t.limit = string(flag)
		case t.all && !named && len(args) == 1:
			t.limit = args[0]
		case t.all:
			err = fmt.Errorf("--all takes no key: expected %s LIMIT --all", c.CommandPath())
		case more > 0 && len(args) != wantedArgs:
			err = fmt.Errorf("wrong number of arguments, %d: expected %s", len(args), c.Parent().CommandPath()+" "+c.Use)
		case len(args) == 1 && !named:
			err = formError(c, args) // "key reset api" would otherwise reset the key "api" of the default limit
		default:
			t.limit, t.key, err = flag.with(c, args[:len(args)-more])
		}
		return err
	}
	newAdminCommand(c, func(c *cobra.Command, p *adminPort, args []string) error {
		return explainOrder(do(c, p, args[len(args)-more:]), args[:len(args)-more])
	})
	flag.addTo(c, "`name` of the limit, in place of the argument LIMIT")
	return c
}

func newKeyShow() *cobra.Command {
	var t keyTarget
	var who adminapi.Customer
	c := newKeyCommand(&cobra.Command{
		Use:     "show LIMIT KEY",
		Aliases: otherReadVerbs("show"),
		Short:   "Show what a key has left, its rule and its recent events",
		Long: `Show how many tokens a key has left, without consuming any. Also show which
rule, plan, grant or ban applies and where it was set, and the key's recent
events. A quota remembers the plan and the billing day of each key. For other
kinds of limit, give the key's plan with --plan.

With --all-limits, show whether the key is allowed or denied, the command that
changes that, and every limit in which the key has usage, an override, a grant,
a ban, a lockout or a pause. The command fails if it cannot read the key's usage
in one of the limits.`,
		Example: `  tokenring key show api user:123
  tokenring key show --all-limits user:123
  tokenring key show user:123 --limit api
  tokenring key show saas acme --plan pro --anchor-day 17
  tokenring key show default 203.0.113.7 -o json`,
	}, &t, 0, func(c *cobra.Command, p *adminPort, _ []string) error {
		if t.allLimits {
			return p.showInAllLimits(c, t.key, &who)
		}
		a, resp, err := p.Key(c.Context(), t.limit, t.key, who)
		if err != nil {
			return err
		}
		notePlan(c, who.Plan, &a.CheckResult)
		answer, text := resp.JSON, keyLines(&a, &t, &who)+explainRule(&a)
		if a.Rule == nil && !strings.HasPrefix(t.limit, "envoy:") { // the node is too old to send the rule, so skip the events too
			return show(c, p.format, answer, text)
		}
		if recent, err := p.recentEvents(c.Context(), t.limit, eventKey(&a, t.key)); err == nil {
			answer, text = recent.addTo(answer), text+recent.summary(p, t.limit, a.Key)
		} else if !adminapi.LacksRoute(err) {
			warn(c, "the key's events are not shown: %v", err)
		}
		return show(c, p.format, answer, text)
	})
	c.Flags().BoolVar(&t.allLimits, "all-limits", false, "show KEY under every limit, in place of LIMIT")
	addCustomerFlags(c, &who)
	return c
}

// keyLines describes the tokens, override, ban and grant of a key.
func keyLines(k *adminapi.KeyState, t *keyTarget, who *adminapi.Customer) string {
	rule := "" // names the override for the key, if there is one
	if k.Override != "" {
		rule = ", by the override for " + printable(k.Override)
	}
	if k.AnchorDay != 0 && who.AnchorDay == nil && k.Override == "" {
		rule = fmt.Sprint(", billing day ", k.AnchorDay)
	}
	text := fmt.Sprintf("%s in %s%s%s: %s (node %s)\n", shownKey(t.key, k.Key), t.limit, planNote(k.CheckResult), rule, describeKey(k, who.Given(), time.Now()), k.Node)
	if k.Ban != nil {
		text += "banned" + through(k, k.Ban) + " " + until(k.Ban) + ", so all its requests are denied\n"
	}
	if k.Grant != nil {
		text += fmt.Sprintf("granted %d%s %s\n", k.Grant.Amount, through(k, k.Grant), until(k.Grant))
	}
	if k.PlanUnknown && who.Plan == "" {
		text += "this is the limit without a plan: if the key's checks name a plan, add --plan\n"
	}
	return text
}

// through returns " as part of NETWORK" if a ban or a grant is set on a network that contains the key, and otherwise "".
func through(k *adminapi.KeyState, y *admin.Layer) string {
	if y.Key == k.Key {
		return ""
	}
	return " as part of " + printable(y.Key)
}

func until(y *admin.Layer) string {
	if y.Expires == "" {
		return "without an end"
	}
	return "until " + y.Expires
}

// describeKey says what the key has left, or for how long it is locked out or paused.
func describeKey(k *adminapi.KeyState, withUsed bool, now time.Time) string {
	switch {
	case k.Degraded:
		return "its usage is unknown"
	case k.PausedFor > 0:
		return describePause(k, now)
	case k.LockedFor > 0: // the node reports 0 tokens during a lockout, even if the bucket has refilled
		text := "locked out, unlocks " + when(k.LockedFor, now)
		if k.Used != nil {
			text += fmt.Sprintf(", %d of %d used", *k.Used, k.Burst)
		}
		if k.ResetAfter > k.LockedFor {
			text += ", full " + when(k.ResetAfter, now)
		}
		return text
	case k.Window > 0 && k.ResetAfter > 0: // the usual "full in" would suggest that the window is used up
		return fmt.Sprintf("%d of %d left, the newest hit expires %s", k.Remaining, k.Burst, when(k.ResetAfter, now))
	case k.ReservedFor > 0:
		return fmt.Sprintf("%s, reserved for the next %v", figures(k.CheckResult, withUsed), time.Duration(k.ReservedFor)*time.Millisecond)
	}
	return figures(k.CheckResult, withUsed)
}

// describePause says when the pause of a key ends. It leaves out the tokens, since the node reports 0 during a pause.
func describePause(k *adminapi.KeyState, now time.Time) string {
	text := "paused, resumes " + when(k.PausedFor, now)
	if k.Rule != nil && k.Rule.Shadow {
		text = "allowed in shadow mode, which ignores a pause that ends " + when(k.PausedFor, now)
	}
	if k.Used != nil {
		text += fmt.Sprintf(", %d of %d used", *k.Used, k.Burst)
	}
	if k.ReservedFor > 0 {
		text += fmt.Sprint(", reserved for the next ", time.Duration(k.ReservedFor)*time.Millisecond)
	}
	return text
}
