// Package limits has the limits of a node. It reads them from a limits file and from commands, finds the rule
// for each check, and keeps the limits the same on all nodes of a running cluster.
//
//	limits file ── Parse ──> Set ──> Registry ── OnChange ──> Node.SetLimits
//	file changed ── Reload ──┐         │  ^
//	command ── PutLimit ... ─┴─ edits ─┘  └── Merge ── messages of other nodes
//	                             └── Tell ──> all other nodes
//
// A Set has all limits at one moment and never changes. An edit makes a new Set, which shares everything that
// is the same with the one before. Checks read the present Set through an atomic pointer.
//
// # How nodes agree
//
// Each limit is an Entry with a version, and so is each override of a limit for one key. Of two entries for
// the same limit or override, the one with the higher version counts. So nodes that have got the same edits
// have the same limits, whatever the order, and no node has to coordinate them. A deletion is an Entry too,
// and it is kept: a node that joins later may still have the limit in its file.
//
// Entries that a node reads from its file at its start have version 0 and are not sent to others. So every
// edit overrides them. While a new file is deployed node by node, each node uses its own file.
//
// A limits file may be truncated, misspelled or rolled back, so its changes never delete what a command has made:
// see fileEdits. Overrides whose limit is gone are dormant until it returns.
//
// Bans, grants and boosts are entries of their own, so that none overwrites another: see layers.go. An edit that reads what it
// changes would still race with another node's, so commands take turns: see RegistryConfig.Turn. That was chosen over
// forwarding them to a leader, since validation, the journal and the audit log stay on the node that got the command.
//
// Every edit passes the rules in gate.go, wherever it comes from.
//
// # New fields
//
// A field is a row of the table in fields.go, with a member of Spec for what was written and one of Terms for what is
// stored, or of ExtraTerms if few entries use the field. The row adds the field to the limits file, the admin API, inline
// checks over HTTP and the flags of limits set.
//
// Nodes of different releases exchange edits. An older node drops fields that it does not know, and passes on
// the rest. So a new field of Terms needs a tag such as `since:"5"`, with the version of the protocol between
// nodes that introduces it. A command that uses the field is refused until all members speak this version,
// and the error names those that do not. While a limit in force has the field, older nodes cannot join. Each Rule
// states its version, so a limit from a file is not decided beside them either.
//
// An older program may still read the field from a journal after a rollback. Released programs take an entry
// without a known amount for a burst of 0, so a new kind of limit must also store a fallback in fields that they
// know. TestOlderReadersAllowSomething needs a row for each new field. This program skips an entry that has unknown
// fields and no known amount.
//
// A new field of Entry, which no rule depends on, is written under the same condition, and stands last. A node of an
// older release may have dropped it from a copy that it sends back. Of two copies that differ in this alone,
// the shorter one wins on all nodes, so they still agree.
package limits

import (
	"iter"
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/tokenring/tokenring/bucket"
)

// These names have a meaning of their own.
const (
	DefaultName = "default" // the limit of a check that names none
	InlineName  = "inline"  // stands for limits that checks bring along
	UnknownName = "unknown" // stands for limits that are not defined
)

// reserved names cannot be given to a limit. Metrics and logs use them for limits without a name.
var reserved = []string{InlineName, UnknownName}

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
	entry      Entry
	clock      clock    // that of its set
	rule       *Rule    // nil if the limit is deleted or was never defined
	catalog    *catalog // nil if the limit has no Extras
	unhidden   *Entry   // see noteUnhidden; may be nil
	overrides  overrideTable
	layers     *layers  // nil if there are none
	expires    int64    // no override of a command expires earlier, in Unix nanoseconds; 0 if none does
	forms      keyForms // of the keys of overrides
	networks   networks
	aliases    map[string][]string // keys of overrides, by the digest that they stand for; nil if there are none
	superseded map[string]bool     // keys of aliases that are not in force
	demands    map[demand]int      // number of overrides with each
	digest     uint64              // of all entries but layers; see Registry.Digest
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
	next.demands = maps.Clone(l.demands)
	return &next
}

// put stores an entry and returns true if it is newer than the present one. The caller then calls build.
func (l *limit) put(e *Entry) bool {
	if e.Key == "" {
		l.noteUnhidden(e)
		if l.entry.Limit != "" && !e.replaces(&l.entry) {
			return false
		}
		l.entry, l.digest = *e, l.digest^l.entry.hash()^e.hash()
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
	l.noteExpiry(e)
	return true
}

// account adds an override to the sums of the limit if n is +1, and removes it if n is -1.
func (l *limit) account(o *override, n int) {
	l.digest ^= o.hash
	l.countDemand(&o.entry, n)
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
	l.layers.settle()
	if slices.ContainsFunc(changed, func(key string) bool { return key == "" || l.isAlias(key) || l.aliasesOf(key) != nil }) {
		l.indexAliases()
		if l.entry.Secret {
			l.conceal()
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
	l.overrides.settle()
	if ofNetworks {
		for p, same := range l.networks {
			same.rule = l.ruleOf(p.String(), before)
		}
	}
}

// counts reports whether an override of the limit is in force. It is not if it was deleted, if it has a newer
// alias, or if the limit has got another kind since.
func (l *limit) counts(e *Entry) bool {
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
		if l.counts(&o.entry) && o.entry.inForce(l.clock.now(), &l.entry.Terms) != nil {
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
		return l.withLayers(l.present(key), key)
	}
	return l.present(key)
}

// withoutLayers is Resolve for the limit and its overrides.
func (s *Set) withoutLayers(name, key string) *Rule {
	if l := s.limits[name]; l != nil && l.rule != nil {
		return l.present(key)
	}
	return nil
}

func (l *limit) present(key string) *Rule {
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
			if e := &l.overrides.get(key).entry; l.counts(e) && !yield(e) {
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

// replaced returns the entry that an edit competes with, or nil.
func (s *Set) replaced(e *Entry) *Entry {
	if kind := e.layer(); kind != "" {
		return s.limits[e.Limit].layerEntry(kind, e.Key)
	}
	return s.written(e.ID)
}

// written returns the newest entry with this ID, which may be a deletion, or nil if there never was one.
func (s *Set) written(id ID) *Entry {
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
	e, l := s.written(id), s.limits[id.Limit]
	if e == nil || l.rule == nil || !l.counts(e) {
		return nil
	}
	return e
}

// ValidKey reports whether a limit can have a bucket for the key s.
func ValidKey(s string) bool { return s != "" && len(s) <= bucket.MaxKeyBytes && utf8.ValidString(s) }

// MaxNameBytes is the length of the longest name.
const MaxNameBytes = 64

// ValidName reports whether s can be the name of a limit, a node or a cluster:
// [A-Za-z0-9][A-Za-z0-9._-]{0,63}.
func ValidName(s string) bool {
	if s == "" || len(s) > MaxNameBytes {
		return false
	}
	for i := range len(s) {
		c := s[i]
		letter := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
		if !letter && (i == 0 || c != '.' && c != '_' && c != '-') {
			return false
		}
	}
	return true
}
