package limits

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

// conceal replaces each group of aliases with one override under its digest. That gets the highest version of the
// group, so that no member changes it by arriving again.
func (l *limit) conceal() {
	for digest, keys := range l.aliases {
		e := *l.newest(keys)
		for _, key := range keys {
			e.Version = max(e.Version, l.overrides.get(key).entry.Version)
			l.account(l.overrides.get(key), -1)
			l.overrides.set(key, nil)
		}
		e.Key = digest
		l.put(&e)
	}
	l.aliases, l.superseded = nil, nil
}

// concealed returns entries with the keys that they will have in s.With(entries), to be sent and journaled,
// and each ID once. Entries of version 0 are about to become edits.
func (s *Set) concealed(entries []Entry) []Entry {
	secret, aliased := map[string]*Entry{}, false
	for i := range entries {
		if l := s.limits[entries[i].Limit]; l != nil && l.entry.Secret {
			secret[l.entry.Limit] = &l.entry
		} else if l != nil && entries[i].Deleted && (l.aliases != nil || l.isAlias(entries[i].Key)) {
			aliased = true // the deletion of one alias includes others, which may be listed too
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
	if len(secret) == 0 && !aliased {
		return entries
	}
	all, positions := make([]Entry, 0, len(entries)), map[slot]int{}
	for _, e := range entries {
		if of := secret[e.Limit]; of != nil {
			e.Key = of.overrideKey(e.Key)
		}
		if at, again := positions[e.slot()]; !again {
			positions[e.slot()], all = len(all), append(all, e)
		} else if old := &all[at]; e.Version > old.Version || e.Version == old.Version && old.Deleted {
			all[at] = e
		}
	}
	return all
}

// becomesSecret reports whether an entry makes a limit of s secret.
func (s *Set) becomesSecret(e Entry) bool {
	l := s.limits[e.Limit]
	return e.Secret && l != nil && !l.entry.Secret
}

// exposes reports whether an entry has a readable key of a limit that is secret in s.
func (s *Set) exposes(e Entry) bool {
	l := s.limits[e.Limit]
	return l != nil && l.entry.overrideKey(e.Key) != e.Key
}
