package limits

import (
	"slices"

	"github.com/tokenring/tokenring/bucket"
)

// In a limit that is not secret, the key of an override may be an alias for the key of a bucket: another spelling
// of an Authorization value, or a digest from the time when the limit was secret. Such overrides apply too.

func (l *limit) isAlias(key string) bool {
	return !l.entry.Secret && (bucket.IsDigest(key) || CanonicalValue(l.entry.Identify, key) != key)
}

// aliasesOf returns the keys of the overrides that are aliases for a key, sorted.
func (l *limit) aliasesOf(key string) []string {
	if l.aliases == nil {
		return nil
	}
	return l.aliases[storedKey(l.entry.Identify, true, key)]
}

// indexAliases builds l.aliases from the keys of all overrides.
func (l *limit) indexAliases() {
	l.aliases = nil
	for key := range l.overrides {
		if !l.isAlias(key) {
			continue
		}
		if l.aliases == nil {
			l.aliases = map[string][]string{}
		}
		digest := storedKey(l.entry.Identify, true, key)
		l.aliases[digest] = append(l.aliases[digest], key)
		slices.Sort(l.aliases[digest])
	}
}

// Locate returns the ID of the limit or override that an operator means. The operator may name a secret key or its
// digest.
func (s *Set) Locate(id ID) ID {
	if all := s.spellings(id); len(all) > 0 {
		return all[0]
	}
	if l := s.limits[id.Limit]; l != nil {
		id.Key = l.entry.overrideKey(id.Key)
	}
	return id
}

// spellings returns the IDs of all entries in force that an operator means by one ID.
func (s *Set) spellings(id ID) (all []ID) {
	l := s.limits[id.Limit]
	if l == nil {
		return nil
	}
	keys := []string{l.entry.overrideKey(id.Key)}
	if id.Key != "" {
		keys = append(append(keys, CanonicalValue(l.entry.Identify, id.Key)), l.aliasesOf(id.Key)...)
	}
	for _, key := range keys {
		if id := (ID{id.Limit, key}); s.Find(id) != nil && !slices.Contains(all, id) {
			all = append(all, id)
		}
	}
	return all
}
