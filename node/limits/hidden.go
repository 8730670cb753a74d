package limits

import (
	"maps"
)

// A limit that denies or allows everything has no buckets, but charges, refunds and releases must still reach the
// buckets that it had before. So the functions below keep its last definition with buckets (the hidden entry), which
// accompanies its edit in messages and journals, for nodes that start or join in the meantime.
//
// That earlier definition cannot be a field of the edit. Older releases take an edit with an unknown field and no
// parameters for a kind of limit from a later release, and skip it.

// Hidden returns the rule that a limit had before an edit blocked it or made it unlimited, or nil if there is none.
// Charges, refunds and releases use it to reach the buckets from that time. For a quota of 0, it is that quota with one token.
func (s *Set) Hidden(name string) *Rule {
	if r := s.Resolve(name, ""); r != nil && isClosed(r.Limit) {
		withBuckets := *r
		withBuckets.Limit = storable(r.Limit)
		return &withBuckets
	}
	e := s.hiddenEntry(name)
	if e == nil {
		return nil
	}
	return e.ruleFor(e, e.catalog(), s.onFailure)
}

func (s *Set) hiddenEntry(name string) *Entry {
	if e := s.stored(ID{Limit: name}); e == nil || !e.hasNoBuckets() {
		return nil
	}
	if e := s.limits[name].lastWithBuckets; e != nil && !e.Deleted {
		return e
	}
	return nil
}

// hasNoBuckets reports whether a limit with these terms denies or allows everything, so that it needs no buckets.
func (t *Terms) hasNoBuckets() bool { return !t.Deleted && t.kindOf() == "" }

// trackLastWithBuckets updates l.lastWithBuckets, the newest entry of the limit itself that is neither blocked nor
// unlimited. A deletion counts too, so that a deleted definition is not used again.
func (l *limit) trackLastWithBuckets(e *Entry) {
	if e.Key == "" && !e.hasNoBuckets() && (l.lastWithBuckets == nil || e.replaces(l.lastWithBuckets)) {
		l.lastWithBuckets = new(*e)
	}
}

// withHidden returns a copy of the set that also knows the given entries: the definitions that limits had before they
// were blocked or made unlimited. Set.Hidden returns them.
func (s *Set) withHidden(entries []Entry) *Set {
	if len(entries) == 0 {
		return s
	}
	next := *s
	next.limits = maps.Clone(s.limits)
	for i := range entries {
		l := next.limits[entries[i].Limit].clone()
		l.clock = s.clock
		l.trackLastWithBuckets(&entries[i])
		next.limits[entries[i].Limit] = l
	}
	return &next
}

// hiddenBy returns, for each limit in edits that now denies or allows everything, the definition that it had before.
// These are sent along with the edits, so that other nodes can still apply refunds and releases to the old buckets.
func (s *Set) hiddenBy(edits []Entry) (all []Entry) {
	for i := range edits {
		if edits[i].Key != "" {
			continue
		}
		if e := s.hiddenEntry(edits[i].Limit); e != nil {
			// The version is at least 1, since the receiver rejects version 0.
			all = append(all, Entry{ID: e.ID, Terms: e.Terms, Time: e.Time, Version: max(e.Version, 1)})
		}
	}
	return all
}
