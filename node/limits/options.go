package limits

import (
	"errors"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// This file reads max_wait and lockout. They belong to a limit, and apply to all its overrides and plans.

const (
	maxWaitAllowed = "expected a duration such as 5s, from 1ms to 24h"
	lockoutAllowed = "expected a duration such as 15m, from 1ms to 100 years"
)

func parseMaxWait(s string) (time.Duration, error) {
	d, err := parseHold(s) // it has the same spellings
	if err != nil || d > bucket.LongestWait {
		return 0, fmt.Errorf("%s is not a valid duration: %s", quote(s), maxWaitAllowed)
	}
	return d, nil
}

func parseLockout(s string) (time.Duration, error) {
	d, err := parseHold(s) // it has the same spellings and bounds
	if err != nil {
		return 0, fmt.Errorf("%s is not a valid duration: %s", quote(s), lockoutAllowed)
	}
	return d, nil
}

func storeMaxWait(s *Spec, x *ExtraTerms, of *Terms) error {
	d, err := parseMaxWait(*s.MaxWait)
	x.MaxWait = shortDuration(d)
	if l, _ := of.limit(of); err == nil && (bucket.Options{MaxWait: d}).For(l).MaxWait == 0 {
		return errors.New("only applies to a rate, whose tokens come back one by one: expected a limit with one, such as 50/s")
	}
	return err
}

func storeLockout(s *Spec, x *ExtraTerms, of *Terms) error {
	d, err := parseLockout(*s.Lockout)
	x.Lockout = shortDuration(d)
	if l, _ := of.limit(of); err == nil && (bucket.Options{Lockout: d}).For(l).Lockout == 0 {
		return errors.New("only applies to a limit that a key can use up: expected a rate, a quota or a window")
	}
	return err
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
