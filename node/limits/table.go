package limits

import "maps"

// An overrideTable has the overrides of a limit by key, with deleted ones. Each edit works on a clone, which copies only
// the recent changes. The zero value is an empty table.
type overrideTable struct {
	settled map[string]*override // shared with clones, and never changed
	recent  map[string]*override // nil stands for a key that was removed
}

// mostRecent is how many changes a table collects before it copies all overrides.
const mostRecent = 512

func (t overrideTable) clone() overrideTable { return overrideTable{t.settled, maps.Clone(t.recent)} }

func (t overrideTable) get(key string) *override {
	if o, ok := t.recent[key]; ok {
		return o
	}
	return t.settled[key]
}

// set stores an override, or removes the key if o is nil.
func (t *overrideTable) set(key string, o *override) {
	if t.recent == nil {
		t.recent = map[string]*override{}
	}
	t.recent[key] = o
}

// settle ends an edit.
func (t *overrideTable) settle() {
	if len(t.recent) > mostRecent {
		*t = overrideTable{settled: maps.Collect(t.all)}
	}
}

func (t overrideTable) all(yield func(string, *override) bool) {
	for key, o := range t.recent {
		if o != nil && !yield(key, o) {
			return
		}
	}
	for key, o := range t.settled {
		if _, changed := t.recent[key]; !changed && !yield(key, o) {
			return
		}
	}
}

func (t overrideTable) keys(yield func(string) bool) {
	t.all(func(key string, _ *override) bool { return yield(key) })
}
