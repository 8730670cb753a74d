package bucket

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// Join merges other copies of buckets into an owned partition or a replica. Join is idempotent, and the order in which
// copies arrive does not matter: see the package comment. It returns for how many buckets the common part was not
// known, so that one of the amounts counts instead of their sum.
func (s *Store) Join(partition int, states []State) (inexact int) {
	sh, own := &s.shards[partition], s.Writer(partition)
	for _, st := range states {
		if st.Empty() || own.supersedes(st.Writer) {
			continue
		}
		now := s.now()
		if st.Writer == 0 {
			st.Writer = WritersUntil(time.Unix(0, now.clock.now()))
		}
		other := newEntry(s.hash(st.Key), st.rule(), st.Key)
		held := other.load(&st, now)
		if other.over(st.Limit, now) && !other.remembers(now) {
			continue
		}
		s.update(sh, &st, func(i int, now moment) {
			if !sh.joinBucket(i, other, held, now) {
				inexact++
			}
		})
	}
	return inexact
}

// update calls f with the lock held, and with the position of the refilled bucket that a state names. A missing
// bucket is added as a full one.
func (s *Store) update(sh *shard, st *State, f func(i int, now moment)) {
	defer s.shed()
	hash := s.hash(st.Key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i := sh.find(hash, st.Name, st.Key)
	for i < 0 {
		role := sh.role
		sh.mu.Unlock()
		s.reserveForTransfer(role) // it may lock any shard
		sh.mu.Lock()
		if i = sh.find(hash, st.Name, st.Key); i >= 0 || sh.role != role {
			s.places(role).Add(-1)
			continue
		}
		fresh := s.transferred(hash, st)
		fresh.level = full(st.Limit, s.now())
		sh.insert(fresh)
		i = len(sh.entries) - 1
	}
	defer sh.resized(i, sh.size(i))
	now := s.now()
	if sh.entries[i].kind().refresh(sh, i, now) {
		sh.note(i, now.mono, true)
	}
	f(i, now)
}

// joinBucket merges another copy, which has these leases, into the bucket at position i.
func (s *shard) joinBucket(i int, other entry, held leases, now moment) (exact bool) {
	b := &s.entries[i]
	before := s.state(i, now)
	id := bucketID{before.Name, before.Key}
	other.refill(now)
	b.agreeOnPeriod(&other, now)
	mine, theirs := b.ledger(now), other.ledger(now)
	history, otherHistory := b.history(), other.history()
	mine.held, mine.released = s.held[id], b.released()
	theirs.held, theirs.released = held, other.released()
	reserved := max(b.level.reserved(b.rule.Value().Limit), other.level.reserved(other.rule.Value().Limit))
	if other.obeysNewer(b) {
		b.rule, other.rule = other.rule, b.rule
		b.level, mine, theirs, history, otherHistory = other.level, theirs, mine, otherHistory, history
	}
	l, old := b.rule.Value().Limit, other.rule.Value().Limit
	theirs.convert(old, l) // the other copy may have missed an edit
	old.kind().retime(theirs.held, old, l)
	theirs = old.kind().outdate(theirs, old, l, now)
	exact = mine.join(theirs)
	written := max(b.written(), other.written())
	if l.kind() == old.kind() {
		history = l.kind().joinHistory(history, otherHistory, now)
	}
	b.clearLedger()
	b.setHistory(history)
	b.setLock(b.lock().join(other.lock()).current(now))
	l.kind().merge(s, i, id, mine, written, now)
	b.setLedger(mine)
	if reserved > 0 && l != old && l.n > 0 && mine.reset == 0 { // a copy has missed an edit
		b.level.units = min(b.level.units, l.behind(reserved))
	}
	if b.level = l.kind().absorb(*b, old, now); s.tracked != 0 && s.state(i, now) != before {
		s.note(i, now.mono, true)
	}
	return exact
}

// obeysNewer reports whether the limit of b replaces that of another copy. Limits from files all have one version, and so
// have the plans of a limit.
func (b *entry) obeysNewer(other *entry) bool {
	r, o := b.rule.Value(), other.rule.Value()
	if wins := r.kind().outranks(r.Limit, o.Limit); r.version == o.version && (wins || o.kind().outranks(o.Limit, r.Limit)) {
		return wins
	}
	return cmp.Or(cmp.Compare(r.version, o.version), cmp.Compare(r.writer, o.writer), cmp.Compare(b.written(), other.written())) > 0
}

// JoinInto merges a partition into that of another store, as [Store.Join] does. Calls for the same two stores must
// not overlap, since it locks both.
func (s *Store) JoinInto(partition int, to *Store) (inexact int) {
	if s.cloneInto(partition, to) {
		to.shed()
		return 0
	}
	states, _ := s.Export(partition, -1, math.MaxInt, nil)
	return to.Join(partition, states)
}

// cloneInto is a shortcut for an empty partition of a stash. Thousands of partitions may be set aside at once.
func (s *Store) cloneInto(partition int, stash *Store) bool {
	from, to := &s.shards[partition], &stash.shards[partition]
	from.mu.Lock()
	defer from.mu.Unlock()
	to.mu.Lock()
	defer to.mu.Unlock()
	n := int64(len(from.entries))
	if s.seed != stash.seed || to.role != copied || len(to.entries) > 0 || !stash.elastic && stash.copies.Load()+n > stash.maxKeys {
		return false
	}
	stash.copies.Add(n)
	to.entries, to.index, to.held = make([]entry, n), slices.Clone(from.index), maps.Clone(from.held)
	for i, b := range from.entries {
		to.entries[i] = b.detached()
	}
	for id, held := range to.held {
		to.held[id] = slices.Clone(held)
	}
	to.recount()
	return true
}
