package limits

import (
	"iter"
	"slices"
)

// deletions returns the edits that delete a limit with its overrides, or one override with its aliases.
func deletions(now *Set, id ID) []Entry {
	e := Entry{ID: id, Terms: Terms{Deleted: true}}
	if id == (ID{Limit: DefaultName}) {
		e.Terms, e.Origin = builtIn, FromNobody
	}
	entries := []Entry{e}
	l := now.limits[id.Limit]
	if l == nil {
		return entries
	}
	keys, usual := l.aliasesOf(id.Key), CanonicalValue(l.entry.Identify, id.Key)
	if id.Key == "" {
		keys = slices.Collect(l.overrides.keys)
	} else if usual != id.Key {
		entries = append(entries, Entry{ID: ID{id.Limit, usual}, Terms: Terms{Deleted: true}}) // see limit.newest
	}
	for _, key := range keys {
		if key != id.Key && key != usual && !l.overrides.get(key).entry.Deleted {
			entries = append(entries, Entry{ID: ID{id.Limit, key}, Terms: Terms{Deleted: true}})
		}
	}
	return entries
}

// missing returns the edits that delete all present entries which are among from but not in the set to.
func missing(from iter.Seq[*Entry], to, now *Set) []Entry {
	var entries []Entry
	find := to.finder()
	for e := range from {
		gone := find(e.ID) == nil
		withLimit := e.Key != "" && to.stored(ID{Limit: e.Limit}) == nil
		if gone && !withLimit {
			entries = append(entries, deletions(now, e.ID)...)
		}
	}
	return entries
}

// applying returns the edits that give the set now the entries of the set wanted, and with prune no others.
func applying(wanted, now *Set, prune bool) (entries []Entry) {
	for e := range wanted.allStored() {
		switch old, is := now.Find(e.ID), e.unexpired(now.Now()); {
		case old != nil && old.Terms == e.Terms:
		case is == nil && old != nil:
			entries = append(entries, deletions(now, e.ID)...)
		case is != nil && (e.Origin != FromNobody || prune) && (old == nil || old.asWritten() != is.Terms):
			entries = append(entries, *is)
		}
	}
	if prune {
		entries = slices.Concat(entries, missing(now.Entries(), wanted, now), unwantedDormant(now, wanted))
	}
	return entries
}

// differences returns a change for each limit and override that differs between two limits files. The set now has
// the present limits: a deletion includes the overrides that were added to them since. fileEdits decides which count.
func differences(from, to, now *Set) []Entry {
	changes, find := missing(from.allStored(), to, now), from.finder()
	for e := range to.allStored() {
		if old := find(e.ID); old == nil || old.Terms != e.Terms {
			changes = append(changes, *e)
		}
	}
	return now.concealed(changes)
}

// leftovers returns the edits that delete old overrides of a limit that is made again after a command deleted it.
// Another node may have made such an override at the moment of the deletion. It was not visible since, and
// must not come back.
func leftovers(now *Set, made []Entry) []Entry {
	wanted := map[ID]bool{}
	for i := range made {
		wanted[made[i].ID] = true
	}
	var entries []Entry
	for _, e := range made {
		l := now.limits[e.Limit]
		if e.Key != "" || e.Deleted || l == nil || !l.isRemoved() {
			continue
		}
		for key, o := range l.overrides.all {
			if id := (ID{e.Limit, key}); !o.entry.Deleted && !wanted[id] {
				entries = append(entries, Entry{ID: id, Terms: Terms{Deleted: true}})
			}
		}
	}
	return entries
}
