package bucket

import (
	"slices"
	"time"
	"unique"
)

// follows reports whether the bucket takes over the limit of a check in place of its own, which is l.
func (b *entry) follows(t *Take, l Limit, now moment) bool {
	v := b.rule.Value().version
	planned := t.Planned && (t.Version == v || t.Limit.sameParams(l))
	return t.Version > v || t.Limit != l && (t.Own && t.Version == v || t.Replace || planned || b.isTombstone(now))
}

// isTombstone reports whether the bucket is kept only for merges, so that checks should find it like a new one.
func (b *entry) isTombstone(now moment) bool {
	if b.deficit() != 0 || !b.hasLedger() && b.released() == nil && b.lock() == (Lock{}) {
		return false
	}
	needed, _ := b.retains(now)
	return !needed && !b.locked(now)
}

// adopt gives the bucket at position i the limit of a take, and refreshes it. It keeps its leases if the new limit
// counts the same. Changed says that replicas need the whole bucket again, even if its rule is the same.
func (s *shard) adopt(i int, t *Take, now moment) (changed bool) {
	b := &s.entries[i]
	if s.leasesOf(b) != nil {
		s.keep(b.id(), s.leasesUnder(i, t, now))
	}
	end := b.kind().exportTime(b.level)
	b.adopt(t, now)
	return t.Limit.kind().refresh(s, i, now) || b.kind().exportTime(b.level) != end
}

// adopt gives the bucket the limit of a take, and refills it.
func (b *entry) adopt(t *Take, now moment) {
	if b.yields(t, now) {
		b.refill(now) // like a bucket that the sweep has dropped, it has no usage to carry over
	}
	r, c := b.rule.Value(), b.convert(t, now)
	if r.kind() == t.Limit.kind() {
		c = r.kind().inherit(*b, c, *t, now)
	}
	if b.level = c.before; c.ended {
		b.clearLedger()
	}
	var g ledger
	if b.hasLedger() {
		g = b.ledger(now)
		g.convert(r.Limit, c.limit)
	}
	if b.level = c.after; c.fresh {
		b.clearLedger()
	}
	r.Limit, r.version = c.limit, t.Version
	b.rule = unique.Make(r)
	if b.setHistory(c.history); b.hasLedger() {
		b.setLedger(g)
	}
	b.refill(now)
}

// A conversion is what an edit does to a bucket.
type conversion struct {
	before, after level // at the time of the edit, under the old limit and under the new one
	ended         bool  // a period of the old limit had ended by then
	fresh         bool  // no usage is carried over
	limit         Limit // that the bucket gets
	history       History
}

// convert works out the level under the limit of a take, as if the bucket had got it at the time of the edit. What was
// used stays used, unless it is outlived or the new limit counts something else. It changes nothing in the bucket.
func (b *entry) convert(t *Take, now moment) (c conversion) {
	from, l, written := b.rule.Value().Limit, t.Limit, b.written()
	edit := t.editedAt(now, written)
	c.limit = l
	if t.Planned && edit.mono < b.level.at {
		edit = now // the bucket has seen that edit, so this is a change of plan
	}
	if c.before = b.level; !l.kind().continues(*t, from, b.level, now) {
		if c.before, c.ended = from.kind().refill(from, b.level, edit); c.ended {
			written = 0
		}
	}
	switch used := from.capacity() - c.before.units; {
	case l == from:
		c.after = c.before
	case !l.sameUnits(from) || l.kind().outlived(l, from, max(t.Since, written), now):
		c.after, c.fresh = full(l, now), true
	case l.sameParams(from):
		c.after = level{l.capacity() - l.convert(used, from), c.before.at}
	default:
		c.after = l.kind().newLevel(l, l.convert(used, from), edit)
	}
	return c
}

// FollowEdits gives the store a function that sets the current limit of a take's key. It is called with the lock of a
// partition. A bucket adopts an edit with its next take, so without this function the sweep drops the usage of an idle
// key by its old limit, although it counts in a longer period now.
func (s *Store) FollowEdits(current func(*Take)) { s.current.Store(&current) }

// prolong gives the bucket at position i its current limit, if its usage may count for longer under that.
func (s *shard) prolong(i int, current func(*Take), now moment) {
	b := &s.entries[i]
	r := b.rule.Value()
	t := Take{Name: r.name, Key: b.key(), Limit: r.Limit, Version: r.version}
	if current(&t); t.Limit.kind().prolongs(t.Limit, r.Limit) && b.follows(&t, r.Limit, now) {
		defer s.resized(i, s.size(i))
		s.adopt(i, &t, now)
		s.note(i, now.mono, true)
	}
}

// sinceRounding is how much later than Take.Since an edit may have happened.
const sinceRounding = int64(time.Second)

// dated reports whether the time of the edit is known, and does not come from a clock that is ahead.
func (t *Take) dated(now moment) bool {
	return t.Since != 0 && t.Since <= now.clock.now()+sinceRounding
}

// editedAt returns the moment of the edit, or that of a bucket's last write if it is later, or now if it is not known.
func (t *Take) editedAt(now moment, written int64) moment {
	if t.dated(now) {
		now.mono -= max(0, now.clock.now()-max(t.Since+sinceRounding, written))
	}
	return now
}

// postponesEdit reports whether a peek has to work on a copy of the bucket. An edit that the bucket has not seen yet applies
// from its last refill, and carries no usage out of a closed period.
func (b *entry) postponesEdit(t *Take, now moment) bool {
	l := b.rule.Value().Limit
	return l.n > 0 && t.DryCost > 0 || l.billed() && b.level.at <= now.clock.in(l.period())
}

// preview answers a peek with a newer limit and leaves the bucket at position i as it is, unless the kind declines.
func (s *shard) preview(i int, t *Take, now moment, o *Outcome) (ok bool) {
	if *o, ok = t.Limit.kind().preview(s, i, *t, now); ok {
		s.entries[i].lock().answer(t.Limit, t, now, &o.Decision)
	}
	return ok
}

// leasesUnder returns a copy of the leases that the bucket at position i would have after adopting the limit of a take.
func (s *shard) leasesUnder(i int, t *Take, now moment) leases {
	b, l := &s.entries[i], t.Limit
	from := b.rule.Value().Limit
	if !l.sameUnits(from) {
		return nil
	}
	held := slices.Clone(s.leasesOf(b)).after(t.editedAt(now, b.written()).mono)
	l.kind().retime(held, from, l)
	return held.after(now.mono)
}

// afterEdit returns a copy of the bucket that has adopted the limit of a take.
func (b *entry) afterEdit(t *Take, now moment) *entry {
	edited := b.detached()
	edited.adopt(t, now)
	return &edited
}
