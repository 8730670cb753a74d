package bucket

import (
	"cmp"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// Usage that an operator has discarded may still be on any disk or replica. So the store does not delete it once, but recognizes
// it wherever a bucket is used: in a take, a merge, a report and the sweep.

// FollowErasures registers a function that says which buckets of a quota were discarded. It is called while a partition is locked.
//
// The function gets a bucket's limit. Buckets that were idle since the Unix time before are discarded, or none if that is 0. isRetired
// says that the limit has not returned to these periods, so that later usage in them is discarded too.
func (s *Store) FollowErasures(find func(name string, l Limit) (before int64, isRetired bool)) {
	s.findErasure.Store(&find)
}

// An erasure is what FollowErasures says about one bucket.
type erasure struct {
	before    int64
	isRetired bool
}

func (s *Store) erasureOf(b *algo.Cell) (e erasure) {
	find := cmp.Or(s.parent, s).findErasure.Load()
	if r := b.Rule.Value(); find != nil && r.IsQuota() {
		e.before, e.isRetired = (*find)(r.Name, Limit(r.Limit))
	}
	return e
}

// covers reports whether a bucket must be emptied instead of carrying its usage over to the next limit. One that has the current
// version of a limit in use is never emptied, so a wrong clock cannot make each take erase the one before.
func (e erasure) covers(b *algo.Cell, next Limit, version uint64) bool {
	switch own := b.Rule.Value(); {
	case e.before == 0:
		return false
	case e.isRetired:
		return b.IdleSince(e.before) || next.Kind() != Limit(own.Limit).Kind()
	default:
		return version > own.Version && b.IdleSince(e.before)
	}
}

// isErased reports whether a bucket's next check would empty it.
func (s *Store) isErased(key func() string, b *algo.Cell) bool {
	e := s.erasureOf(b)
	if e.before == 0 {
		return false
	}
	t := s.nextTake(key(), b)
	return e.covers(b, t.Limit, t.Version)
}

// dropErased removes the discarded buckets from a partition of a stash. After a rollback, it could send them to an owner that knows no erasures.
func (s *Store) dropErased(partition int) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for i := len(sh.entries) - 1; i >= 0; i-- {
		if b := &sh.entries[i]; s.isErased(b.key, &b.Cell) {
			sh.remove(i)
			s.replicaKeys.Add(-1)
			sh.writer = 0 // the counters of one id must never restart from zero
		}
	}
}

// eraseBefore empties a discarded bucket that is about to meet another version of its limit, and reports whether it has.
func (s *Store) eraseBefore(b *algo.Cell, next Limit, version uint64, now calendar.Moment) bool {
	own := b.Rule.Value()
	isSame := own.Version == version && Limit(own.Limit) == next
	if isSame || !s.erasureOf(b).covers(b, next, version) {
		return false
	}
	*b = algo.NewCell(unique.Make(algo.Rule{Limit: algo.Limit(next), Version: version, Name: own.Name, Writer: own.Writer}), b.LongKey())
	b.Fill(now)
	return true
}

// eraseBeforeMerge empties whichever of two versions of a bucket was discarded, and reports whether that is a.
func (s *Store) eraseBeforeMerge(key string, a, b *algo.Cell, now calendar.Moment) bool {
	ofA, ofB := a.Rule.Value(), b.Rule.Value()
	if s.eraseBefore(a, Limit(ofB.Limit), ofB.Version, now) {
		return true
	}
	s.eraseBefore(b, Limit(ofA.Limit), ofA.Version, now)
	// b may come from a node with outdated limits, so that only the current ones show the discard.
	if !s.isErased(func() string { return key }, a) {
		return false
	}
	*a = algo.NewCell(a.Rule, a.LongKey())
	a.Fill(now)
	return true
}

// SpansEdit reports whether Join would merge a state with a quota's bucket that has another version of the limit. The result of
// that merge depends on FollowErasures.
func (s *Store) SpansEdit(partition int, st *State) bool {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i := sh.find(s.hash(st.Key), st.Name, st.Key)
	if i < 0 {
		return false
	}
	own := sh.entries[i].Rule.Value()
	return own.IsQuota() && own.Version != st.Version
}
