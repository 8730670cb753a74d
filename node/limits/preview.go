package limits

import (
	"cmp"
	"sort"
)

// A Change is the difference that a command makes to one limit or override.
type Change struct {
	ID
	Before, After *Entry // nil if the entry is created, or deleted
	Dormant       bool   // Before is a dormant override
}

// Preview returns the changes that Apply would make now, sorted by ID, or the error that it would return. Dormant
// overrides that would apply again are among them. It changes nothing.
func (r *Registry) Preview(file []byte, prune bool) ([]Change, error) {
	wanted, err := r.parse(file)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	now := r.set
	edits, err := r.prepare(FromCommand, "", applying(wanted, now, prune))
	r.mu.Unlock()
	if err != nil {
		return nil, err
	}
	next, compared := now.With(edits), map[string]bool{}
	findNext := next.viewer()
	var changes []Change
	for i := range edits {
		if name := edits[i].Limit; !compared[name] {
			compared[name] = true
			changes = append(changes, changesOf(name, now, next, findNext)...)
		}
	}
	sort.Slice(changes, func(i, j int) bool {
		a, b := &changes[i], &changes[j]
		return byID(cmp.Or(a.After, a.Before), cmp.Or(b.After, b.Before)) < 0
	})
	return changes, nil
}

// changesOf compares a limit and its overrides in two sets. A key that only becomes a digest is no change.
func changesOf(name string, now, next *Set, findNext func(ID) *Entry) (changes []Change) {
	existed := map[ID]bool{}
	for before := range now.EntriesOf(name) {
		after := findNext(before.ID)
		existed[cmp.Or(after, before).ID] = true
		if after == nil || after.Terms != before.Terms {
			changes = append(changes, Change{ID: cmp.Or(after, before).ID, Before: before, After: after})
		}
	}
	for _, before := range now.dormant(name) {
		after, l := findNext(before.ID), next.limits[name]
		stays := next.written(ID{name, l.entry.overrideKey(before.Key)})
		if after != nil && !existed[after.ID] || after == nil && (stays == nil || !l.isDormant(stays)) {
			changes = append(changes, Change{ID: cmp.Or(after, before).ID, Before: before, After: after, Dormant: true})
			existed[cmp.Or(after, before).ID] = true
		}
	}
	for after := range next.EntriesOf(name) {
		if !existed[after.ID] {
			changes = append(changes, Change{ID: after.ID, After: after})
		}
	}
	return changes
}
