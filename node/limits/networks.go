package limits

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// This file finds the overrides of the subjects that match.go names. A network can be written in several ways, such as
// 10.20.0.7/16, and each way is an override of its own.

// networks are those overrides of a limit that have a network as their key. They never change.
type networks map[netip.Prefix]*networkOverrides

type networkOverrides struct {
	keys []string // the newest edit first
	rule Rule     // of an address that has nothing more specific
}

// networksIn returns the overrides for networks, without their rules.
func networksIn(overrides overrideTable) networks {
	all := networks{}
	for key := range overrides.all {
		if p, ok := networkOf(key); ok {
			if all[p] == nil {
				all[p] = new(networkOverrides)
			}
			all[p].keys = append(all[p].keys, key)
		}
	}
	for _, same := range all {
		// Two addresses in one /64 stand for the same client: the newer override counts.
		slices.SortFunc(same.keys, func(a, b string) int {
			return cmp.Or(cmp.Compare(overrides.get(b).entry.Version, overrides.get(a).entry.Version), strings.Compare(a, b))
		})
	}
	return all
}

// coversOthers reports whether the override with this key may be part of the rule of another one.
func (l *limit) coversOthers(key string) bool {
	_, isNetwork := networkOf(key)
	return isNetwork || l.forms.respelled && isPlainAddress(key)
}

// find returns the rule for a key before any override has expired. That of each subject includes all less specific ones.
func (l *limit) find(key string) *Rule {
	if o := l.overrides.get(key); o != nil {
		return &o.rule
	}
	if l.forms.onlyExact() {
		return l.rule
	}
	return l.findAround(key)
}

// findAround is find for a key without an override of its own.
func (l *limit) findAround(key string) *Rule {
	for s := range l.subjects(&l.forms, key) {
		switch s.kind {
		case aliasGroup:
			if keys := l.aliases[s.key]; keys != nil {
				return &l.overrides.get(keys[0]).rule
			}
		case network:
			if same := l.networks[s.addresses]; same != nil {
				return &same.rule
			}
		case plainAddress:
			if o := l.overrides.lookup(s); o != nil {
				return &o.rule
			}
		}
	}
	return l.rule
}

// covering returns all overrides that match a key, each once. The first one that is not deleted counts.
func (l *limit) covering(key string) (all []*override) {
	_, isNetwork := networkOf(key) // its own override then ranks among the other spellings
	for s := range l.subjects(&l.forms, key) {
		switch {
		case s.kind == aliasGroup:
			for _, alias := range l.aliases[s.key] {
				if alias != key {
					all = append(all, l.overrides.get(alias))
				}
			}
		case s.kind == network && l.networks[s.addresses] != nil:
			for _, spelling := range l.networks[s.addresses].keys {
				all = append(all, l.overrides.get(spelling))
			}
		case s.kind == plainAddress, s.kind == exactKey && !isNetwork:
			if o := l.overrides.lookup(s); o != nil {
				all = append(all, o)
			}
		}
	}
	return all
}
