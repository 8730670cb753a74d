package limits

import (
	"iter"
	"maps"
	"slices"
)

// An override is dormant while its limit is missing or has another kind. It applies again when the limit returns, and
// only a command deletes it.

// isDormant reports whether an override of the limit is dormant.
func (l *limit) isDormant(e *Entry) bool {
	return !e.Deleted && !l.superseded[e.Key] && !l.isRemoved() && (l.rule == nil || !l.counts(e))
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

// unwantedDormant returns the edits that delete the dormant overrides which are not in the set wanted.
func unwantedDormant(now, wanted *Set) (entries []Entry) {
	find := wanted.finder()
	for name := range now.Dormant() {
		if whole := (ID{Limit: name}); find(whole) == nil {
			if now.stored(whole) == nil { // a limit in force is deleted with all its overrides anyway
				entries = append(entries, deletions(now, whole)...)
			}
			continue
		}
		for _, e := range now.dormant(name) {
			if find(e.ID) == nil {
				entries = append(entries, deletions(now, e.ID)...)
			}
		}
	}
	return entries
}
