package limits

import (
	"cmp"
	"sort"
)

// Observed returns a view of the registry that passes the changes of each edit made through it to observe, sorted by
// ID. Their keys are as LoggedKey returns them. observe is called without a lock, before other nodes get
// the edit.
func (r *Registry) Observed(observe func([]Change)) *Registry {
	view := *r
	view.observe = observe
	return &view
}

// LoggedKey returns the form in which a key may be logged. That is its digest if the limit is secret, and also if it
// identifies clients by a header that usually holds a credential: logs have more readers than the admin port.
func (s *Set) LoggedKey(limit, key string) string { return s.limits[limit].loggedKey(key) }

func (l *limit) loggedKey(key string) string {
	if l == nil || key == "" || !l.entry.Secret && !credentialHeader.MatchString(l.entry.Identify) {
		return key
	}
	return storedKey(l.entry.Identify, true, key)
}

// changesBy returns the changes of edits that have turned one set into another. Unlike changesOf, it does not visit
// other overrides, of which there may be a million.
func changesBy(edits []Entry, before, after *Set) (changes []Change) {
	findBefore := before.viewer()
	findAfter := after.viewer()
	seen := map[ID]bool{}
	for i := range edits {
		e := &edits[i]
		c, l := Change{ID: e.ID}, before.limits[e.Limit]
		if kind := e.layer(); kind == Ban || kind == Grant {
			if old := l.layerOf(kind, e.Key); old != nil && old.ends > before.Now().UnixNano() {
				c.Before = &old.entry
			}
			if !e.Deleted {
				c.After = e
			}
		} else {
			c.Before, c.After = findBefore(e.ID), findAfter(e.ID)
			if old := before.written(e.ID); c.Before == nil && e.Key != "" && old != nil && l.isDormant(old) {
				c.Before, c.Dormant = old, true
			}
			// A key may have several edits: for its boosts, and to delete other spellings.
			shown := cmp.Or(c.Before, c.After)
			if shown == nil || seen[shown.ID] || c.Before != nil && c.After != nil && *c.Before == *c.After {
				continue
			}
			seen[shown.ID] = true
		}
		if c.Before == nil && c.After == nil {
			continue
		}
		c.Key = after.LoggedKey(c.Limit, before.LoggedKey(c.Limit, c.Key)) // the same edit may change the limit
		if c.Dormant && l.rule == nil {
			c.Key = storedKey("", true, c.Key) // the limit is gone, and may have had credentials as keys
		}
		changes = append(changes, c)
	}
	sort.Slice(changes, func(i, j int) bool {
		a, b := &changes[i], &changes[j]
		return byID(&Entry{ID: a.ID}, &Entry{ID: b.ID}) < 0
	})
	return changes
}
