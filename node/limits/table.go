package limits

import "maps"

// A table has the overrides or the layers of a limit by key, with deleted ones. Each edit works on a clone, which copies only
// the recent changes. The zero value is an empty table.
type table[T any] struct {
	settled map[string]*T // shared with clones, and never changed
	recent  map[string]*T // nil stands for a key that was removed
}

type overrideTable = table[override]

// mostRecent is how many changes a table collects before it copies all values.
const mostRecent = 512

func (t table[T]) clone() table[T] { return table[T]{t.settled, maps.Clone(t.recent)} }

func (t table[T]) get(key string) *T {
	if o, ok := t.recent[key]; ok {
		return o
	}
	return t.settled[key]
}

// set stores a value, or removes the key if o is nil.
func (t *table[T]) set(key string, o *T) {
	if t.recent == nil {
		t.recent = map[string]*T{}
	}
	t.recent[key] = o
}

// settle ends an edit.
func (t *table[T]) settle() {
	if len(t.recent) > mostRecent {
		*t = table[T]{settled: maps.Collect(t.all)}
	}
}

func (t table[T]) all(yield func(string, *T) bool) {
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

func (t table[T]) keys(yield func(string) bool) {
	t.all(func(key string, _ *T) bool { return yield(key) })
}
