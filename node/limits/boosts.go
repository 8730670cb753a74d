package limits

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// This file implements temporary overrides. One that a command sets is called a boost, whether it raises or lowers the
// limit. All boosts of a key are stored in one separate entry (a layer: see layers.go) on top of the key's permanent
// override. The permanent override is not touched, so a command or the limits file can still change it while the boost
// lasts. Set.view presents both as a single override with the fields `expires` and `then`, as the released API does.
//
// A temporary override is stored as an ordinary override instead if it comes from a limits file, or if some member is
// too old to support those separate entries.

// maxBoosts is the maximum number of temporary overrides that one key can have at a time.
const maxBoosts = 8

// A boostRule is a boost (temporary override) converted to the Rule that checks use.
type boostRule struct {
	expires int64 // Unix nanoseconds
	rule    *Rule // nil if the limit has since changed its kind, such as from rate to quota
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

// formatBoosts encodes temporary overrides for ExtraTerms.Boosts.
func formatBoosts(all []Terms) string {
	if len(all) == 0 {
		return ""
	}
	text, _ := json.Marshal(all) // cannot fail for this type
	return string(text)
}

// boostsOf returns the unexpired boosts (temporary overrides) that were set for exactly this key, and the entry that
// stores them.
func (l *limit) boostsOf(key string) ([]Terms, *Entry) {
	for _, y := range l.ownLayers(boost, key) {
		all := y.entry.Extras.boosts(l.clock.now().UnixNano())
		return slices.DeleteFunc(all, func(t Terms) bool { return !t.fits(&l.entry.Terms) }), &y.entry
	}
	return nil, nil
}

// boostRules builds a rule for each temporary override that the entry e stores, including expired ones.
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

// boostFor returns the rule of the boost (temporary override) that applies to a key at the time now, and the record
// that stores it, or nils. A boost for a network yields to a more specific override. changed is when a boost of the key
// last began or ended, or 0. Times are Unix nanoseconds.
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

// boosted returns the rule of a key with its boost (temporary override) applied. below is the key's rule without boosts. If a
// boost has ended, the result is a copy of that rule, with Since (the time of its last change) set to the boost's end.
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

// changedPeriod reports whether any temporary override of a key, even an expired one, has a different quota period or
// window length than the rule r.
func (l *limit) changedPeriod(key string, r *Rule) (changed bool) {
	l.matching(l.layers.table(boost), key, func(y *layer) bool {
		changed = slices.ContainsFunc(y.boosts, func(b boostRule) bool {
			return b.rule != nil && b.rule.Limit.Burst() > 0 && b.rule.Limit.Kind() != r.Limit.Kind()
		})
		return !changed
	})
	return changed
}

// Markers that a new edit carries in Entry.Origin until Registry.stamp replaces them with its real origin.
const (
	backToFile  = "back to file" // the edit restores the override from the limits file
	withoutThen = "without then" // after this temporary override the key has none, not even one from the limits file
)

// layerEdits converts the edits of a command to the form in which they are stored. A temporary override goes into an
// entry of its own, beside the key's permanent one. A permanent override also removes the key's temporary ones, since
// users see both as one override. Deleting a limit also deletes its bans, grants and temporary overrides. The caller
// holds the lock.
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
				// The command only ends the key's temporary overrides. Leave its permanent override untouched, so that
				// the limits file can still change it.
				continue
			}
		}
		edits = append(edits, e)
	}
	return edits
}

// boostEdits returns the edits that give a key the temporary override e: one for the entry that lists the key's
// temporary overrides, and one for its ordinary override if that must change. below is the key's current ordinary
// override, and inFile its override in the limits file. Both may be nil, and so may l.
func (l *limit) boostEdits(e, below, inFile *Entry, now time.Time) (edits []Entry) {
	added, _ := e.split(now)
	existing, stored := l.boostsOf(e.Key)
	if edit, changes := l.editBelowBoost(e, below, inFile, now); changes {
		edits = append(edits, edit)
		// If the replaced override is itself temporary, it joins the key's list of temporary overrides.
		if temporary, _ := below.splitIfAny(now); temporary != nil {
			existing = append(existing, *temporary)
		}
	}
	all := stackBoosts(*added, existing)
	last := &all[len(all)-1]
	x := ExtraTerms{Layer: boost, Boosts: formatBoosts(all), Expires: last.Extras.Terms().Expires}
	id := e.ID
	if stored != nil {
		id = stored.ID // the existing entry may be stored under the digest (hash) of the key
	}
	return append(edits, l.layerEdit(id, x, false, l.retentionOf(last)))
}

// splitIfAny returns the temporary and the permanent part of an override (see Terms.split), or two nils if e is nil.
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

	// If e names no override to follow it (field `then`), the key returns to its override in the limits file, unless e
	// only adds an expiry to an existing override.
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
		isShortened := i == 0 && sameExceptExpiry(t, added) // added repeats the override in force, with another expiry
		if expiresLater && !isShortened {
			all = append(all, t)
		}
	}
	if len(all) > maxBoosts {
		all = slices.Delete(all, 1, len(all)-maxBoosts+1) // keep the added one and those that last longest
	}
	return all
}

// overrideBelow returns the edit that stores the override which applies after the temporary override e expires. It uses
// the argument wanted if that is not nil, or else the limits file's override (inFile) if that is permanent and still
// valid. With neither, the edit deletes the override.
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

// retentionOf returns how long the temporary override t must be kept after it has expired. A bucket refills at the override's rate
// up to the expiry, and at the normal rate afterwards. So the expiry time must stay known until an idle bucket would be full.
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
		return 2 * fill // the time to refill a bucket from its lowest possible (negative) balance
	}
}

// Expire discards expired bans, grants and temporary overrides. If a command has stored a temporary override as an
// ordinary one for the sake of older nodes, Expire replaces it with the override that follows it. Checks notice an
// expiry without this call, unless this machine's clock is wrong. Call it every few seconds.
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
		r.install(r.set.withStoredKeys(edits)) // every node derives the same edits by itself, so they are not sent
	}
}

// trackExpiry lowers l.expires to the expiry of an override from a command, so that Registry.Expire knows when it has
// work.
func (l *limit) trackExpiry(e *Entry) {
	if e.Origin == FromCommand && e.Extras != (Extras{}) {
		if at := e.Extras.expiry(); at != 0 {
			l.expires = min(cmp.Or(l.expires, at), at)
		}
	}
}

// successors returns the edits that replace expired overrides with whatever follows them. It handles the overrides that
// commands stored with an expiry because older nodes could not store temporary overrides separately. Each edit has the
// next higher version, so it loses to any command that this node has not received yet.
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

// isEarlySuccessor reports whether e replaces the temporary override old as expired, although old is still in force
// here. Such an edit comes from a node whose clock is ahead. It is ignored, since this node makes the same edit when
// old expires.
func (e *Entry) isEarlySuccessor(old *Entry, now time.Time) bool {
	if e.Version != old.Version+1 {
		return false
	}
	expiry := old.Extras.expiry()
	return e.Time == expiry/int64(time.Second) && expiry > now.UnixNano()
}
