package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

// An edit has the values of the flags, which change a limit, a plan or an override.
type edit struct {
	fieldFlags
	key string // "" to change the limit itself
}

func newLimitsSet() *cobra.Command {
	var e edit
	c := newAdminCommand(&cobra.Command{
		Use:   "set NAME",
		Short: "Create or update a limit, a plan or an override",
		Long: `Create or update a limit. With --plan, change one of its plans, and with --key
the override for one key. Fields that you omit keep their values. To remove a
field, use --unset.

A limit has one of --rate, --quota, --window, --concurrent and --unlimited.
Setting one removes the fields of the others. It keeps --max-wait, --lockout
and --max-pause, so --unset those that the new kind cannot have.

If the burst equals the count of the current rate, it follows a new --rate:
10/s with burst 10 becomes 20/s with burst 20. Any other burst is kept.

--burst 0 denies every request. It keeps a rate, so a later --burst restores the
limit, but it removes a quota, a window or a concurrency limit.

A plan must be of the same kind as its limit, with the same quota period or
window length. --key together with --plan assigns a plan to the key. An override
has either a plan or its own parameters: setting one removes the other.

--expires makes an override temporary. It takes a duration from now, a date (at
00:00 UTC), an RFC 3339 time, or "never". If the key already has an override
that lasts longer, that one applies again after the expiry, unless you add
"--unset then". While a key has a temporary override, --plan and --anchor-day
change its permanent override, and other flags change the temporary one.

Rates, quotas and windows accept forms such as 100/m, 100/minute, 10_000/day,
1.5k/hour and "1000/30 days". Only a quota can be per month or year. Settings
that have no effect cause a warning on stderr.`,
		Example: `  tokenring limits set api --rate 100/minute --burst 20
  tokenring limits set api --key user:123 --rate 1000/minute
  tokenring limits set free --quota 10k/day --timezone Europe/Berlin
  tokenring limits set reports --concurrent 4 --hold 10m
  tokenring limits set vendor --rate 50/s --burst 1 --max-wait 5s
  tokenring limits set tokens --rate 200k/m --max-wait 1m --max-pause 10m
  tokenring limits set calls --rate 500/m --max-wait 1m --colocate-with tokens
  tokenring limits set login --window 5/15m --lockout 30m
  tokenring limits set saas --quota 1000/month --anchor-day 1 --keep-usage 32d
  tokenring limits set saas --plan pro --quota 200000/month
  tokenring limits set saas --key acme --plan pro --anchor-day 17
  tokenring limits set saas --key acme --quota 1M/month --expires 24h
  tokenring limits set free --unset timezone
  tokenring limits set api --burst 0
  tokenring limits set api --shadow=false`,
		Args:              exactArguments,
		ValidArgsFunction: offerLimit,
		SuggestFor:        []string{"add", "create", "new", "put", "update"},
	}, func(c *cobra.Command, p *adminPort, args []string) error { return e.run(c, p, args[0]) })
	c.Flags().StringVar(&e.key, "key", "", "set the override for this `key` instead of the limit")
	e.addTo(c)
	_ = c.RegisterFlagCompletionFunc("colocate-with", limitNames) // fails only for an unknown or already registered flag
	completePlans(c)
	// These flags accept more values than the same fields of a limits file, so they need their own help.
	c.Flag("plan").Usage = "`name` of the plan to change; with --key, the plan to assign to that key"
	c.Flag("expires").Usage = "`time` at which the override ends, such as 24h, 2027-03-01, 2027-03-01T12:00:00Z or never"
	complete(c, "expires", "1h", "24h", "7d", never)
	addDiscardFlag(c)
	return c
}

func (e *edit) run(c *cobra.Command, p *adminPort, name string) error {
	if err := e.validate(); err != nil {
		return err
	}
	if err := e.resolveExpiry(time.Now()); err != nil {
		return err
	}
	return adminapi.RetryConflicts(c.Context(), func() error { return e.attempt(c, p, name) })
}

func (e *edit) attempt(c *cobra.Command, p *adminPort, name string) error {
	old, read, err := p.Limit(c.Context(), name)
	isNew := adminapi.HasCode(err, "unknown_limit") && e.scope == limits.InLimit
	switch {
	case err != nil && !isNew:
		return err
	case e.key != "":
		return e.putOverride(c, p, &old, read)
	case e.scope == limits.InPlan:
		return e.putPlan(c, p, &old, read.Unchanged())
	}
	wanted, err := e.apply(name, &old, isNew)
	if err != nil {
		return err
	}
	result, resp, err := p.PutLimit(c.Context(), name, wanted, read.Unchanged())
	if err != nil {
		return e.explainConflict(err, p, &old)
	}
	now := result.Limit
	said := wanted.Warnings(nil)
	if !isNew {
		said = append(said, editWarnings(&old, &now)...)
	}
	warnOfFields(c, said)
	p.passOnWarnings(c, result.Warnings, said)
	was := &old
	if isNew {
		was = nil
	}
	text := strings.Join(limitChanges(name, was, &now), "\n")
	if text == "" {
		text = compare(name, describe(&old), describe(&now))
	}
	if kept := keptParts(&old, &now); kept != "" && terms(&old.Terms) != terms(&now.Terms) {
		text += fmt.Sprintf("\n%s not changed: see %s", kept, p.Command("limits get "+name))
	}
	return show(c, p.format, resp.JSON, text+"\n")
}

// explainConflict adds what to do if the node has refused an edit of a limit because of fields that the edit has kept.
func (e *edit) explainConflict(err error, p *adminPort, old *admin.Limit) error {
	var kept []string
	was, changes := specOf(old), e.changes()
	for f := range limits.Fields(limits.InLimit) {
		isKept := f.Kind == "" && f.Of(&was).Given() && !slices.Contains(changes, f.Name)
		if isKept && adminapi.RejectsField(err, f.Name) {
			kept = append(kept, f.Flag())
		}
	}
	if kept == nil || adminapi.HasCode(err, "billed_usage") {
		return err
	}
	advice := "remove them with --unset " + strings.Join(kept, ",")
	if slices.Contains(kept, "plans") {
		advice += ", or change the limit and its plans together with --plans or " + p.Command("limits apply FILE")
	}
	if slices.Contains(kept, "keep-usage") {
		advice += ". That ends its usage reports: to allow all requests for a while and keep counting, use --shadow"
	}
	return fmt.Errorf("%w\nFields that you omit keep their values: %s", err, advice)
}

// keptParts counts the plans and overrides that an edit of their limit has left as they were. It is "" if there are none.
func keptParts(old, now *admin.Limit) string {
	var parts []string
	if len(old.Plans) > 0 && planChanges("", old, now) == nil {
		parts = append(parts, count(len(old.Plans), "plan"))
	}
	if len(old.Overrides) > 0 {
		parts = append(parts, count(len(old.Overrides), "override"))
	}
	return strings.Join(parts, " and ")
}

// validate sets e.scope from --key and --plan, and makes the checks that do not need the current limit.
func (e *edit) validate() error {
	switch {
	case e.key != "":
		e.scope = limits.InOverride
	case e.flags.Changed("key"):
		return errors.New("--key is empty: expected the key that the override is for")
	case e.flags.Changed("plan"):
		e.scope = limits.InPlan
		if err := checkPlanName(*e.values.Plan); err != nil {
			return err
		}
	default:
		e.scope = limits.InLimit
	}
	return e.fieldFlags.validate()
}

// apply returns the limit as it will be after the edit.
func (e *edit) apply(name string, old *admin.Limit, isNew bool) (limits.Spec, error) {
	now, err := e.edited(old)
	deniesAll := now.Burst != nil && *now.Burst == 0
	if err != nil || kindOf(&now) != "" || deniesAll {
		return now, err
	}
	state := "has no rate"
	switch was := specOf(old); {
	case isNew:
		state = "is new and has no rate"
	case now.Burst != nil && kindOf(&was) != "" && !was.Unlimited && was.Rate == nil:
		return now, fmt.Errorf("--burst applies only to a rate, and limit %q has %s: change that with --%s, or add --rate to replace it",
			name, terms(&old.Terms), kindOf(&was))
	}
	return now, fmt.Errorf("limit %q %s: give it one, such as --rate 100/m, or --unlimited, --quota, --window or --concurrent", name, state)
}

// edited applies the flags to a limit, or to the terms of a plan or an override.
func (e *edit) edited(old *admin.Limit) (limits.Spec, error) {
	s := specOf(old)
	if e.flags.Changed("rate") && *e.values.Rate != "0" && burstIsDefault(&old.Terms) {
		s.Burst = nil
	}
	return e.applyTo(s)
}

// specOf converts a limit from a response to the form in which edits are sent, without overrides, bans and grants.
func specOf(l *admin.Limit) (s limits.Spec) {
	bare := *l
	bare.Overrides = nil
	bare.Bans = nil
	bare.Grants = nil
	text, _ := json.Marshal(bare) // converts via JSON, which cannot fail: both types have the fields of the admin API
	_ = json.Unmarshal(text, &s)
	return s
}

// editWarnings returns warnings about the state, such as usage, that keys lose by an edit of their limit.
func editWarnings(old, now *admin.Limit) []limits.Fault {
	return new(specOf(now)).EditWarnings(new(specOf(old)))
}

func warnOfFields(c *cobra.Command, warnings []limits.Fault) {
	for _, w := range warnings {
		warn(c, "%s: %s", w.Field, w.Message)
	}
}

func warn(c *cobra.Command, format string, args ...any) {
	fmt.Fprintf(c.ErrOrStderr(), "warning: "+format+"\n", args...)
}

// burstIsDefault reports whether the burst probably was not chosen, but is the default: the number in the
// rate.
func burstIsDefault(t *admin.Terms) bool {
	tokens, _, err := limits.ParseRate(t.Rate)
	equalsRate := err == nil && t.Burst != nil && tokens == *t.Burst
	return t.Origin == limits.FromNobody || t.Burst == nil || equalsRate
}

// compare returns a text that says what a limit is and what it was. was is "" if it is new.
func compare(name, was, is string) string {
	line := name + ": " + is
	switch before := "before: " + was; {
	case was == "":
		return line + " (new)"
	case was == is:
		return line + " (as before)"
	case len(line)+len(before) > columns-len(" ()"):
		return line + "\n  " + before
	default:
		return line + " (" + before + ")"
	}
}
