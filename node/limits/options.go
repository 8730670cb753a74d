package limits

import (
	"fmt"
	"math"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
)

// This file reads max_wait and lockout. They belong to a limit, and apply to all its overrides and plans.

const (
	maxWaitAllowed = "expected a duration such as 5s, from 1ms to 24h"
	lockoutAllowed = "expected a duration such as 15m, from 1ms to 36500d"
)

// ParseLifetime parses for how long a ban, a grant or a temporary override lasts, such as 7d or "7 days".
func ParseLifetime(s string) (time.Duration, error) {
	const longest = 100 * 365 * 24 * time.Hour
	if timeOfDay.MatchString(s) {
		return 0, fmt.Errorf("%s may be a duration or a time of day: expected a duration with units, such as 1h30m", quote(s))
	}
	if d, err := parseHold(s); err == nil && d <= longest {
		return d, nil
	}
	return 0, fmt.Errorf("%s is not a valid duration: expected one such as 30m, 24h or 7d, of at most 36500d", quote(s))
}

// parseOption parses max_wait or lockout, which have the spellings of a hold.
func parseOption(s string, most time.Duration, allowed string) (time.Duration, error) {
	if d, err := input.Duration(s); s == "0" || err == nil && d == 0 {
		return 0, fmt.Errorf("%s would have no effect: %s, or remove the field", quote(s), allowed)
	}
	d, err := parseHold(s)
	switch {
	case err != nil && digits(s):
		return 0, fmt.Errorf("%s has no unit: %s", quote(s), allowed)
	case err != nil || d > most:
		return 0, fmt.Errorf("%s is not a valid duration: %s", quote(s), allowed)
	}
	return d, nil
}

func parseMaxWait(s string) (time.Duration, error) {
	return parseOption(s, bucket.LongestWait, maxWaitAllowed)
}

func parseLockout(s string) (time.Duration, error) {
	return parseOption(s, math.MaxInt64, lockoutAllowed)
}

func storeMaxWait(s *Spec, x *ExtraTerms, of *Terms) error {
	d, err := parseMaxWait(*s.MaxWait)
	x.MaxWait = shortDuration(d)
	if err == nil && !of.canHave(bucket.Options{MaxWait: d}) {
		return fmt.Errorf("only applies to a rate, whose tokens come back one by one, and the limit %s: "+
			"expected a rate such as 50/s, or no max_wait", of.predicate())
	}
	return err
}

func storeLockout(s *Spec, x *ExtraTerms, of *Terms) error {
	d, err := parseLockout(*s.Lockout)
	x.Lockout = longDuration(d)
	if err == nil && !of.canHave(bucket.Options{Lockout: d}) {
		return fmt.Errorf("only applies to tokens that a key can use up, and the limit %s: "+
			"expected a rate, a quota or a window, or no lockout", of.predicate())
	}
	return err
}

// canHave reports whether a limit can have these options. A rate keeps them while a burst of 0 denies everything.
func (t Terms) canHave(o bucket.Options) bool {
	if t.Rate != "" {
		t.Burst = max(t.Burst, 1)
	}
	l, _ := t.limit(&t)
	return o.For(l) == o
}

// predicate continues "the limit" in an error about an option.
func (t *Terms) predicate() string {
	switch kind := t.kindOf(); {
	case t.Unlimited:
		return "is unlimited"
	case kind == "":
		return "denies everything"
	case t.Rate == "0":
		return "never refills"
	default:
		return "has a " + nouns[kind]
	}
}

func (x ExtraTerms) options() (o bucket.Options, err error) {
	if x.MaxWait != "" {
		o.MaxWait, err = parseMaxWait(x.MaxWait)
	}
	if x.Lockout != "" && err == nil {
		o.Lockout, err = parseLockout(x.Lockout)
	}
	return o, err
}

// withOptions returns a limit with those options of the terms that apply to it.
func (t *Terms) withOptions(l bucket.Limit) bucket.Limit {
	o, _ := t.Extras.Terms().options() // entries are validated when they are read
	l, _ = l.WithOptions(o.For(l))
	return l
}
