package limits

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"
)

// A Set has all limits of a node, with their overrides. It is immutable, so it can be read without a lock.
type Set struct {
	onFailure Policy
	clock     clock
	limits    map[string]*limit // by name; includes deleted limits, whose versions are still needed to order edits
	names     []string          // sorted names of the limits that are not deleted
	warnings  []Fault
	saved     bool // the set was restored by FromRecords, so a newer limits file may exist
	inRedis   bool // see RegistryConfig.InRedis
	// pins has, by limit name, the definition that stays in force if a newer one would lose billed usage: see protection.go.
	pins map[string]Terms
}

// A limit has everything that is stored under one limit name: its definition, overrides, bans and grants, and their
// indexes.
type limit struct {
	entry           Entry         // the definition in force
	refused         *refusedEntry // the newest definition, if it is not enforced because it would lose billed usage; else nil
	clock           clock         // copy of Set.clock
	rule            *Rule         // nil if the limit is deleted or was never defined
	catalog         *catalog      // plans, billing and thresholds; nil if the limit has none
	lastWithBuckets *Entry        // the last definition that neither allowed nor denied everything, or nil; see Set.Hidden
	overrides       overrideTable
	layers          *layers  // bans, grants and temporary overrides; nil if there are none
	expires         int64    // lower bound for the next expiry of a command's override, in Unix nanoseconds; 0 if none
	forms           keyForms // which forms of key, such as networks, occur among the overrides
	networks        networks
	aliases         map[string][]string // by a credential's digest, all its spellings that have an override; nil if none
	superseded      map[string]bool     // keys whose override loses to that of another form of the same key
	requirements    map[requirement]int // number of overrides that need each newer protocol version
	digest          uint64              // XOR of the hashes of the limit and its overrides; see Registry.Digest
}

// An override is the stored entry for one key, with the rule that was built from it.
type override struct {
	entry Entry
	hash  uint64 // cached result of entry.hash
	rule  Rule   // if entry is a deletion, the rule that the key falls back to, with a higher version so that buckets adopt it
}

// Default returns the limits of a node without a limits file: only the limit named default, with a rate of 1/s and a
// burst of 10.
func Default(onFailure Policy) *Set { return newSet(nil, onFailure) }

func newSet(entries []Entry, onFailure Policy) *Set {
	if !slices.ContainsFunc(entries, func(e Entry) bool { return e.ID == ID{Limit: DefaultName} }) {
		entries = append(entries, Entry{ID: ID{Limit: DefaultName}, Terms: builtIn, Origin: FromNobody})
	}
	return (&Set{onFailure: onFailure, limits: map[string]*limit{}}).With(entries)
}

// Warnings returns parts of the limits file that are valid, but probably a mistake.
func (s *Set) Warnings() []Fault { return s.warnings }

// With returns a new set that also has the given entries, except those that are older than the ones in s. Both sets
// share everything that does not change.
func (s *Set) With(entries []Entry) *Set { return s.with(entries, s.pins) }

// with is like With, and also replaces Set.pins, the definitions that stay in force if newer ones would lose billed usage.
func (s *Set) with(entries []Entry, pins map[string]Terms) *Set {
	next := &Set{onFailure: s.onFailure, clock: s.clock, inRedis: s.inRedis, limits: maps.Clone(s.limits), pins: pins}
	changed := map[string][]string{} // changed keys of each limit; "" stands for the limit itself
	writable := func(name string) *limit {
		if _, ours := changed[name]; !ours {
			next.limits[name] = next.limits[name].clone()
			next.limits[name].clock = s.clock
			changed[name] = nil
		}
		return next.limits[name]
	}
	for i := range entries {
		e := &entries[i]
		if l := writable(e.Limit); e.layer() != "" {
			l.putLayer(*e, s.onFailure)
		} else if l.put(e) {
			changed[e.Limit] = append(changed[e.Limit], e.Key)
		}
	}
	for _, pinned := range []map[string]Terms{s.pins, pins} {
		for name := range pinned {
			isAffected := pins[name] != s.pins[name] || slices.Contains(changed[name], "")
			if isAffected && writable(name).pin(name, pins[name]) {
				changed[name] = append(changed[name], "")
			}
		}
	}
	for name, keys := range changed {
		next.limits[name].build(s, keys)
	}
	for name, l := range next.limits {
		if l.rule != nil {
			next.names = append(next.names, name)
		}
	}
	slices.Sort(next.names)
	return next
}

func (l *limit) clone() *limit {
	if l == nil {
		return new(limit)
	}
	next := *l
	next.overrides = l.overrides.clone()
	next.layers = l.layers.clone()
	next.requirements = maps.Clone(l.requirements)
	return &next
}

// put stores the entry of the limit or of an override if it is newer than the current one, and reports whether it was.
// The caller must then call build.
func (l *limit) put(e *Entry) bool {
	if e.Key == "" {
		l.trackLastWithBuckets(e)
		old := l.written()
		if old.Limit != "" && !e.replaces(old) {
			return false
		}
		l.digest ^= old.hash() ^ e.hash()
		l.entry, l.refused = *e, nil
		return true
	}
	old := l.overrides.get(e.Key)
	if old != nil && !e.replaces(&old.entry) {
		return false
	}
	if old != nil {
		l.account(old, -1)
	}
	o := &override{entry: *e, hash: e.hash()}
	l.overrides.set(e.Key, o)
	l.forms.add(e.Key)
	l.account(o, +1)
	l.trackExpiry(e)
	return true
}

// account updates the limit's digest, and its counts of overrides by required protocol version. n is +1 when the
// override is added, and -1 when it is removed.
func (l *limit) account(o *override, n int) {
	l.digest ^= o.hash
	l.countRequirement(&o.entry, n)
}

// build rebuilds the rules and indexes for the changed keys, or for all keys if changed contains "", which stands for
// the limit itself. before is the set without these changes.
func (l *limit) build(before *Set, changed []string) {
	if slices.Contains(changed, "") {
		l.rule, l.catalog = nil, l.entry.catalog()
		if l.entry.Limit != "" && !l.entry.Deleted {
			l.rule = l.entry.ruleFor(&l.entry, l.catalog, before.onFailure)
			l.rule.keepSince(before.Resolve(l.entry.Limit, ""))
		}
		l.rebuildLayers(before.onFailure, nil)
	}
	l.layers.compact()
	if slices.ContainsFunc(changed, func(key string) bool { return key == "" || l.isAlias(key) || l.aliasesOf(key) != nil }) {
		l.indexAliases()
		if l.entry.Secret {
			l.hashKeys()
		}
		changed = slices.Collect(l.overrides.keys)
	}
	ofNetworks := slices.ContainsFunc(changed, l.coversOthers)
	if ofNetworks {
		l.networks = networksIn(l.overrides)
		changed = slices.Collect(l.overrides.keys) // rebuild all overrides, since a changed network may contain any of them
	}
	for _, key := range changed {
		o := *l.overrides.get(key)
		o.rule = l.ruleOf(key, before)
		l.overrides.set(key, &o)
	}
	l.overrides.compact()
	if ofNetworks {
		for p, same := range l.networks {
			same.rule = l.ruleOf(p.String(), before)
		}
	}
}

// isActive reports whether an override of the limit applies, ignoring its expiry. It does not if it was deleted, if
// another spelling or the digest of its key has a newer override, or if the limit has since changed its kind.
func (l *limit) isActive(e *Entry) bool {
	if l.refused != nil && e.sharesPeriodOf(&l.entry.Terms) != nil { // its period fits only a definition that was refused
		return false
	}
	return !e.Deleted && !l.superseded[e.Key] && e.fits(&l.entry.Terms)
}

// Override returns the key of the override that applies to a key in the named limit, or "" if there is none. The result
// may be a network that contains the key.
func (s *Set) Override(name, key string) string {
	l := s.limits[name]
	if l == nil {
		return ""
	}
	if boost, _, _ := l.boostFor(key, l.clock.now().UnixNano()); boost != nil {
		return boost.entry.Key
	}
	return l.storedOverride(key)
}

// storedOverride is like Set.Override, but ignores the temporary overrides that commands set.
func (l *limit) storedOverride(key string) string {
	for _, o := range l.covering(key) {
		if l.isActive(&o.entry) && o.entry.activeAt(l.clock.now(), &l.entry.Terms) != nil {
			return o.entry.Key
		}
	}
	return ""
}

// Resolve returns the rule for a key in the named limit, or nil if there is no such limit. If the limit identifies
// clients by a header or is secret, the key must have been normalized with [Rule.Key].
func (s *Set) Resolve(name, key string) *Rule {
	l := s.limits[name]
	if l == nil || l.rule == nil {
		return nil
	}
	return l.resolve(key)
}

// Resolver returns [Set.Resolve] for the keys of one limit, or nil if there is no such limit.
func (s *Set) Resolver(name string) func(key string) *Rule {
	if l := s.limits[name]; l != nil && l.rule != nil {
		return l.resolve
	}
	return nil
}

func (l *limit) resolve(key string) *Rule {
	if l.layers != nil {
		return l.withLayers(l.currentRule(key), key)
	}
	return l.currentRule(key)
}

// resolveWithoutLayers is like Resolve, but ignores bans, grants and the temporary overrides that commands set.
func (s *Set) resolveWithoutLayers(name, key string) *Rule {
	if l := s.limits[name]; l != nil && l.rule != nil {
		return l.currentRule(key)
	}
	return nil
}

// currentRule returns the rule for a key from the limit and its overrides, skipping those that have expired.
func (l *limit) currentRule(key string) *Rule {
	r := l.find(key)
	for r.expires() != 0 && r.expires() <= l.clock.now().UnixNano() {
		r = r.options.then
	}
	return r
}

// Names yields the names of all limits that are not deleted, in sorted order.
func (s *Set) Names() iter.Seq[string] { return slices.Values(s.names) }

// allStored yields the limits and overrides in the order of Entries, but as they are stored: it includes expired
// overrides, and leaves out the temporary overrides that commands set.
func (s *Set) allStored() iter.Seq[*Entry] { return s.each(s.storedOf) }

func (s *Set) each(entriesOf func(name string) iter.Seq[*Entry]) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		for _, name := range s.names {
			for e := range entriesOf(name) {
				if !yield(e) {
					return
				}
			}
		}
	}
}

// storedOf yields the stored entry of one limit, followed by its active overrides sorted by key.
func (s *Set) storedOf(name string) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		l := s.limits[name]
		if l == nil || l.rule == nil || !yield(&l.entry) {
			return
		}
		for _, key := range slices.Sorted(l.overrides.keys) {
			if e := &l.overrides.get(key).entry; l.isActive(e) && !yield(e) {
				return
			}
		}
	}
}

// edits yields all replicated entries, in no particular order. It skips those that only come from this node's own
// limits file.
func (s *Set) edits() iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for _, e := range s.hashedEdits(true) {
			if !yield(*e) {
				return
			}
		}
	}
}

// competitor returns the stored entry that the edit e would replace if it is newer, or nil.
func (s *Set) competitor(e *Entry) *Entry {
	if kind := e.layer(); kind != "" {
		return s.limits[e.Limit].layerEntry(kind, e.Key)
	}
	return s.lastWritten(e.ID)
}

// lastWritten returns the newest entry with this ID, which may be a deletion, or nil if there never was one.
func (s *Set) lastWritten(id ID) *Entry {
	l := s.limits[id.Limit]
	switch {
	case l == nil:
		return nil
	case id.Key != "":
		if o := l.overrides.get(id.Key); o != nil {
			return &o.entry
		}
		return nil
	case l.written().Limit == "":
		return nil
	}
	return l.written()
}

// stored returns the limit or the override with this ID as it was written, or nil. It skips an override that is deleted,
// superseded by another spelling of its key, or of another kind than its limit. Unlike Find, it also returns an expired
// override, and never the temporary override that a command has put on top of one.
func (s *Set) stored(id ID) *Entry {
	e, l := s.lastWritten(id), s.limits[id.Limit]
	if s.isRefused(id) {
		e = &l.entry
	}
	if e == nil || l.rule == nil || !l.isActive(e) {
		return nil
	}
	return e
}

// A clock is the offset from this machine's time to the cluster's time, by which bans, grants and temporary overrides
// expire. Each Set stores the offset, since calling RegistryConfig.Now would be too slow for checks.
type clock time.Duration

func (c clock) now() time.Time { return time.Now().Add(time.Duration(c)) }

// Now returns the time by which bans, grants and temporary overrides expire. It is synchronized with [Registry.Now] on
// each command and each call of [Registry.Expire].
func (s *Set) Now() time.Time { return s.clock.now() }

// withClock returns a copy of the set that uses another clock offset.
func (s *Set) withClock(c clock) *Set {
	next := s.With(nil)
	next.clock = c
	for name, l := range s.limits {
		l = l.clone()
		l.clock = c
		l.rebuildLayers(s.onFailure, func(*layer) bool { return false })
		l.layers.compact()
		next.limits[name] = l
	}
	return next
}

// OverrideOf returns the override that currently applies to a key, or nil. The override's key may be a network that
// contains the key. key is a result of [Rule.Key].
func (s *Set) OverrideOf(name, key string) *Entry {
	key = s.Override(name, key)
	if key == "" {
		return nil
	}
	if e := s.Find(ID{name, key}); e != nil {
		return e.unexpired(s.Now())
	}
	return nil
}

// Parameters describes for a user which parameters apply to a check of a key and why, such as "quota 100/day, by an
// override". key is a result of [Rule.Key], and plan is the plan that the check names. It returns "" if the limit is
// not defined.
func (s *Set) Parameters(name, key, plan string) string {
	rule := s.Resolve(name, key)
	if rule == nil {
		return ""
	}
	l, override := s.limits[name], s.OverrideOf(name, key)
	chosen, choice := rule.Choose(plan, 0)
	text := l.entry.parameters()
	switch {
	case choice.Plan != "":
		text = l.catalog.plans[choice.Plan].text
	case override != nil && !override.inherits():
		text = override.parameters() + ", by an override"
	case rule.HasPlans() && choice.Unknown:
		text += ", since the plan " + quote(cmp.Or(rule.options.plan, plan)) + " is not defined"
	case rule.HasPlans():
		text += ", without a plan"
	}
	if rule.granted() > 0 && chosen.Limit.IsQuota() && !chosen.Unlimited {
		text += fmt.Sprint(", plus a grant of ", rule.granted())
	}
	return text
}

// isDormant reports whether an override is dormant: stored but inactive, because its limit is missing from the limits
// file or has another kind. It applies again when the limit returns, and only a command deletes it.
func (l *limit) isDormant(e *Entry) bool {
	return !e.Deleted && !l.superseded[e.Key] && !l.isRemoved() && (l.rule == nil || !l.isActive(e))
}

// isRemoved reports whether a command has deleted the limit. Any overrides that it still has are stale, and never apply
// again (see leftoverDeletions).
func (l *limit) isRemoved() bool { return l.entry.Deleted && l.entry.Origin == FromCommand }

// dormant returns the overrides of a limit that are inactive because the limit is missing or has another kind, sorted
// by key.
func (s *Set) dormant(name string) (all []*Entry) {
	l := s.limits[name]
	if l == nil {
		return nil
	}
	for _, o := range l.overrides.all {
		if l.isDormant(&o.entry) {
			all = append(all, &o.entry)
		}
	}
	slices.SortFunc(all, byID)
	return all
}

// Dormant yields the name of each limit that has dormant overrides, in sorted order, with the number of these. An
// override is dormant (stored but inactive) while its limit is missing from the limits file or has another kind.
func (s *Set) Dormant() iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for _, name := range slices.Sorted(maps.Keys(s.limits)) {
			if n := len(s.dormant(name)); n > 0 && !yield(name, n) {
				return
			}
		}
	}
}

// locateDormant returns the ID to delete if id names an override that is inactive because its limit is missing or has
// another kind, or names a missing limit that still has overrides.
func (s *Set) locateDormant(id ID) (ID, bool) {
	l := s.limits[id.Limit]
	for _, e := range s.dormant(id.Limit) {
		if id.Key == "" {
			return id, true
		}
		if l.identity(e.Key) == l.identity(id.Key) {
			return e.ID, true
		}
	}
	return id, false
}

// A table is a copy-on-write map from keys to the overrides, bans or grants of a limit, including tombstones. Each edit
// works on a clone, which copies only the recent changes. The zero value is an empty table.
type table[T any] struct {
	base   map[string]*T // shared with clones, and never modified
	recent map[string]*T // changes on top of base; a nil value marks a removed key
}

type overrideTable = table[override]

// maxRecent is how many changes a table collects before compact merges them into a new base map.
const maxRecent = 512

func (t table[T]) clone() table[T] { return table[T]{t.base, maps.Clone(t.recent)} }

func (t table[T]) get(key string) *T {
	if o, ok := t.recent[key]; ok {
		return o
	}
	return t.base[key]
}

// set stores a value, or removes the key if o is nil.
func (t *table[T]) set(key string, o *T) {
	if t.recent == nil {
		t.recent = map[string]*T{}
	}
	t.recent[key] = o
}

// compact merges the recent changes into a new base map if there are too many. It is called at the end of each edit.
func (t *table[T]) compact() {
	if len(t.recent) > maxRecent {
		*t = table[T]{base: maps.Collect(t.all)}
	}
}

func (t table[T]) all(yield func(string, *T) bool) {
	for key, o := range t.recent {
		if o != nil && !yield(key, o) {
			return
		}
	}
	for key, o := range t.base {
		if _, changed := t.recent[key]; !changed && !yield(key, o) {
			return
		}
	}
}

func (t table[T]) keys(yield func(string) bool) {
	t.all(func(key string, _ *T) bool { return yield(key) })
}
