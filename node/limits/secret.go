package limits

import (
	"cmp"
	"net/textproto"
	"regexp"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// Key returns the form of a key under which its bucket is forwarded, stored and shown: its canonical spelling, or its
// digest (SHA-256) if the limit is secret, which means that its keys are credentials. Key is idempotent, so commands
// and trusted callers may name a secret key by its digest. IP addresses and networks are not credentials and are never
// hashed, so that overrides for networks apply to clients that send no header.
func (r *Rule) Key(key string) string {
	if r.Identify == "" && !r.Secret {
		return key
	}
	return storedKey(r.Identify, r.Secret, key)
}

// storedKey implements Rule.Key for a limit that identifies clients by header, and that hashes its keys if secret is
// set.
func storedKey(header string, secret bool, key string) string {
	key = CanonicalValue(header, key)
	if !secret || bucket.IsDigest(key) {
		return key
	}
	if _, isAddress := addressesOf(key); isAddress {
		return key
	}
	return bucket.Digest(key)
}

// schemes has the conventional spellings of authentication schemes. Normalizing to these keeps the keys of buckets from
// earlier releases unchanged. Any other scheme is capitalized like a header name.
var schemes = []string{"Bearer", "Basic", "ApiKey", "OAuth", "DPoP", "JWT", "HMAC", "NTLM", "SSWS", "AWS", "AWS4-HMAC-SHA256"}

// hasSchemes reports whether the values of a header begin with an authentication scheme.
func hasSchemes(header string) bool {
	return header == "Authorization" || header == "Proxy-Authorization"
}

const blanks = " \t"

// CanonicalValue normalizes the value of a header, so that equivalent values give the same key. header is the canonical
// header name. In Authorization and Proxy-Authorization, the scheme is case-insensitive and any number of spaces may
// follow it. Other values are returned unchanged.
func CanonicalValue(header, value string) string {
	if !hasSchemes(header) {
		return value
	}
	value = cmp.Or(strings.Trim(value, blanks), value)
	end := strings.IndexAny(value, blanks)
	if end <= 0 {
		return value
	}
	scheme, rest := value[:end], strings.TrimLeft(value[end:], blanks)
	if at := slices.IndexFunc(schemes, func(s string) bool { return strings.EqualFold(s, scheme) }); at >= 0 {
		scheme = schemes[at]
	} else {
		scheme = textproto.CanonicalMIMEHeaderKey(scheme)
	}
	if scheme == value[:end] && value[end:len(value)-len(rest)] == " " {
		return value
	}
	return scheme + " " + rest
}

// credentialHeader matches the names of headers that usually carry a credential.
var credentialHeader = regexp.MustCompile(`(?i)authorization|(^|-)auth$|(api|access|app|auth|subscription)[-_]?key|token|secret|password|cookie|session|jwt`)

// secretAdvice returns a warning if a limit lacks `secret: true` although its keys are probably credentials. Otherwise
// it returns "".
func (t *Terms) secretAdvice() string {
	if t.Secret || !credentialHeader.MatchString(t.Identify) {
		return ""
	}
	return t.Identify + " usually holds a credential, which operators can then read in top, leases and stored state: add secret: true"
}

// LoggedKey returns the form in which a key may be logged. That is its digest if the limit is secret, and also if it
// identifies clients by a header that usually holds a credential: logs have more readers than the admin port.
func (s *Set) LoggedKey(limit, key string) string { return s.limits[limit].loggedKey(key) }

func (l *limit) loggedKey(key string) string {
	if l == nil || key == "" {
		return key
	}
	isCredential := l.entry.Secret || credentialHeader.MatchString(l.entry.Identify)
	if !isCredential {
		return key
	}
	return storedKey(l.entry.Identify, true, key)
}

// The overrides of a secret limit (one whose keys are credentials) are stored under the digests of their keys. When a
// limit becomes secret, each node renames its own overrides and keeps their versions. This cannot be done with edits,
// because the tombstone for the old key would replicate the credential and keep it forever.

// overrideKey returns the key under which a limit with these terms stores an override: the key's digest if the limit is
// secret, and otherwise the key as written.
func (t *Terms) overrideKey(key string) string {
	if !t.Secret || key == "" {
		return key
	}
	return storedKey(t.Identify, true, key)
}

// hashKeys moves the overrides of a limit that has just got `secret: true` to the digests of their keys. Overrides for
// several forms of one key are merged into one. It gets the highest version among them, so that receiving one of them
// again has no effect.
func (l *limit) hashKeys() {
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

// withStoredKeys returns entries with the keys that they will have in s.With(entries), and without duplicates. It is
// applied before edits are sent or journaled, so that these never contain the plaintext keys of a secret limit.
func (s *Set) withStoredKeys(entries []Entry) []Entry {
	secret := s.secretLimitsAfter(entries)
	if len(secret) == 0 && !s.deletesAlias(entries) {
		return entries
	}
	all := make([]Entry, 0, len(entries))
	positions := map[entryKey]int{}
	for _, e := range entries {
		if parent := secret[e.Limit]; parent != nil {
			e.Key = parent.overrideKey(e.Key)
		}
		at, duplicate := positions[e.entryKey()]
		if !duplicate {
			positions[e.entryKey()] = len(all)
			all = append(all, e)
			continue
		}
		replacesDeletion := e.Version == all[at].Version && all[at].Deleted
		if e.Version > all[at].Version || replacesDeletion {
			all[at] = e
		}
	}
	return all
}

// secretLimitsAfter returns, by name, the limits that entries refer to and that hash their keys (`secret: true`) once
// entries are applied.
func (s *Set) secretLimitsAfter(entries []Entry) map[string]*Entry {
	secret := map[string]*Entry{}
	for i := range entries {
		if l := s.limits[entries[i].Limit]; l != nil && l.entry.Secret {
			secret[l.entry.Limit] = &l.entry
		}
	}
	for i := range entries {
		e := &entries[i]
		if e.Key != "" {
			continue
		}
		// An entry with version 0 is a new edit that has yet to get its version, so it is never outdated.
		old := s.lastWritten(e.ID)
		outdated := old != nil && e.Version > 0 && !e.replaces(old)
		switch {
		case outdated:
		case e.Secret:
			secret[e.Limit] = e
		default:
			delete(secret, e.Limit)
		}
	}
	return secret
}

// deletesAlias reports whether entries may delete an override whose key is also stored in other forms, such as another
// spelling or its digest. Deleting one form also deletes the others, so entries may then contain duplicates.
func (s *Set) deletesAlias(entries []Entry) bool {
	for i := range entries {
		e := &entries[i]
		l := s.limits[e.Limit]
		if l == nil || l.entry.Secret || !e.Deleted {
			continue
		}
		if l.aliases != nil || l.isAlias(e.Key) {
			return true
		}
	}
	return false
}

// becomesSecret reports whether the entry e turns on the hashing of keys (`secret: true`) for a limit that lacks it in
// s.
func (s *Set) becomesSecret(e Entry) bool {
	l := s.limits[e.Limit]
	return e.Secret && l != nil && !l.entry.Secret
}

// hasPlaintextKey reports whether the entry e has an unhashed key although its limit has `secret: true` in s.
func (s *Set) hasPlaintextKey(e Entry) bool {
	l := s.limits[e.Limit]
	return l != nil && l.entry.overrideKey(e.Key) != e.Key
}

// The rest of this file handles aliases. Several keys can stand for one client: different spellings of an Authorization
// value, and its digest from a time when the limit was secret. The overrides for such keys are aliases of each other,
// and only the newest one applies. A limit that is not secret stores all of them, since older nodes treat them as
// separate overrides.

// identity returns the digest of a key's canonical spelling, which is the same for all spellings of that key and for
// its digest.
func (l *limit) identity(key string) string { return storedKey(l.entry.Identify, true, key) }

// isAlias reports whether a key differs from the form that Rule.Key gives to checks: it has a non-canonical spelling,
// is unhashed in a secret limit, or is a digest in a limit that is not secret.
func (l *limit) isAlias(key string) bool {
	return storedKey(l.entry.Identify, l.entry.Secret, key) != key || (!l.entry.Secret && bucket.IsDigest(key))
}

// aliasesOf returns the keys of all overrides for the same client as key, such as other spellings or its digest. It
// returns nil if the client has no override under a non-canonical form of its key (see isAlias).
func (l *limit) aliasesOf(key string) []string {
	if l.aliases == nil {
		return nil
	}
	return l.aliases[l.identity(key)]
}

// indexAliases groups the overrides whose keys stand for the same client into l.aliases, and marks all but the winner
// of each group in l.superseded.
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

// newest sorts keys, which all stand for one client, by the version of their overrides, newest first. It returns the
// override that wins.
//
// Deleting one spelling leaves the other spellings active, as in the releases that treated them as separate keys. Only
// a deletion of the canonical spelling also overrides spellings from limits files, since the deleting node does not
// know how other nodes' files spell the key.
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

// aliasFinder returns a function that looks up a stored entry. An override may be stored under another form of the
// requested key, so the function tries the exact key, then its normalized form and its aliases. If the key is a digest, it
// finally looks for a plaintext key with that digest. It caches those digests, so it is not safe for concurrent use.
func (s *Set) aliasFinder() func(ID) *Entry {
	byIdentity := map[*limit]map[string]*Entry{} // built on demand, to look up a digest among plaintext keys
	return func(id ID) *Entry {
		l := s.limits[id.Limit]
		e := s.stored(id)
		mayHaveAliases := id.Key != "" && l != nil && l.rule != nil
		if e != nil || !mayHaveAliases {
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
				if l.isActive(&o.entry) {
					byIdentity[l][l.identity(key)] = &o.entry
				}
			}
		}
		return byIdentity[l][id.Key]
	}
}

// replacedFinder returns a function that finds the entry that an edit of an ID would replace, even an inactive override
// or a tombstone. The function also returns the highest version among all forms of the key, and is not safe for
// concurrent use. Keys are normalized according to the header by which the limit identifies clients. A deleted limit
// names no header, so that is taken from the first of the given limits files that has the limit.
func (s *Set) replacedFinder(files ...*Set) func(ID) (present *Entry, highest uint64) {
	type client struct {
		entry   *Entry
		rank    int // 0 if the entry is deleted or loses to another spelling of its key, else 1; the higher rank is preferred
		highest uint64
	}
	byIdentity := map[*limit]map[string]client{}
	return func(id ID) (*Entry, uint64) {
		l := s.limits[id.Limit]
		if l == nil {
			return nil, 0
		} else if id.Key == "" {
			return s.lastWritten(id), l.entry.Version
		}
		keyFormat := l
		if at := slices.IndexFunc(files, func(f *Set) bool { return f.limits[id.Limit] != nil }); at >= 0 {
			keyFormat = files[at].limits[id.Limit]
		}
		if byIdentity[l] == nil {
			byIdentity[l] = map[string]client{}
			for key, o := range l.overrides.all {
				identity, rank := keyFormat.identity(key), 0
				if !o.entry.Deleted && !l.superseded[key] {
					rank = 1
				}
				c := byIdentity[l][identity]
				// The key breaks ties, so that all nodes choose the same entry whatever the order of the table.
				if c.entry == nil || cmp.Or(cmp.Compare(rank, c.rank), cmp.Compare(o.entry.Version, c.entry.Version), cmp.Compare(c.entry.Key, key)) > 0 {
					c.entry, c.rank = &o.entry, rank
				}
				c.highest = max(c.highest, o.entry.Version)
				byIdentity[l][identity] = c
			}
		}
		c := byIdentity[l][keyFormat.identity(id.Key)]
		return c.entry, c.highest
	}
}

// Locate returns the stored ID of the limit or override that id refers to. An operator may name a key in any spelling,
// or by its digest.
func (s *Set) Locate(id ID) ID {
	if e := cmp.Or(s.aliasFinder()(id), s.Find(id)); e != nil {
		return e.ID
	}
	if l := s.limits[id.Limit]; l != nil {
		id.Key = l.entry.overrideKey(id.Key)
	}
	return id
}
