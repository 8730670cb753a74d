package limits

import (
	"encoding/json"
	"iter"
	"slices"
	"time"
)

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
				if _, e := l.boostsOf(key); e != nil && l.counts(&o.entry) {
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

// viewer is finder for what Find returns.
func (s *Set) viewer() func(ID) *Entry {
	find := s.finder()
	return func(id ID) *Entry { return s.view(id, find(id)) }
}

// view returns what callers see of an ID with this stored entry, which may be nil.
func (s *Set) view(id ID, stored *Entry) *Entry {
	l := s.limits[id.Limit]
	if id.Key == "" || l == nil || l.rule == nil || l.layers == nil && (stored == nil || stored.Extras == Extras{}) {
		return stored
	}
	boosts, top := l.boostsOf(id.Key)
	var temporary, permanent *Terms
	if stored != nil {
		temporary, permanent = stored.parts(s.Now())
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
	if temporary != nil && temporary.Extras.Terms().expiry() > boosts[len(boosts)-1].Extras.Terms().expiry() {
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
	then := e.following()
	if then == nil {
		return nil
	}
	next := *e
	next.Terms = *then
	return &next
}

// Resumed returns the longer temporary overrides that apply, in this order, between the expiry of an override and its then.
func (t *Terms) Resumed() []Terms { return t.Extras.Terms().boosts(0) }

// asWritten returns the terms without those that are resumed, which no file or command names.
func (t Terms) asWritten() Terms {
	if x := t.Extras.Terms(); x.Boosts != "" {
		x.Boosts = ""
		t.Extras = extrasOf(x)
	}
	return t
}

// fields returns all fields of a limit or an override.
func (t *Terms) fields() Spec {
	s, x := t.spec(), t.Extras.Terms()
	s.Secret, s.Shadow = t.Secret, t.Shadow
	for to, text := range map[**string]string{
		&s.Timezone: t.Timezone, &s.Hold: t.Hold, &s.OnFailure: t.OnFailure, &s.MaxWait: x.MaxWait, &s.Lockout: x.Lockout,
		&s.Plans: x.Plans, &s.KeepUsage: x.KeepUsage, &s.NotifyAt: x.NotifyAt, &s.Expires: x.Expires, &s.Then: x.Then,
	} {
		if text != "" {
			*to = &text
		}
	}
	if t.Identify != "" {
		s.Identify = new("header:" + t.Identify)
	}
	if x.PlanFrom != "" {
		s.PlanFrom = new("header:" + x.PlanFrom)
	}
	return s
}
