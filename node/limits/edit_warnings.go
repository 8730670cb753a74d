package limits

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// This file says why an accepted edit may not do what its author expects. The admin API returns these warnings, and commands print them.

var bareDigest = regexp.MustCompile(`^[0-9a-f]{64}$`)

// LayerWarnings returns why the Ban or the Grant of a key may not do what its author expects.
func (s *Set) LayerWarnings(kind string, id ID) (all []string) {
	l := s.limits[id.Limit]
	if l == nil || l.rule == nil {
		return nil
	}
	if doubt := KeyWarning(id.Key); doubt != "" {
		all = append(all, "the key "+doubt)
	}
	if l.entry.Secret && bareDigest.MatchString(id.Key) {
		all = append(all, "the key was taken for a credential: if it is a digest, write "+bucket.DigestPrefix+" before it")
	}
	if _, ok := addressesOf(id.Key); ok && l.entry.Identify != "" {
		all = append(all, "at gateways, an address is the key only of requests without the header "+l.entry.Identify+
			": to cover all requests, use a limit without identify")
	}
	switch r, _ := s.Resolve(id.Limit, l.rule.Key(id.Key)).Choose("", 0); {
	case kind != Grant:
	case r.Layer(Ban) != nil:
		all = append(all, "the key is banned, so the grant has no effect until it is unbanned")
	case r.Unlimited:
		all = append(all, "the key is unlimited, so the grant has no effect for now")
	case r.Limit.Burst() == 0:
		all = append(all, "the key is blocked by burst 0, so the grant has no effect for now")
	}
	return all
}

// KeyWarning is the function of that name for an override of the limit with these fields.
func (s *Spec) KeyWarning(key string) string {
	if doubt := KeyWarning(key); doubt != "" || s.Identify == nil {
		return doubt
	}
	header := strings.TrimPrefix(*s.Identify, "header:")
	if token, hadScheme := bareToken(header, key); token != "" && !hadScheme {
		return "has no scheme, so at gateways it holds only for requests with nothing else in " + header + ": for a token, write Bearer before it"
	}
	return ""
}

// WarningsOf returns why a change that has led to this set may not do what its author expects. Typed is the key of an override as
// the author has written it, or "" if only the stored one is known.
func (s *Set) WarningsOf(c Change, typed string) (all []Fault) {
	l := s.limits[c.Limit]
	if c.After == nil || l == nil || l.rule == nil {
		return nil
	}
	limit := l.entry.fields()
	if c.Key == "" {
		all = limit.Warnings(nil)
		if c.Before != nil {
			all = append(all, limit.EditWarnings(new(c.Before.fields()))...)
		}
		return all
	}
	if doubt := limit.KeyWarning(cmp.Or(typed, c.After.Key)); doubt != "" {
		all = append(all, Fault{Field: "key", Message: doubt})
	}
	if s.Resolve(c.Limit, l.rule.Key(c.After.Key)).Layer(Ban) != nil {
		all = append(all, Fault{Field: "key", Message: "stays banned, so the override has no effect until it is unbanned"})
	}
	return append(all, new(c.After.fields()).Warnings(&limit)...)
}
