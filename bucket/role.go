package bucket

import (
	"errors"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// Take returns these errors when it has decided nothing and charged nothing.
var (
	// ErrNotHeld says that another node decides for the partition. This node has at most a copy of it.
	ErrNotHeld = errors.New("the partition is not held here")
	// ErrFrozen says that the partition decides nothing for a moment: it is moving to another node, or this
	// process has stood still and must first ask whether another node has taken over.
	ErrFrozen = errors.New("the partition is frozen")
)

// role is what a node does with a partition. Only a shard in the role holding decides.
type role uint8

const (
	roleOwner   role = iota
	roleFrozen       // decides nothing; only Merge changes the buckets
	roleReplica      // another node decides; the buckets, if there are any, are a copy
)

// Hold makes a partition decide, starting with the buckets that it has.
func (s *Store) Hold(partition int) { s.setRole(partition, roleOwner) }

// Freeze stops decisions for a partition and keeps its buckets unchanged. Checks get ErrFrozen, and their
// callers wait.
func (s *Store) Freeze(partition int) { s.setRole(partition, roleFrozen) }

// Release stops decisions for a partition. Its buckets become a copy.
func (s *Store) Release(partition int) { s.setRole(partition, roleReplica) }

func (s *Store) setRole(partition int, r role) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if n := int64(len(sh.entries)); (sh.role == roleReplica) != (r == roleReplica) {
		if r == roleReplica {
			s.keys.Add(-n)
			s.replicaKeys.Add(n)
		} else {
			s.replicaKeys.Add(-n)
			s.keys.Add(n)
		}
	}
	if sh.role == roleFrozen && r != roleFrozen {
		s.frozenShards.Add(-1)
	} else if sh.role != roleFrozen && r == roleFrozen {
		s.frozenShards.Add(1)
	}
	s.byteCount(sh.role).Add(-sh.account.bytes)
	s.byteCount(r).Add(sh.account.bytes)
	if sh.role == roleReplica && r != roleReplica {
		s.budget.billed.add(sh.account.billed, 1)
		sh.markAllUnsaved() // so that the log names this node as the owner
	} else if sh.role != roleReplica && r == roleReplica {
		s.budget.billed.add(sh.account.billed, -1)
	}
	sh.role, sh.sender = r, 0
	if r == roleOwner {
		s.setMarked(partition, false)
	}
	if r == roleReplica {
		sh.writer = 0
	}
}

// Tick says that this process is running. If the last tick is longer ago than MaxGap, the store decides
// nothing, since other nodes may believe that this process has ended and decide in its place. Tick then
// returns false, and only Restart lets the store decide again.
func (s *Store) Tick() bool {
	now := s.now().Mono
	if s.stalled(now) {
		return false
	}
	// If the process is stopped right here, an old time is stored, so the store still notices the gap.
	s.lastTick.Store(now)
	return true
}

// Restart lets the store decide again after a gap.
func (s *Store) Restart() { s.lastTick.Store(s.now().Mono) }

// IgnoreGaps says whether the store goes on deciding after a gap, since there is no other node that could have taken over.
// Tick reports the gap all the same.
func (s *Store) IgnoreGaps(ignore bool) { s.ignoresStalls.Store(ignore) }

func (s *Store) stalled(now int64) bool {
	return s.maxGap > 0 && now-s.lastTick.Load() > s.maxGap
}

// checkDeciding returns the error for a check if the shard does not decide now, or nil. The caller holds the lock.
func (s *Store) checkDeciding(sh *shard, now calendar.Moment) error {
	switch {
	case sh.role == roleReplica:
		return ErrNotHeld
	case sh.role == roleFrozen, s.stalled(now.Mono) && !s.ignoresStalls.Load():
		return ErrFrozen
	}
	return nil
}

// keyCount returns the counter for buckets of shards in a role.
func (s *Store) keyCount(r role) *keyCounter {
	if r == roleReplica {
		return &s.replicaKeys
	}
	return &s.keys
}
