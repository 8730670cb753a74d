package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/transport/embedded"
)

// This file connects the settings of serve with the defaults and the validator of package embedded.

var nodeDefaults = embedded.DefaultConfig()

// durationText writes a default in a single unit, such as 620s.
func durationText(d time.Duration) string {
	switch {
	case d%time.Hour == 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d%time.Second == 0:
		return fmt.Sprintf("%ds", d/time.Second)
	}
	return d.String()
}

func prefixesText(all []netip.Prefix) string {
	var texts []string
	for _, p := range all {
		texts = append(texts, p.String())
	}
	return strings.Join(texts, ",")
}

// unreadable is stored for a number or a duration that cannot be parsed. Validation then rejects it, and names the valid range.
const unreadable = -1

func parseDuration(to *time.Duration, v string) error {
	if setDuration(to, v, 0, noMaximum) != nil {
		*to = unreadable
	}
	return nil
}

func parseNumber(to *int, v string) error {
	*to = unreadable
	if unclear, ok := errors.AsType[*input.ThousandsError](setNumber(to, v, 0, math.MaxInt)); ok {
		return unclear
	}
	return nil
}

// withCertificates returns the configuration of the node with the certificates that were read.
func (s *Settings) withCertificates() embedded.Config {
	c := s.Config
	if s.clients != nil {
		c.ClientCerts = s.clients.Certificates
	}
	if s.peers != nil {
		c.PeerCerts = s.peers.Certificates
	}
	return c
}

// asFlags replaces the names of Config fields in a validation error with those of the flags.
var asFlags = strings.NewReplacer("on_failure: ", "", "RedisURL", "--redis-url", "Backend", "--backend", "Tokens", "--tokens",
	"Keyring and PeerCerts", "--"+strings.Join(joinSettings, ", --"))

// misfits has, by kind of setting, the end of the message "VALUE is not ...". It replaces the validator's message, so that
// the value is quoted as it was typed.
var misfits = map[string]string{"number": "a valid number", "duration": "a valid duration", "host": "a host", "size": "a valid size"}

// validate returns the first error of the validator.
func (s *Settings) validate(all values) error {
	c := s.withCertificates()
	return all.locate(c.ValidateExactly(s.Admin))
}

// locate rewrites the first error about a field as one about the flag, variable or line that has set it.
func (all values) locate(err error) error {
	wrong, ok := errors.AsType[*embedded.ConfigError](err)
	at := slices.IndexFunc(settings, func(set setting) bool { return ok && set.field == wrong.Field })
	if at < 0 {
		return err
	}
	set, message := settings[at], wrong.Message()
	if misfit := misfits[set.kind]; misfit != "" && wrong.Want != "" {
		message = fmt.Sprintf("%q is not %s: expected %s", all[set.name].value, misfit, wrong.Want)
	} else if wrong.Unwrap() == nil && !strings.HasPrefix(message, `"`) {
		// Replace Config field names with flag names, except in messages with a path or a quoted value, which that could garble.
		message = asFlags.Replace(message)
	}
	return fmt.Errorf("%s: %s", cmp.Or(all[set.name].origin, "--"+set.name), message)
}
