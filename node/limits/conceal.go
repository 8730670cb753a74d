package limits

import (
	"iter"
	"maps"
	"slices"
)

// The overrides of a secret limit are stored under digests. When a limit becomes secret, each node renames its
// overrides itself and keeps their versions. Edits could not do that: the deletion of the old key would spread the
// credential and keep it for ever.

// overrideKey returns the key under which a limit with these terms stores an override.
func (t *Terms) overrideKey(key string) string {
	if !t.Secret || key == "" {
		return key
	}
	return storedKey(t.Identify, true, key)
}

// conceal renames all overrides for a limit with these terms. The caller then calls build for the whole limit.
func (l *limit) conceal(of *Terms) {
	for _, key := range slices.Collect(maps.Keys(l.overrides)) {
		if digest := of.overrideKey(key); digest != key {
			e := l.overrides[key].entry
			l.account(&e, -1)
			delete(l.overrides, key)
			e.Key = digest
			l.put(e)
		}
	}
}

// concealed returns entries with the keys that they will have in s.With(entries), to be sent and journaled.
// Entries of version 0 are about to become edits.
func (s *Set) concealed(entries []Entry) []Entry {
	secret := map[string]*Entry{}
	for i := range entries {
		if l := s.limits[entries[i].Limit]; l != nil && l.entry.Secret {
			secret[l.entry.Limit] = &l.entry
		}
	}
	for i := range entries {
		e := &entries[i]
		switch old := s.written(ID{Limit: e.Limit}); {
		case e.Key != "" || old != nil && e.Version > 0 && !e.replaces(old):
		case e.Secret:
			secret[e.Limit] = e
		default:
			delete(secret, e.Limit)
		}
	}
	if len(secret) == 0 {
		return entries
	}
	all, positions := make([]Entry, 0, len(entries)), map[ID]int{}
	for _, e := range entries {
		if of := secret[e.Limit]; of != nil {
			e.Key = of.overrideKey(e.Key)
		}
		if at, again := positions[e.ID]; !again {
			positions[e.ID], all = len(all), append(all, e)
		} else if e.replaces(&all[at]) {
			all[at] = e
		}
	}
	return all
}

// keyedFor returns s with digests for the overrides of those limits that the entries make secret. It is only for
// comparing s with these entries.
func (s *Set) keyedFor(entries iter.Seq[*Entry]) *Set {
	next := s
	for e := range entries {
		if l := s.limits[e.Limit]; e.Secret && l != nil && !l.entry.Secret {
			if next == s {
				next = &Set{onFailure: s.onFailure, limits: maps.Clone(s.limits), names: s.names}
			}
			next.limits[e.Limit] = l.clone()
			next.limits[e.Limit].conceal(&e.Terms)
		}
	}
	return next
}

func each(entries []Entry) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		for i := 0; i < len(entries) && yield(&entries[i]); i++ {
		}
	}
}

// exposes reports whether an entry has a readable key of a limit that is secret in s.
func (s *Set) exposes(e Entry) bool {
	l := s.limits[e.Limit]
	return l != nil && l.entry.overrideKey(e.Key) != e.Key
}
