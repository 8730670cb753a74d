package limits

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tokenring/tokenring/internal/protocol"
)

// A key can have a ban, a grant and a boost beside its override. These layers are entries of their own, so each is set, merged and
// removed without the others, and a limits file knows nothing of them.
//
// Unlike overrides, they are applied when a check is resolved, and leave the version of its rule alone. So a layer can be
// forgotten once it has expired, and everything that it has replaced too. Each node does that by itself: see Registry.Expire.

// The values of ExtraTerms.Layer.
const (
	Ban   = "ban"   // denies every take
	Grant = "grant" // adds tokens to a quota
	boost = "boost" // temporary overrides: see boosts.go
)

var layerKinds = [...]string{Ban, Grant, boost}

// LayersSince is the first version of the peer protocol that knows layers.
const LayersSince = protocol.Layers

const forever = math.MaxInt64

// layer returns the kind of a layer, or "" for a limit or an override.
func (t *Terms) layer() string {
	if t.Extras == (Extras{}) {
		return ""
	}
	return t.Extras.terms.Value().Layer
}

// A slot is what entries compete for.
type slot struct {
	ID
	layer string
}

func (e *Entry) slot() slot { return slot{e.ID, e.layer()} }

// A layer is an entry, prepared for checks. Its times are Unix nanoseconds.
type layer struct {
	entry      Entry
	hash       uint64
	ends, kept int64       // until when it applies, and is remembered
	live       bool        // it had not ended when it was stored
	boosts     []boostRule // in the order in which they apply
}

// A layerTable has the layers of one kind, by layerKey.
type layerTable struct {
	table[layer]
	forms keyForms
}

// layers are those of one limit.
type layers struct {
	of     [len(layerKinds)]layerTable
	digest uint64 // see Registry.Digest
	live   int
	due    int64 // when one ends or can be forgotten, at the earliest
}

func (all *layers) table(kind string) *layerTable { return &all.of[slices.Index(layerKinds[:], kind)] }

func (all *layers) clone() *layers {
	if all == nil {
		return nil
	}
	next := *all
	for i := range next.of {
		next.of[i].table = all.of[i].clone()
	}
	return &next
}

func (all *layers) settle() {
	for i := 0; all != nil && i < len(all.of); i++ {
		all.of[i].settle()
	}
}

func (all *layers) all(yield func(*layer) bool) {
	for i := 0; all != nil && i < len(all.of); i++ {
		for _, y := range all.of[i].all {
			if !yield(y) {
				return
			}
		}
	}
}

// store adds a layer, and replaces the one of its slot.
func (all *layers) store(y *layer) {
	t, key := all.table(y.entry.layer()), y.entry.Key
	if old := t.get(key); old != nil {
		all.digest ^= old.hash
		if old.live {
			all.live--
		}
	}
	t.set(key, y)
	t.forms.add(key)
	all.digest, all.due = all.digest^y.hash, min(all.due, y.kept)
	if y.live {
		all.live, all.due = all.live+1, min(all.due, y.ends)
	}
}

// layerOf returns the layer that was set for exactly this key, also if it has ended. l may be nil.
func (l *limit) layerOf(kind, key string) *layer {
	if l == nil || l.layers == nil {
		return nil
	}
	return l.layers.table(kind).get(l.layerKey(key))
}

func (l *limit) layerEntry(kind, key string) *Entry {
	if y := l.layerOf(kind, key); y != nil {
		return &y.entry
	}
	return nil
}

// ownLayers returns those in force that were set for this key, or for its digest while the limit was secret.
func (l *limit) ownLayers(kind, key string) (all []*layer) {
	if l == nil || l.layers == nil {
		return nil
	}
	for _, key := range slices.Compact([]string{l.layerKey(key), l.identity(l.layerKey(key))}) {
		if y := l.layerOf(kind, key); y != nil && y.ends > l.clock.now().UnixNano() {
			all = append(all, y)
		}
	}
	return all
}

// putLayer stores an entry if it is newer than the present one.
func (l *limit) putLayer(e Entry, onFailure Policy) {
	e.Key = l.layerKey(e.Key)
	if old := l.layerEntry(e.layer(), e.Key); old != nil && !e.replaces(old) {
		return
	}
	x := e.Extras.Terms()
	y := &layer{entry: e, hash: e.hash(), ends: cmp.Or(x.expiry(), forever), kept: x.keptUntil()}
	if e.Deleted {
		y.ends = 0 // a deleted layer has ended, even if this node's clock is behind the time of the deletion
	}
	y.live, y.boosts = y.ends > l.clock.now().UnixNano(), l.boostRules(&e, onFailure)
	if l.layers == nil {
		l.layers = &layers{due: forever}
	}
	l.layers.store(y)
}

// rebuildLayers stores all layers anew, for an edit of the limit or because time has passed. It drops those that forget selects,
// unless that is nil.
func (l *limit) rebuildLayers(onFailure Policy, forget func(*layer) bool) {
	old, now := l.layers, l.clock.now().UnixNano()
	l.layers = nil
	for y := range old.all {
		switch {
		case forget != nil && forget(y):
		case forget == nil && (y.entry.layer() == boost || l.layerKey(y.entry.Key) != y.entry.Key), y.live != (y.ends > now):
			l.putLayer(y.entry, onFailure)
		case l.layers == nil:
			l.layers = &layers{due: forever}
			l.layers.store(y)
		default:
			if other := l.layers.table(y.entry.layer()).get(y.entry.Key); other == nil || y.entry.replaces(&other.entry) {
				l.layers.store(y)
			}
		}
	}
}

// matching yields the layers that cover the key of a check, the most specific first. One may come twice.
func (l *limit) matching(t *layerTable, key string, yield func(*layer) bool) {
	if t.settled == nil && t.recent == nil {
		return
	}
	if t.forms.onlyExact() {
		if y := t.get(key); y != nil {
			yield(y)
		}
		return
	}
	for s := range l.subjects(&t.forms, key) {
		if y := t.lookup(s); y != nil && !yield(y) {
			return
		}
	}
}

// withLayers returns the rule of a key, given that of its limit and overrides. It allocates only if the key has layers.
func (l *limit) withLayers(r *Rule, key string) *Rule {
	var found [len(layerKinds)]bool
	for i := range found {
		l.matching(&l.layers.of[i], key, func(*layer) bool { found[i] = true; return false })
	}
	if found == [len(found)]bool{} {
		return r
	}
	own, now := new(struct {
		Rule
		options
	}), l.clock.now().UnixNano()
	own.Rule = l.boosted(r, key, now)
	if own.Rule.options != nil {
		own.options = *own.Rule.options
	}
	own.Rule.options = &own.options
	if own.anchorDay == 0 && r.options != nil {
		own.anchorDay = r.options.anchorDay // a boost does not move the billing day
	}
	var ban *layer
	l.matching(l.layers.table(Ban), key, func(y *layer) bool {
		if y.ends > now && (ban == nil || y.ends > ban.ends) {
			ban, own.ban = y, &y.entry
		}
		return true
	})
	l.matching(l.layers.table(Grant), key, func(y *layer) bool {
		own.Planned = own.Planned || r.Limit.IsQuota()
		if y.ends > now {
			own.grant = &y.entry
		}
		return own.grant == nil
	})
	return &own.Rule
}

// Layer returns the Ban or the Grant that applies to the key of the rule, or nil. Its key may be a network.
func (r *Rule) Layer(kind string) *Entry {
	switch {
	case r.options == nil:
		return nil
	case kind == Ban:
		return r.options.ban
	}
	return r.options.grant
}

// Layers returns the bans or the grants of a limit that are in force, sorted by key.
func (s *Set) Layers(name, kind string) (all []*Entry) {
	if l, now := s.limits[name], s.Now().UnixNano(); l != nil && l.layers != nil && slices.Contains(layerKinds[:], kind) {
		for _, y := range l.layers.table(kind).all {
			if y.ends > now {
				all = append(all, &y.entry)
			}
		}
	}
	slices.SortFunc(all, byID)
	return all
}

// keptUntil returns KeptUntil in Unix nanoseconds.
func (x ExtraTerms) keptUntil() int64 {
	if x.KeptUntil == 0 {
		return forever
	}
	return x.KeptUntil * int64(time.Second)
}

// validateLayer checks a layer that another node has sent.
func (e *Entry) validateLayer() error {
	x := e.Extras.Terms()
	switch {
	case !slices.Contains(layerKinds[:], x.Layer) || e.Key == "":
		return fmt.Errorf("%s is not a layer: expected a ban, a grant or a boost of one key", quote(x.Layer))
	case e.Terms != Terms{Deleted: e.Deleted, Extras: e.Extras} || x.Inherits:
		return errors.New("an edit mixes the fields of layers and overrides")
	case x.Grant < 0 || x.Grant > MaxGrant || x.KeptUntil < 0 || x.KeptUntil > forever/int64(time.Second):
		return errors.New("a layer is out of range")
	}
	if (x.Boosts != "") != (x.Layer == boost && !e.Deleted) {
		return errors.New("boosts: expected them only in a boost, and there always")
	}
	_, err := readBoosts(e.ID, x.Boosts)
	return err
}
