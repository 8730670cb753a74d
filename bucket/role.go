package bucket

import (
	"errors"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// Take returns these errors when it has decided nothing and charged nothing.
var (
	// ErrNotHeld says that this node does not own the partition. It has at most a replica of it.
	ErrNotHeld = errors.New("the partition is not held here")
	// ErrFrozen says that the partition decides nothing for a moment. Either it is being handed over to another node,
	// or this process has stalled and must first find out whether another node has taken over.
	ErrFrozen = errors.New("the partition is frozen")
)

// role is what this node does with a partition. Only a shard with roleOwner decides checks.
type role uint8

const (
	roleOwner   role = iota
	roleFrozen       // owned, but deciding no checks, as during a handover; only merges change the buckets
	roleReplica      // another node owns the partition; any buckets here are a replica
)

// Hold makes this store the owner of a partition. It starts deciding from the buckets that it has.
func (s *Store) Hold(partition int) { s.setRole(partition, roleOwner) }

// Freeze stops decisions for a partition and keeps its buckets unchanged. Checks get ErrFrozen, and their
// callers wait.
func (s *Store) Freeze(partition int) { s.setRole(partition, roleFrozen) }

// Release gives up the ownership of a partition. Its buckets stay, as a replica.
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
		sh.markAllUnsaved() // so that the log on disk records this node as the owner of the buckets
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

// Tick is a heartbeat that shows that this process is running. If the last tick is older than MaxGap, the process has
// stalled, and other nodes may have declared it dead and taken over its partitions. The store then stops deciding and
// Tick returns false, until Restart is called.
func (s *Store) Tick() bool {
	now := s.now().Mono
	if s.stalled(now) {
		return false
	}
	// If the process stalls right here, an old time is stored, so the stall is still detected.
	s.lastTick.Store(now)
	return true
}

// Restart lets the store decide again after a stall: see Tick.
func (s *Store) Restart() { s.lastTick.Store(s.now().Mono) }

// IgnoreGaps sets whether the store keeps deciding after a stall, which is safe if there is no other node that could
// have taken over. Tick still reports the stall.
func (s *Store) IgnoreGaps(ignore bool) { s.ignoresStalls.Store(ignore) }

func (s *Store) stalled(now int64) bool {
	return s.maxGap > 0 && now-s.lastTick.Load() > s.maxGap
}

// checkDeciding returns nil if the shard may decide checks now, and otherwise the error for them. The caller holds the
// lock.
func (s *Store) checkDeciding(sh *shard, now calendar.Moment) error {
	switch {
	case sh.role == roleReplica:
		return ErrNotHeld
	case sh.role == roleFrozen, s.stalled(now.Mono) && !s.ignoresStalls.Load():
		return ErrFrozen
	}
	return nil
}

// keyCount returns the counter for the buckets of all shards with role r.
func (s *Store) keyCount(r role) *keyCounter {
	if r == roleReplica {
		return &s.replicaKeys
	}
	return &s.keys
}
