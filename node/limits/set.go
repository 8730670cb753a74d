package limits

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"
)

// A Set has all limits of a node. It never changes, so it can be read without a lock.
type Set struct {
	onFailure Policy
	clock     clock
	limits    map[string]*limit // with deleted ones, since their versions still count
	names     []string          // of all limits that are not deleted, sorted
	warnings  []Fault
	saved     bool // FromRecords has made it, so a newer file may exist
}

// A limit has everything that was written under one name.
type limit struct {
	entry           Entry
	clock           clock    // that of its set
	rule            *Rule    // nil if the limit is deleted or was never defined
	catalog         *catalog // nil if the limit has no Extras
	lastWithBuckets *Entry   // see trackLastWithBuckets; may be nil
	overrides       overrideTable
	layers          *layers  // nil if there are none
	expires         int64    // no override of a command expires earlier, in Unix nanoseconds; 0 if none does
	forms           keyForms // of the keys of overrides
	networks        networks
	aliases         map[string][]string // keys of overrides, by the digest that they stand for; nil if there are none
	superseded      map[string]bool     // keys of aliases that are not in force
	requirements    map[requirement]int // number of overrides with each
	digest          uint64              // of all entries but layers; see Registry.Digest
}

type override struct {
	entry Entry
	hash  uint64 // of the entry
	rule  Rule   // if the override is deleted, that of the limit with a higher version
}

// Default returns the limits of a node without a limits file: only the limit default, with a burst of 10 and
// a rate of 1/s.
func Default(onFailure Policy) *Set { return newSet(nil, onFailure) }

func newSet(entries []Entry, onFailure Policy) *Set {
	if !slices.ContainsFunc(entries, func(e Entry) bool { return e.ID == ID{Limit: DefaultName} }) {
		entries = append(entries, Entry{ID: ID{Limit: DefaultName}, Terms: builtIn, Origin: FromNobody})
	}
	return (&Set{onFailure: onFailure, limits: map[string]*limit{}}).With(entries)
}

// Warnings returns parts of the limits file that are valid, but probably a mistake.
func (s *Set) Warnings() []Fault { return s.warnings }

// With returns a new set with those of the entries that are newer than the present ones. Both sets share
// everything that does not change.
func (s *Set) With(entries []Entry) *Set {
	next := &Set{onFailure: s.onFailure, clock: s.clock, limits: maps.Clone(s.limits)}
	changed := map[string][]string{} // changed keys of each limit; "" stands for the limit itself
	for i := range entries {
		e := &entries[i]
		if _, ours := changed[e.Limit]; !ours {
			next.limits[e.Limit] = next.limits[e.Limit].clone()
			next.limits[e.Limit].clock = s.clock
			changed[e.Limit] = nil
		}
		if l := next.limits[e.Limit]; e.layer() != "" {
			l.putLayer(*e, s.onFailure)
		} else if l.put(e) {
			changed[e.Limit] = append(changed[e.Limit], e.Key)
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

// put stores an entry and returns true if it is newer than the present one. The caller then calls build.
func (l *limit) put(e *Entry) bool {
	if e.Key == "" {
		l.trackLastWithBuckets(e)
		if l.entry.Limit != "" && !e.replaces(&l.entry) {
			return false
		}
		l.digest ^= l.entry.hash() ^ e.hash()
		l.entry = *e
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

// account adds an override to the sums of the limit if n is +1, and removes it if n is -1.
func (l *limit) account(o *override, n int) {
	l.digest ^= o.hash
	l.countRequirement(&o.entry, n)
}

// build makes the rules for the changed keys, or for all keys if the limit itself has changed. Before is the set
// without these changes.
func (l *limit) build(before *Set, changed []string) {
	if slices.Contains(changed, "") {
		l.rule, l.catalog = nil, l.entry.catalog()
		if !l.entry.Deleted {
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
		changed = slices.Collect(l.overrides.keys) // a changed network may contain any of them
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

// isActive reports whether an override of the limit is in force. It is not if it was deleted, if it has a newer
// alias, or if the limit has got another kind since.
func (l *limit) isActive(e *Entry) bool {
	return !e.Deleted && !l.superseded[e.Key] && e.fits(&l.entry.Terms)
}

// Override returns the key of the override that counts for a key, or "" if there is none.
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

// storedOverride is Override without boosts.
func (l *limit) storedOverride(key string) string {
	for _, o := range l.covering(key) {
		if l.isActive(&o.entry) && o.entry.activeAt(l.clock.now(), &l.entry.Terms) != nil {
			return o.entry.Key
		}
	}
	return ""
}

// Resolve returns the rule for a key in the limit with this name, or nil if there is no such limit. The key is
// one that Rule.Key has returned.
func (s *Set) Resolve(name, key string) *Rule {
	l := s.limits[name]
	if l == nil || l.rule == nil {
		return nil
	}
	if l.layers != nil {
		return l.withLayers(l.currentRule(key), key)
	}
	return l.currentRule(key)
}

// resolveWithoutLayers is Resolve for the limit and its overrides.
func (s *Set) resolveWithoutLayers(name, key string) *Rule {
	if l := s.limits[name]; l != nil && l.rule != nil {
		return l.currentRule(key)
	}
	return nil
}

func (l *limit) currentRule(key string) *Rule {
	r := l.find(key)
	for r.expires() != 0 && r.expires() <= l.clock.now().UnixNano() {
		r = r.options.then
	}
	return r
}

func (s *Set) Names() iter.Seq[string] { return slices.Values(s.names) }

// allStored is Entries as they are stored: without boosts, and with expired overrides.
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

// storedOf is allStored for one limit.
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

// edits returns all entries that do not stand only in this node's own limits file, in no order.
func (s *Set) edits() iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for _, e := range s.hashedEdits(true) {
			if !yield(*e) {
				return
			}
		}
	}
}

// competitor returns the entry that an edit competes with, or nil.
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
	case l.entry.Limit == "":
		return nil
	}
	return &l.entry
}

// stored is Find for what allStored returns.
func (s *Set) stored(id ID) *Entry {
	e, l := s.lastWritten(id), s.limits[id.Limit]
	if e == nil || l.rule == nil || !l.isActive(e) {
		return nil
	}
	return e
}

// A clock gives the time by which layers and temporary overrides expire: that of the machine, plus this correction. It is part of each
// Set, since RegistryConfig.Now is too slow for checks.
type clock time.Duration

func (c clock) now() time.Time { return time.Now().Add(time.Duration(c)) }

// Now returns the time by which bans, grants and temporary overrides expire. It follows Registry.Now with each command and each Registry.Expire.
func (s *Set) Now() time.Time { return s.clock.now() }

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

// This file tells people what applies to a key. Keys are those that Rule.Key has returned.

// OverrideOf returns the override that applies to a key now, or nil. Its key may be a network.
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

// Parameters returns the numbers that apply to a check of a key, as they were written, or "" if the limit is not defined. The plan is
// the one that the check names.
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

// An override is dormant while its limit is missing or has another kind. It applies again when the limit returns, and
// only a command deletes it.

// isDormant reports whether an override of the limit is dormant.
func (l *limit) isDormant(e *Entry) bool {
	return !e.Deleted && !l.superseded[e.Key] && !l.isRemoved() && (l.rule == nil || !l.isActive(e))
}

// isRemoved reports whether a command has deleted the limit. Overrides that it still has are leftovers.
func (l *limit) isRemoved() bool { return l.entry.Deleted && l.entry.Origin == FromCommand }

// dormant returns the dormant overrides of a limit, sorted by key.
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

// Dormant returns the sorted names of the limits that have dormant overrides, each with their number. An override is
// dormant while its limit is missing from the limits file or has another kind.
func (s *Set) Dormant() iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for _, name := range slices.Sorted(maps.Keys(s.limits)) {
			if n := len(s.dormant(name)); n > 0 && !yield(name, n) {
				return
			}
		}
	}
}

// locateDormant returns the ID to delete if an operator names a dormant override, or a limit that has some.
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

// A table has the overrides or the layers of a limit by key, with deleted ones. Each edit works on a clone, which copies only
// the recent changes. The zero value is an empty table.
type table[T any] struct {
	base   map[string]*T // shared with clones, and never changed
	recent map[string]*T // nil stands for a key that was removed
}

type overrideTable = table[override]

// maxRecent is how many changes a table collects before it copies all values.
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

// compact ends an edit.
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
