package limits

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// MaxGrant is the most tokens that a key can be granted. Redis can still count a quota with it.
const MaxGrant = 1_000_000_000_000_000

// PutLayer sets the Ban or the Grant of a key or a network until a time, or for ever if that is zero. Tokens are those of a grant.
// A ban that lasts longer stays as it is. The result is the entry that is in force afterwards.
func (r *Registry) PutLayer(by, kind string, id ID, tokens int64, until time.Time) (result Entry, err error) {
	x := ExtraTerms{Layer: kind}
	if !until.IsZero() {
		x.Expires = until.UTC().Format(time.RFC3339Nano)
		if _, err := ParseExpires(x.Expires); err != nil {
			return result, fmt.Errorf("expires: %w", err)
		} else if !until.After(r.Now()) {
			return result, fmt.Errorf("expires: %s has passed: expected a time in the future", x.Expires)
		}
	}
	if kind == Grant {
		x.Grant = tokens
		if tokens < 1 || tokens > MaxGrant {
			return result, fmt.Errorf("amount: %d is out of range: expected 1 to %d tokens", tokens, int64(MaxGrant))
		}
	}
	err = r.editLayers(by, kind, id, func(l *limit) (edits []Entry, _ error) {
		if kind == Grant && l.entry.Quota == "" {
			return nil, fmt.Errorf("a grant adds to a quota, and limit %q %s: expected a quota, or a temporary override", id.Limit, l.entry.predicate())
		}
		for i, key := range l.layerKeys(id.Key) {
			inForce, made := l.setLayer(ID{id.Limit, key}, x)
			edits = append(edits, made...)
			if i == 0 {
				result = inForce
			}
		}
		return edits, nil
	})
	return result, err
}

// setLayer returns the edits that give one key a ban or a grant, and the entry that is in force afterwards.
func (l *limit) setLayer(id ID, x ExtraTerms) (inForce Entry, edits []Entry) {
	own, ends := l.ownLayers(x.Layer, id.Key), cmp.Or(x.expiry(), forever)
	if at := slices.IndexFunc(own, func(y *layer) bool { return y.ends >= ends }); at >= 0 && x.Layer == Ban {
		return own[at].entry, nil
	}
	inForce = l.layerEdit(id, x, false, 0)
	others := slices.DeleteFunc(own, func(y *layer) bool { return y.entry.ID == inForce.ID })
	return inForce, append(l.removals(others), inForce)
}

// DeleteLayer removes the Ban or the Grant that was set for a key or a network, and reports whether there was one.
func (r *Registry) DeleteLayer(by, kind string, id ID) (found bool, err error) {
	err = r.editLayers(by, kind, id, func(l *limit) ([]Entry, error) {
		own := l.layersToLift(kind, id.Key)
		found = len(own) > 0
		return l.removals(own), nil
	})
	return found, err
}

func (r *Registry) editLayers(by, kind string, id ID, edits func(l *limit) ([]Entry, error)) error {
	if kind != Ban && kind != Grant {
		return fmt.Errorf("%s is not a layer: expected %s or %s", quote(kind), Ban, Grant)
	}
	if !ValidKey(id.Key) {
		return fmt.Errorf("%s is not a key: expected 1 to %d bytes of UTF-8", quote(id.Key), bucket.MaxKeyBytes)
	}
	return r.command(by, id, func(now *Set) ([]Entry, error) {
		l := now.limits[id.Limit]
		if l == nil || l.rule == nil {
			return nil, &NotDefinedError{ID{Limit: id.Limit}}
		}
		return edits(l)
	})
}

// layerEdit returns the edit that sets or deletes a layer. It is remembered for a grace after its expiry, and for as long as the
// one that it replaces, which a node that has missed the edit may still have.
func (l *limit) layerEdit(id ID, x ExtraTerms, deleted bool, grace time.Duration) Entry {
	kept := int64(forever)
	if x.Expires != "" {
		kept = x.expiry() + int64(grace)
	}
	if old := l.layerOf(x.Layer, id.Key); old != nil {
		kept = max(kept, old.kept)
	}
	if kept != forever {
		x.KeptUntil = (kept-1)/int64(time.Second) + 1
	}
	if l != nil {
		id.Key = l.layerKey(id.Key)
	}
	return Entry{ID: id, Terms: Terms{Deleted: deleted, Extras: extrasOf(x)}}
}

// removals returns the edits that delete layers.
func (l *limit) removals(all []*layer) (edits []Entry) {
	for _, y := range all {
		now := l.clock.now().UTC().Format(time.RFC3339Nano)
		edits = append(edits, l.layerEdit(y.entry.ID, ExtraTerms{Layer: y.entry.layer(), Expires: now}, true, 0))
	}
	return edits
}

// describeLayer is Entry.Describe for a layer.
func (e *Entry) describeLayer() string {
	x := e.Extras.Terms()
	text := x.Layer
	switch {
	case e.Deleted:
		return text + " deleted"
	case x.Layer == boost:
		first := x.boosts(0)[0]
		return (&Entry{Terms: first}).Describe()
	case x.Layer == Grant:
		text = fmt.Sprint("grant of ", x.Grant)
	}
	if x.Expires != "" {
		text += ", expires " + x.Expires
	}
	return text
}
