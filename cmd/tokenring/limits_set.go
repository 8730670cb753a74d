package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

// noPolicy is the value of --on-failure for a limit without its own failure policy. Each node then uses the
// one that it was started with.
const noPolicy = "default"

// An edit has the values of the flags, which change a limit or an override.
type edit struct {
	flags                     *pflag.FlagSet // knows which flags were given
	key                       string         // "" to change the limit itself
	rate, onFailure, identify string
	quota, timezone, hold     string
	burst, concurrent         int64
	unlimited, shadow, secret bool
}

func newLimitsSet() *cobra.Command {
	var e edit
	c := newAdminCommand(&cobra.Command{
		Use:   "set NAME",
		Short: "Change a limit or an override, or make one",
		Long: `Change a limit or an override, or make one. Settings without a flag here keep
their values.

The burst also stays if only --rate is given, unless it is the same number as in
the old rate. Then it becomes the number in the new one: after --rate 20/s, a
limit of 10/s with burst 10 has burst 20.

A limit has a rate, a quota or a number of concurrent checks. Another one takes
the place of what the limit had.

--unlimited removes rate and burst. --burst 0 denies everything but keeps the
rate, so that a later --burst is enough to allow checks again. Both remove a
quota or a number of concurrent checks, with its time zone or hold.`,
		Example: `  tokenring limits set api --rate 100/m --burst 20
  tokenring limits set api --key user:123 --rate 1000/m
  tokenring limits set free --quota 10000/day --timezone Europe/Berlin
  tokenring limits set reports --concurrent 4 --hold 10m
  tokenring limits set api --burst 0
  tokenring limits set api --shadow=false`,
		Args:              exactArguments,
		ValidArgsFunction: offerLimit,
		SuggestFor:        []string{"add", "create", "new", "put", "update"},
	}, func(c *cobra.Command, p *adminPort, args []string) error { return e.run(c, p, args[0]) })
	e.flags = c.Flags()
	c.Flags().StringVar(&e.key, "key", "", "change the override for this `key` rather than the limit")
	c.Flags().StringVar(&e.rate, "rate", "", "`rate` at which tokens come back, such as 10/s, 100/m or 5/15m; 0 for never")
	addNumber(c.Flags(), &e.burst, "burst", 0, "`tokens` that can be taken at once; 0 denies everything")
	c.Flags().StringVar(&e.quota, "quota", "", "`tokens` in each second, minute, hour, day, week, month, year or 15m, such as 10000/day")
	c.Flags().StringVar(&e.timezone, "timezone", "", "`zone` whose days, weeks, months and years count for the quota, such as Europe/Berlin")
	addNumber(c.Flags(), &e.concurrent, "concurrent", 0, "`checks` that may go on at the same time")
	c.Flags().StringVar(&e.hold, "hold", "", "`time` after which the place of a concurrent check is free again, such as 60s")
	c.Flags().BoolVar(&e.unlimited, "unlimited", false, "allow everything")
	addChoice(c, &e.onFailure, "on-failure", "",
		"how to answer if the node that decides for a key does not: allow, deny, local, redis, or default for the setting of the nodes",
		append(policies(), noPolicy)...)
	c.Flags().StringVar(&e.identify, "identify", "", "`identity` by which gateways tell clients apart: ip, or header:Name")
	complete(c, "identify", "ip", "header:")
	c.Flags().BoolVar(&e.secret, "secret", false, "keys are credentials: store and show only their digests, which have their own buckets")
	c.Flags().BoolVar(&e.shadow, "shadow", false, "deny nothing, and only count what would be denied")
	return c
}

func (e *edit) run(c *cobra.Command, p *adminPort, name string) error {
	if err := e.validate(); err != nil {
		return err
	}
	old, _, err := p.limit(c, name)
	refused, _ := errors.AsType[*refusedError](err)
	isNew := refused != nil && refused.code == "unknown_limit" && e.key == ""
	switch {
	case err != nil && !isNew:
		return err
	case e.key != "":
		return e.putOverride(c, p, &old)
	}
	wanted, err := e.apply(name, old, isNew)
	if err != nil {
		return err
	}
	var now admin.Limit
	answer, err := p.put(c, name, "", wanted, &now, func() bool { return now.Origin != "" })
	if err != nil {
		return err
	}
	if isNew {
		return show(c, p.format, answer, compare(name, "", describe(&now))+"\n")
	}
	text := compare(name, describe(&old), describe(&now)) + "\n"
	if n := len(old.Overrides); n > 0 && terms(&old.Terms) != terms(&now.Terms) {
		text += fmt.Sprintf("%s not changed: see %s\n", count(n, "override"), p.command("limits get "+name))
	}
	return show(c, p.format, answer, text)
}

// validate checks the flags without the present limit.
func (e *edit) validate() error {
	given := e.flags.Changed
	ofLimit := given("on-failure") || given("identify") || given("secret") || given("shadow") || given("timezone") || given("hold")
	switch {
	case e.unlimited && (given("rate") || given("burst")):
		return errors.New("--unlimited goes with neither --rate nor --burst")
	case given("key") && e.key == "":
		return errors.New("--key is empty: want the key that the override is for")
	case given("identify") && e.identify == "":
		return errors.New("--identify is empty: want ip or header:Name")
	case given("key") && given("secret"):
		return errors.New("--secret is for the whole limit: leave out --key")
	case given("key") && ofLimit:
		return errors.New("--on-failure, --identify, --shadow, --timezone and --hold are for the whole limit: leave out --key")
	case given("quota") && e.quota == "", given("timezone") && e.timezone == "", given("hold") && e.hold == "":
		return errors.New("--quota, --timezone and --hold are not empty: want such as 10000/day, UTC and 60s")
	case given("concurrent") && e.concurrent < 1:
		return errors.New("--concurrent: want at least 1; to deny everything, use --burst 0")
	case e.unlimited && (given("quota") || given("concurrent")), (given("rate") || given("burst")) && (given("quota") || given("concurrent")),
		given("quota") && given("concurrent"):
		return errors.New("a limit has one of --rate, --quota, --concurrent and --unlimited")
	case !ofLimit && !given("rate") && !given("burst") && !given("unlimited") && !given("quota") && !given("concurrent"):
		return errors.New("nothing to change: want --rate, --burst or another flag, see tokenring limits set --help")
	}
	return nil
}

// apply returns the limit as it will be after the edit.
func (e *edit) apply(name string, old admin.Limit, isNew bool) (admin.Limit, error) {
	now := admin.Limit{Name: name, Terms: e.terms(&old.Terms), OnFailure: old.OnFailure, Identify: old.Identify, Secret: old.Secret, Shadow: old.Shadow}
	if now.Rate == "" && now.Quota == "" && now.Concurrent == 0 && !now.Unlimited && (now.Burst == nil || *now.Burst != 0) {
		state := "has no rate"
		if isNew {
			state = "is new and has no rate"
		}
		return now, fmt.Errorf("limit %q %s: give it one, such as --rate 100/m, or --unlimited, --quota or --concurrent", name, state)
	}
	switch {
	case e.timezone != "" && now.Quota == "":
		return now, errors.New("--timezone goes with --quota alone")
	case e.hold != "" && now.Concurrent == 0:
		return now, errors.New("--hold goes with --concurrent alone")
	}
	if e.flags.Changed("on-failure") {
		now.OnFailure = strings.TrimPrefix(e.onFailure, noPolicy)
	}
	if e.flags.Changed("identify") {
		now.Identify = e.identify
	}
	if e.flags.Changed("secret") {
		now.Secret = e.secret
	}
	if e.flags.Changed("shadow") {
		now.Shadow = e.shadow
	}
	return now, nil
}

// terms returns how much is allowed after the edit.
func (e *edit) terms(old *admin.Terms) admin.Terms {
	rate, burst := e.flags.Changed("rate"), e.flags.Changed("burst")
	quota, concurrent := e.flags.Changed("quota"), e.flags.Changed("concurrent")
	none := !rate && !burst && !quota && !concurrent
	switch {
	case e.unlimited || old.Unlimited && none && !e.flags.Changed("unlimited"):
		return admin.Terms{Unlimited: true}
	case quota || none && old.Quota != "":
		return admin.Terms{Quota: cmp.Or(e.quota, old.Quota), Timezone: cmp.Or(e.timezone, old.Timezone)}
	case concurrent || none && old.Concurrent != 0:
		return admin.Terms{Concurrent: cmp.Or(e.concurrent, old.Concurrent), Hold: cmp.Or(e.hold, old.Hold)}
	}
	now := admin.Terms{Rate: old.Rate, Burst: old.Burst}
	if rate {
		now.Rate = e.rate
		if e.rate != "0" && burstIsDefault(old) {
			now.Burst = nil
		}
	}
	if burst {
		now.Burst = &e.burst
	}
	return now
}

// burstIsDefault reports whether the burst probably was not chosen, but is the default: the number in the
// rate.
func burstIsDefault(t *admin.Terms) bool {
	tokens, _, err := limits.ParseRate(t.Rate)
	return t.Origin == limits.FromNobody || t.Burst == nil || err == nil && tokens == *t.Burst
}

func (e *edit) putOverride(c *cobra.Command, p *adminPort, of *admin.Limit) error {
	var old, now admin.Override
	key, digest, was := e.key, digestIn(of, e.key), ""
	if of.Secret {
		key = digest
	}
	for _, o := range of.Overrides {
		if digestIn(of, o.Key) == digest {
			old, was = o, terms(&o.Terms)
		}
	}
	answer, err := p.put(c, of.Name, key, admin.Override{Key: key, Terms: e.terms(&old.Terms)}, &now,
		func() bool { return now.Origin != "" })
	if err != nil {
		return err
	}
	if doubt := limits.KeyWarning(e.key); doubt != "" {
		fmt.Fprintf(c.ErrOrStderr(), "warning: --key %s\n", doubt)
	}
	return show(c, p.format, answer, compare(of.Name+" for "+printable(key), was, terms(&now.Terms))+"\n")
}

// put sends a limit, or the override for a key, in the format of the limits file. It decodes the answer,
// which has the result, into now.
func (p *adminPort) put(c *cobra.Command, name, key string, wanted, now any, filled func() bool) ([]byte, error) {
	path, err := limitPath(name, key)
	if err != nil {
		return nil, err
	}
	body, err := yaml.Marshal(wanted)
	if err != nil {
		return nil, fmt.Errorf("encode limit: %w", err)
	}
	return p.read(c.Context(), http.MethodPut, path, body, now, filled)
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
