package bucket

import (
	"cmp"
	"math"
	"slices"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// Join merges other versions of buckets, such as those from the other side of a network partition, into an owned
// partition or a replica. It is idempotent, and the order in which versions arrive does not matter: see
// docs/internals/merging.md. It returns the number of buckets for which it could not determine the usage that both
// versions share. For those, one of the two amounts counts instead of their sum.
func (s *Store) Join(partition int, states []State) (inexact int) {
	sh, own := &s.shards[partition], ledger.Writer(s.Writer(partition))
	for _, st := range states {
		if st.Empty() || own.Supersedes(ledger.Writer(st.Writer)) {
			continue
		}
		now := s.now()
		if st.Writer == 0 {
			st.Writer = WritersUntil(time.Unix(0, now.Clock.UnixNano()))
		}
		other := algo.NewCell(unique.Make(st.rule()), "")
		other.Import(st.cell(), now)
		isEmpty := other.Full(now) && !other.Needed(now)
		if isEmpty || s.isErased(func() string { return st.Key }, &other) {
			continue
		}
		s.update(sh, &st, func(b *entry, now calendar.Moment) algo.Change {
			rule := b.Rule
			erased := s.eraseBeforeMerge(st.Key, &b.Cell, &other, now)
			b.PreferBilled(&other, func(version *algo.Cell) algo.Limit { return algo.Limit(s.nextTake(st.Key, version).Limit) }, now)
			c, exact := b.Join(other, now)
			if b.Rule != rule || erased {
				c.Scope = algo.AllChanged
			}
			if !exact {
				inexact++
			}
			return c
		})
	}
	return inexact
}

// nextTake returns a peek with the limit that a version of a bucket would get with its next check: see FollowEdits.
func (s *Store) nextTake(key string, b *algo.Cell) Take {
	r := b.Rule.Value()
	t := Take{Name: r.Name, Key: key, Limit: Limit(r.Limit), Version: r.Version}
	if current := cmp.Or(s.parent, s).currentLimit.Load(); current != nil {
		(*current)(&t)
	}
	return t
}

// update calls f to change the bucket with the name and key of st. If there is none, it first inserts a full one.
func (s *Store) update(sh *shard, st *State, f func(*entry, calendar.Moment) algo.Change) {
	defer s.enforceBudget()
	hash := s.hash(st.Key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i := sh.find(hash, st.Name, st.Key)
	for i < 0 {
		role := sh.role
		sh.mu.Unlock()
		s.reserveForTransfer(role) // eviction may lock any shard, so this one must be unlocked
		sh.mu.Lock()
		i = sh.find(hash, st.Name, st.Key)
		if i >= 0 || sh.role != role {
			s.keyCount(role).Add(-1)
			continue
		}
		fresh := s.newTransferredEntry(hash, st)
		fresh.Fill(s.now())
		sh.insert(fresh)
		i = len(sh.entries) - 1
	}
	sh.transform(i, s.now(), f)
}

// JoinInto merges a partition into that of another store, as [Store.Join] does. Calls for the same two stores must
// not overlap, since it locks both.
func (s *Store) JoinInto(partition int, to *Store) (inexact int) {
	if s.cloneInto(partition, to) {
		to.enforceBudget()
		return 0
	}
	states, _ := s.Export(partition, -1, math.MaxInt, nil)
	return to.Join(partition, states)
}

// cloneInto is a fast path of JoinInto that copies the buckets into an empty partition of a stash (a store for buckets
// that await merging), and reports whether that was possible. It matters because thousands of partitions may be set
// aside at once.
func (s *Store) cloneInto(partition int, stash *Store) bool {
	from, to := &s.shards[partition], &stash.shards[partition]
	from.mu.Lock()
	defer from.mu.Unlock()
	to.mu.Lock()
	defer to.mu.Unlock()
	n := int64(len(from.entries))
	isEmptyReplica := to.role == roleReplica && len(to.entries) == 0
	fits := stash.elastic || stash.replicaKeys.Load()+n <= stash.maxKeys
	if s.seed != stash.seed || !isEmptyReplica || !fits {
		return false
	}
	stash.replicaKeys.Add(n)
	to.entries, to.index = make([]entry, n), slices.Clone(from.index)
	for i, b := range from.entries {
		b.Cell = b.Clone()
		to.entries[i] = b
	}
	to.recount()
	to.unsaved = from.unsaved // the other buckets are on disk already
	return true
}
