package limits

import "maps"

// A limit that denies or allows everything has no buckets, but charges, refunds and releases must still reach those that it had.
// So its last entry with buckets accompanies its edit in messages and journals, for nodes that start or join meanwhile.
//
// That entry cannot be a field of the edit: older releases take an edit with an unknown field and no amount for a later kind of
// limit, and skip it.

// Hidden returns the last rule with buckets of a limit that an edit has closed or made unlimited, or nil.
func (s *Set) Hidden(name string) *Rule {
	e := s.hiddenEntry(name)
	if e == nil {
		return nil
	}
	return e.ruleFor(e, e.catalog(), s.onFailure)
}

func (s *Set) hiddenEntry(name string) *Entry {
	if e := s.stored(ID{Limit: name}); e == nil || !e.hides() {
		return nil
	}
	if e := s.limits[name].unhidden; e != nil && !e.Deleted {
		return e
	}
	return nil
}

// hides reports whether a limit with these terms denies or allows everything.
func (t *Terms) hides() bool { return !t.Deleted && t.kindOf() == "" }

// noteUnhidden keeps the newest entry of the limit itself that has buckets, or is a deletion.
func (l *limit) noteUnhidden(e *Entry) {
	if e.Key == "" && !e.hides() && (l.unhidden == nil || e.replaces(l.unhidden)) {
		l.unhidden = new(*e)
	}
}

// withHidden returns the set with the hidden entries of a message.
func (s *Set) withHidden(entries []Entry) *Set {
	if len(entries) == 0 {
		return s
	}
	next := *s
	next.limits = maps.Clone(s.limits)
	for i := range entries {
		l := next.limits[entries[i].Limit].clone()
		l.clock = s.clock
		l.noteUnhidden(&entries[i])
		next.limits[entries[i].Limit] = l
	}
	return &next
}

// hiddenBy returns the entries that accompany edits.
func (s *Set) hiddenBy(edits []Entry) (all []Entry) {
	for i := range edits {
		if edits[i].Key != "" {
			continue
		}
		if e := s.hiddenEntry(edits[i].Limit); e != nil {
			all = append(all, Entry{ID: e.ID, Terms: e.Terms, Time: e.Time, Version: max(e.Version, 1)}) // an edit has to have one
		}
	}
	return all
}
