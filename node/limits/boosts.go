package limits

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A command's temporary override is a boost, whether it raises the limit or lowers it. All boosts of a key are one layer, above
// the override that it has from a file or a command. That override is not touched, so it can be edited meanwhile, and a limits file
// stays in charge of it. view.go shows both as the one override with expires and then that the released API has.
//
// Beside older nodes, and from a limits file, such an override is stored as it was written.

// maxBoosts bounds those of one key.
const maxBoosts = 8

// A boostRule is a boost for checks.
type boostRule struct {
	expires int64 // Unix nanoseconds
	rule    *Rule // nil if the limit has got another kind
}

// validateBoosts validates the text of ExtraTerms.Boosts: a JSON list of temporary overrides for the key in id.
func validateBoosts(id ID, text string) error {
	if text == "" {
		return nil
	}
	var all []Terms
	if err := json.Unmarshal([]byte(text), &all); err != nil || len(all) == 0 || len(all) > maxBoosts {
		return fmt.Errorf("boosts: expected a list of 1 to %d overrides", maxBoosts)
	}
	for _, t := range all {
		if x := t.Extras.Terms(); t.Deleted || x.Expires == "" || x.Layer+x.Boosts+x.Then != "" {
			return errors.New("boosts: expected overrides that expire")
		}
		if err := (&Entry{ID: id, Terms: t, Version: 1}).validate(); err != nil {
			return fmt.Errorf("boosts: %w", err)
		}
	}
	return nil
}

func formatBoosts(all []Terms) string {
	if len(all) == 0 {
		return ""
	}
	text, _ := json.Marshal(all) // cannot fail for this type
	return string(text)
}

// boostsOf returns the boosts in force that were set for a key, and their layer.
func (l *limit) boostsOf(key string) ([]Terms, *Entry) {
	for _, y := range l.ownLayers(boost, key) {
		all := y.entry.Extras.boosts(l.clock.now().UnixNano())
		return slices.DeleteFunc(all, func(t Terms) bool { return !t.fits(&l.entry.Terms) }), &y.entry
	}
	return nil, nil
}

func (l *limit) boostRules(e *Entry, onFailure Policy) (rules []boostRule) {
	for _, t := range e.Extras.boosts(0) {
		b := boostRule{expires: t.Extras.expiry()}
		if l.rule != nil && t.fits(&l.entry.Terms) {
			b.rule = t.ruleFor(&l.entry, l.catalog, onFailure)
		}
		rules = append(rules, b)
	}
	return rules
}

// boostFor returns the boost that applies to the key of a check, if any. Changed is when one last began or ended, or 0.
func (l *limit) boostFor(key string, now int64) (from *layer, rule *Rule, changed int64) {
	if l.layers == nil {
		return nil, nil, 0
	}
	l.matching(l.layers.table(boost), key, func(y *layer) bool {
		changed = max(changed, y.entry.Time*int64(time.Second))
		for _, b := range y.boosts {
			if b.expires <= now {
				changed = max(changed, b.expires)
			} else if b.rule != nil {
				from, rule = y, b.rule
				return false
			}
		}
		return true
	})
	if from == nil {
		return nil, nil, changed
	}
	if network, ok := networkOf(from.entry.Key); ok {
		other := l.storedOverride(key)
		if smaller, ok := networkOf(other); other != "" && (!ok || smaller.Bits() > network.Bits()) {
			return nil, nil, 0
		}
	}
	return from, rule, changed
}

// boosted returns the rule of a key by its boost, or by one that has just ended.
func (l *limit) boosted(below *Rule, key string, now int64) Rule {
	r := *below
	_, own, changed := l.boostFor(key, now)
	if own != nil {
		r = *own
		r.Version, r.Needs = below.Version, max(r.Needs, below.Needs)
	} else if changed == 0 {
		return r
	}
	r.Planned, r.Since = true, max(below.Since, changed)
	if own != nil || !l.changedPeriod(key, below) {
		r.keepSince(below)
	}
	return r
}

// changedPeriod reports whether a boost of a key has had other periods than its rule, or another length.
func (l *limit) changedPeriod(key string, r *Rule) (changed bool) {
	l.matching(l.layers.table(boost), key, func(y *layer) bool {
		changed = slices.ContainsFunc(y.boosts, func(b boostRule) bool {
			return b.rule != nil && b.rule.Limit.Burst() > 0 && b.rule.Limit.Kind() != r.Limit.Kind()
		})
		return !changed
	})
	return changed
}

// Values of Entry.Origin before an edit is stamped.
const (
	backToFile  = "back to file" // the entry is that of the limits file
	withoutThen = "without then" // nothing is to follow this temporary override, not even the file's
)

// layerEdits returns the edits of a command as they are stored. An override stands for the whole view of its key, so it replaces
// the boosts too, and a deleted limit takes its layers along. The caller holds the lock.
func (r *Registry) layerEdits(proposed []Entry) []Entry {
	var edits []Entry
	find := r.set.aliasFinder()
	inFile := r.file.aliasFinder()
	layered := r.sharesLayers()
	now := r.set.Now()
	removed := map[*layer]bool{}
	remove := func(l *limit, y *layer) {
		if !removed[y] {
			removed[y] = true
			edits = append(edits, l.removals([]*layer{y})...)
		}
	}
	for _, e := range proposed {
		l := r.set.limits[e.Limit]
		temporary, _ := e.split(now)
		switch {
		case e.layer() != "":
		case e.Key == "" && e.isRemoval() && l != nil:
			for y := range l.layers.all {
				if y.live && (e.Deleted || y.entry.layer() == boost) {
					remove(l, y)
				}
			}
		case temporary != nil && layered:
			edits = append(edits, l.boostEdits(&e, find(e.ID), inFile(e.ID), now)...)
			continue
		case e.Key != "":
			boosts := l.ownLayers(boost, e.Key)
			for _, y := range boosts {
				remove(l, y)
			}
			below := cmp.Or(find(e.ID), r.set.lastWritten(e.ID), &Entry{Terms: Terms{Deleted: true}})
			if boosts != nil && below.Terms == e.Terms {
				continue // it only ends the boosts, and a limits file stays in charge
			}
		}
		edits = append(edits, e)
	}
	return edits
}

// boostEdits returns the edits that give a key the temporary override e: one for the key's boost layer, and one for the
// stored override below that layer if it must change. below is the key's current stored override, and inFile its
// override in the limits file. Both may be nil, and so may l.
func (l *limit) boostEdits(e, below, inFile *Entry, now time.Time) (edits []Entry) {
	added, _ := e.split(now)
	existing, stored := l.boostsOf(e.Key)
	if edit, changes := l.editBelowBoost(e, below, inFile, now); changes {
		edits = append(edits, edit)
		// If the replaced override is itself temporary, it continues as a boost.
		if temporary, _ := below.splitIfAny(now); temporary != nil {
			existing = append(existing, *temporary)
		}
	}
	all := stackBoosts(*added, existing)
	last := &all[len(all)-1]
	x := ExtraTerms{Layer: boost, Boosts: formatBoosts(all), Expires: last.Extras.Terms().Expires}
	id := e.ID
	if stored != nil {
		id = stored.ID // the existing layer may be stored under the key's digest
	}
	return append(edits, l.layerEdit(id, x, false, l.retentionOf(last)))
}

// splitIfAny is Terms.split for an entry that may be nil.
func (e *Entry) splitIfAny(now time.Time) (temporary, permanent *Terms) {
	if e == nil {
		return nil, nil
	}
	return e.split(now)
}

// editBelowBoost returns the edit that stores the override which applies after the temporary override e has expired. It
// reports false if the stored override is already the right one. The arguments are those of boostEdits.
func (l *limit) editBelowBoost(e, below, inFile *Entry, now time.Time) (edit Entry, changes bool) {
	added, wanted := e.split(now)
	temporary, permanent := below.splitIfAny(now)
	belowIsFromFile := below != nil && below.Origin == FromFile

	// If e has no then, the key returns to its override in the limits file, unless e only adds an expiry to an existing
	// override.
	expiresFileOverride := inFile != nil && sameExceptExpiry(*added, inFile.Terms)
	expiresPermanent := permanent != nil && sameExceptExpiry(*added, *permanent)
	if e.Origin == withoutThen || expiresFileOverride || expiresPermanent {
		inFile = nil
	} else if wanted == nil && belowIsFromFile {
		wanted = permanent
	}

	permanentStays := equalOrBothNil(wanted, permanent)
	temporaryStays := temporary == nil || (belowIsFromFile && !sameExceptExpiry(*temporary, *added))
	if permanentStays && temporaryStays {
		return Entry{}, false
	}
	return l.overrideBelow(e, wanted, inFile), true
}

func equalOrBothNil(a, b *Terms) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}

// stackBoosts returns a key's temporary overrides in the order in which they apply: the added one, followed by the
// existing ones that expire later and so resume after it.
func stackBoosts(added Terms, existing []Terms) []Terms {
	all := []Terms{added}
	for i, t := range existing {
		expiresLater := t.Extras.expiry() > all[len(all)-1].Extras.expiry()
		isShortened := i == 0 && sameExceptExpiry(t, added) // added is the current boost with another expiry
		if expiresLater && !isShortened {
			all = append(all, t)
		}
	}
	if len(all) > maxBoosts {
		all = slices.Delete(all, 1, len(all)-maxBoosts+1) // keep the added one and those that last longest
	}
	return all
}

// overrideBelow returns the edit of the override that is to follow e. Without terms, that is the one of the file, if any.
func (l *limit) overrideBelow(e *Entry, wanted *Terms, inFile *Entry) Entry {
	switch {
	case wanted != nil:
		return Entry{ID: e.ID, Terms: *wanted}
	case l.accepts(inFile) && inFile.Extras.Terms().Expires == "":
		return Entry{ID: e.ID, Terms: inFile.Terms, Origin: backToFile}
	}
	return Entry{ID: e.ID, Terms: Terms{Deleted: true}}
}

// accepts reports whether an override, which may be nil, is valid for the limit as it is now.
func (l *limit) accepts(e *Entry) bool {
	return e != nil && e.fits(&l.entry.Terms) && l.catalog.checkOverride(&e.Terms, &l.entry.Terms) == nil
}

// retentionOf returns how long after its end a boost is remembered. Until its buckets are full, they need the time of that end.
func (l *limit) retentionOf(t *Terms) time.Duration {
	const longest = 31 * 24 * time.Hour
	if l == nil || l.rule == nil {
		return longest
	}
	r, _ := t.ruleFor(&l.entry, l.catalog, Allow).Choose("", 0)
	switch fill := r.Limit.FillTime(); {
	case r.Limit.Burst() == 0, r.Limit.IsQuota() && r.Limit.Kind() == l.rule.Limit.Kind():
		return 0
	case fill == bucket.Never || fill > longest/2:
		return longest
	default:
		return 2 * fill // the deepest debt
	}
}

// Callers see one override for each key, as it is at present: its first boost, with the permanent override in then.

// Entries returns all limits that are not deleted, sorted by name, each followed by its overrides, sorted by
// key.
func (s *Set) Entries() iter.Seq[*Entry] { return s.each(s.EntriesOf) }

// EntriesOf returns a limit and its overrides, or nothing if it is not defined.
func (s *Set) EntriesOf(name string) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		var unattached []*Entry // boosts without an override below, sorted
		if boosts := s.Layers(name, boost); boosts != nil {
			l, attached := s.limits[name], map[*Entry]bool{}
			for key, o := range l.overrides.all {
				if _, e := l.boostsOf(key); e != nil && l.isActive(&o.entry) {
					attached[e] = true
				}
			}
			unattached = slices.DeleteFunc(boosts, func(e *Entry) bool { return attached[e] })
		}
		show := func(id ID, stored *Entry) bool {
			e := s.view(id, stored)
			return e == nil || yield(e)
		}
		for e := range s.storedOf(name) {
			for ; len(unattached) > 0 && unattached[0].Key < e.Key; unattached = unattached[1:] {
				if !show(unattached[0].ID, nil) {
					return
				}
			}
			if !show(e.ID, e) {
				return
			}
		}
		for _, e := range unattached {
			if !show(e.ID, nil) {
				return
			}
		}
	}
}

// Find returns the limit or override with this ID, or nil if there is none.
func (s *Set) Find(id ID) *Entry { return s.view(id, s.stored(id)) }

// viewFinder is finder for what Find returns.
func (s *Set) viewFinder() func(ID) *Entry {
	find := s.aliasFinder()
	return func(id ID) *Entry { return s.view(id, find(id)) }
}

// view returns what callers see of an ID with this stored entry, which may be nil.
func (s *Set) view(id ID, stored *Entry) *Entry {
	l := s.limits[id.Limit]
	if id.Key == "" || l == nil || l.rule == nil {
		return stored
	}
	mayExpire := stored != nil && stored.Extras != Extras{}
	if l.layers == nil && !mayExpire {
		return stored
	}
	boosts, top := l.boostsOf(id.Key)
	var temporary, permanent *Terms
	if stored != nil {
		temporary, permanent = stored.split(s.Now())
	}
	switch {
	case len(boosts) > 0:
	case stored == nil || stored.Origin != FromCommand:
		return stored // an expired one stays as long as it is in its file
	default:
		return stored.unexpired(s.Now())
	}
	e := *top
	if stored != nil {
		if stored.Version > e.Version {
			e = *stored
		}
		e.ID = stored.ID
	}
	if temporary != nil && temporary.Extras.expiry() > boosts[len(boosts)-1].Extras.expiry() {
		boosts = append(boosts, *temporary)
	}
	x := boosts[0].Extras.Terms()
	x.Boosts = formatBoosts(boosts[1:])
	if permanent != nil {
		then, _ := json.Marshal(permanent.spec()) // cannot fail for this type
		x.Then = string(then)
	}
	e.Terms = boosts[0]
	e.Extras = extrasOf(x)
	return &e
}

// unexpired returns an entry, or after its expiry what follows it, or nil.
func (e *Entry) unexpired(now time.Time) *Entry {
	if !e.Expired(now) {
		return e
	}
	then := e.thenTerms()
	if then == nil {
		return nil
	}
	next := *e
	next.Terms = *then
	return &next
}

// Resumed returns the longer temporary overrides that apply, in this order, between the expiry of an override and its then.
func (t *Terms) Resumed() []Terms { return t.Extras.boosts(0) }

// asWritten returns the terms without those that are resumed, which no file or command names.
func (t Terms) asWritten() Terms {
	if x := t.Extras.Terms(); x.Boosts != "" {
		x.Boosts = ""
		t.Extras = extrasOf(x)
	}
	return t
}

// Expire forgets the layers that have ended, and gives each key whose stored override has expired what follows that. Checks
// depend on it only if the clock of this machine is wrong. Call it every few seconds.
func (r *Registry) Expire() {
	r.syncClock()
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.set.Now().UnixNano()
	var next *Set
	var edits []Entry
	for name, l := range r.set.limits {
		ofLayers := l.layers != nil && l.layers.due <= now
		ofOverrides := l.expires != 0 && l.expires <= now && r.sharesLayers()
		if !ofLayers && !ofOverrides {
			continue
		}
		if next == nil {
			next = r.set.With(nil)
		}
		l = l.clone()
		next.limits[name] = l
		if ofLayers {
			l.rebuildLayers(next.onFailure, func(y *layer) bool { return y.keptUntil <= now })
			l.layers.compact()
		}
		if ofOverrides {
			edits = append(edits, l.successors(r.file.aliasFinder())...)
		}
	}
	if next != nil {
		r.publish(next)
	}
	if len(edits) > 0 {
		r.install(r.set.withStoredKeys(edits)) // every node makes the same edits, so none is sent
	}
}

func (l *limit) trackExpiry(e *Entry) {
	if e.Origin == FromCommand && e.Extras != (Extras{}) {
		if at := e.Extras.expiry(); at != 0 {
			l.expires = min(cmp.Or(l.expires, at), at)
		}
	}
}

// successors returns the edits that replace the expired overrides which commands have stored beside older nodes. Their versions
// are just above, so they yield to any command that this node has not received yet.
func (l *limit) successors(inFile func(ID) *Entry) (edits []Entry) {
	l.expires = 0
	for _, o := range l.overrides.all {
		e := o.entry
		if l.superseded[e.Key] {
			continue
		}
		if e.Origin != FromCommand || !e.Expired(l.clock.now()) {
			l.trackExpiry(&e)
			continue
		}
		e.Time = e.Extras.expiry() / int64(time.Second)
		e.Version++
		switch then, file := e.thenTerms(), inFile(e.ID); {
		case l.accepts(file) && (then == nil || *then == file.Terms):
			e.Terms, e.Origin = file.Terms, FromFile
		case then != nil:
			e.Terms = *then
		default:
			e.Terms, e.Origin = Terms{Deleted: true}, FromFile
		}
		edits = append(edits, e)
	}
	return edits
}

// isEarlySuccessor reports whether an edit is the successor of an override that is still in force, from a node whose clock is ahead.
// This node makes the same edit when the time has come.
func (e *Entry) isEarlySuccessor(old *Entry, now time.Time) bool {
	if e.Version != old.Version+1 {
		return false
	}
	expiry := old.Extras.expiry()
	return e.Time == expiry/int64(time.Second) && expiry > now.UnixNano()
}
