package limits

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// Several keys can stand for one client: the spellings of an Authorization value, and the digest from a time when
// the limit was secret. Their overrides are aliases, of which only the newest is in force. A limit that is not
// secret keeps all of them, since older nodes take them for separate overrides.

// identity returns what all aliases of a key have in common.
func (l *limit) identity(key string) string { return storedKey(l.entry.Identify, true, key) }

// isAlias reports whether a key differs in form from those that checks of the limit have.
func (l *limit) isAlias(key string) bool {
	return storedKey(l.entry.Identify, l.entry.Secret, key) != key || !l.entry.Secret && bucket.IsDigest(key)
}

// aliasesOf returns the keys of all overrides for the same client as a key. It is nil if none of them is an alias.
func (l *limit) aliasesOf(key string) []string {
	if l.aliases == nil {
		return nil
	}
	return l.aliases[l.identity(key)]
}

// indexAliases builds l.aliases and l.superseded from all overrides.
func (l *limit) indexAliases() {
	l.aliases, l.superseded = nil, nil
	for key := range l.overrides.all {
		if l.isAlias(key) {
			if l.aliases == nil {
				l.aliases, l.superseded = map[string][]string{}, map[string]bool{}
			}
			l.aliases[l.identity(key)] = []string{}
		}
	}
	l.forms.aliases = l.aliases != nil
	for key := range l.overrides.all {
		if keys := l.aliasesOf(key); keys != nil {
			l.aliases[l.identity(key)] = append(keys, key)
		}
	}
	for _, keys := range l.aliases {
		winner := l.newest(keys)
		for _, key := range keys {
			l.superseded[key] = key != winner.Key
		}
	}
}

// newest sorts aliases, the newest first, and returns the entry that decides for them. The deletion of one spelling
// leaves the other spellings in force, as it did in the releases that kept them apart. Only that of the usual
// spelling also covers limits files, since the node that deletes does not know how others spell the key.
func (l *limit) newest(keys []string) *Entry {
	entry := func(key string) *Entry { return &l.overrides.get(key).entry }
	slices.SortFunc(keys, func(a, b string) int {
		return cmp.Or(cmp.Compare(entry(b).Version, entry(a).Version), strings.Compare(a, b))
	})
	for _, key := range keys {
		replaced := func(by string) bool {
			overridesFile := entry(key).Version == 0 && CanonicalValue(l.entry.Identify, by) == by
			return entry(by).Version > entry(key).Version && (overridesFile || bucket.IsDigest(by) != bucket.IsDigest(key))
		}
		if !entry(key).Deleted && !slices.ContainsFunc(keys, replaced) {
			return entry(key)
		}
	}
	return entry(keys[0])
}

// finder returns a function like Find that also finds an override by an alias. It is not safe for concurrent use.
func (s *Set) finder() func(ID) *Entry {
	byIdentity := map[*limit]map[string]*Entry{} // built when a digest is sought among readable keys
	return func(id ID) *Entry {
		l := s.limits[id.Limit]
		if e := s.stored(id); e != nil || id.Key == "" || l == nil || l.rule == nil {
			return e
		}
		for _, key := range append([]string{l.rule.Key(id.Key)}, l.aliasesOf(id.Key)...) {
			if e := s.stored(ID{id.Limit, key}); e != nil {
				return e
			}
		}
		if l.entry.Secret || !bucket.IsDigest(id.Key) {
			return nil
		}
		if byIdentity[l] == nil {
			byIdentity[l] = map[string]*Entry{}
			for key, o := range l.overrides.all {
				if l.counts(&o.entry) {
					byIdentity[l][l.identity(key)] = &o.entry
				}
			}
		}
		return byIdentity[l][id.Key]
	}
}

// tracker returns a function that finds what an edit of an ID would replace, also a dormant override or a deletion, and
// the highest version among its aliases. A deleted limit has no header by which keys are spelled, so that comes from
// the first of the files that has the limit. The function is not safe for concurrent use.
func (s *Set) tracker(files ...*Set) func(ID) (present *Entry, highest uint64) {
	type client struct {
		entry   *Entry
		rank    int // 1 if the entry is neither deleted nor superseded
		highest uint64
	}
	byIdentity := map[*limit]map[string]client{}
	return func(id ID) (*Entry, uint64) {
		l := s.limits[id.Limit]
		if l == nil {
			return nil, 0
		} else if id.Key == "" {
			return s.written(id), l.entry.Version
		}
		speller := l
		if at := slices.IndexFunc(files, func(f *Set) bool { return f.limits[id.Limit] != nil }); at >= 0 {
			speller = files[at].limits[id.Limit]
		}
		if byIdentity[l] == nil {
			byIdentity[l] = map[string]client{}
			for key, o := range l.overrides.all {
				identity, rank := speller.identity(key), 0
				if !o.entry.Deleted && !l.superseded[key] {
					rank = 1
				}
				c := byIdentity[l][identity]
				if c.entry == nil || cmp.Or(cmp.Compare(rank, c.rank), cmp.Compare(o.entry.Version, c.entry.Version)) > 0 {
					c.entry, c.rank = &o.entry, rank
				}
				c.highest = max(c.highest, o.entry.Version)
				byIdentity[l][identity] = c
			}
		}
		c := byIdentity[l][speller.identity(id.Key)]
		return c.entry, c.highest
	}
}

// Locate returns the ID of the limit or override that an operator means, who may name a key in any spelling or by
// its digest.
func (s *Set) Locate(id ID) ID {
	if e := cmp.Or(s.finder()(id), s.Find(id)); e != nil {
		return e.ID
	}
	if l := s.limits[id.Limit]; l != nil {
		id.Key = l.entry.overrideKey(id.Key)
	}
	return id
}
