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
	holding role = iota
	frozen       // decides nothing; only Merge changes the buckets
	copied       // another node decides; the buckets, if there are any, are a copy
)

// Hold makes a partition decide, starting with the buckets that it has.
func (s *Store) Hold(partition int) { s.setRole(partition, holding) }

// Freeze stops decisions for a partition and keeps its buckets unchanged. Checks get ErrFrozen, and their
// callers wait.
func (s *Store) Freeze(partition int) { s.setRole(partition, frozen) }

// Release stops decisions for a partition. Its buckets become a copy.
func (s *Store) Release(partition int) { s.setRole(partition, copied) }

func (s *Store) setRole(partition int, r role) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if n := int64(len(sh.entries)); (sh.role == copied) != (r == copied) {
		if r == copied {
			s.keys.Add(-n)
			s.copies.Add(n)
		} else {
			s.copies.Add(-n)
			s.keys.Add(n)
		}
	}
	if sh.role == frozen && r != frozen {
		s.frozen.Add(-1)
	} else if sh.role != frozen && r == frozen {
		s.frozen.Add(1)
	}
	s.bytes(sh.role).Add(-sh.account.bytes)
	s.bytes(r).Add(sh.account.bytes)
	if sh.role == copied && r != copied {
		s.budget.billed.add(sh.account.billed, 1)
		sh.markAllUnsaved() // so that the log names this node as the owner
	} else if sh.role != copied && r == copied {
		s.budget.billed.add(sh.account.billed, -1)
	}
	sh.role, sh.sender = r, 0
	if r == holding {
		s.mark(partition, false)
	}
	if r == copied {
		sh.writer = 0
	}
}

// Tick says that this process is running. If the last tick is longer ago than MaxGap, the store decides
// nothing, since other nodes may believe that this process has ended and decide in its place. Tick then
// returns false, and only Restart lets the store decide again.
func (s *Store) Tick() bool {
	now := s.now().Mono
	if s.stoodStill(now) {
		return false
	}
	// If the process is stopped right here, an old time is stored, so the store still notices the gap.
	s.ticked.Store(now)
	return true
}

// Restart lets the store decide again after a gap.
func (s *Store) Restart() { s.ticked.Store(s.now().Mono) }

// IgnoreGaps says whether the store goes on deciding after a gap, since there is no other node that could have taken over.
// Tick reports the gap all the same.
func (s *Store) IgnoreGaps(ignore bool) { s.ignoresGaps.Store(ignore) }

func (s *Store) stoodStill(now int64) bool {
	return s.maxGap > 0 && now-s.ticked.Load() > s.maxGap
}

// refuses returns the error for a check if the shard does not decide now, or nil. The caller holds the lock.
func (s *Store) refuses(sh *shard, now calendar.Moment) error {
	switch {
	case sh.role == copied:
		return ErrNotHeld
	case sh.role == frozen, s.stoodStill(now.Mono) && !s.ignoresGaps.Load():
		return ErrFrozen
	}
	return nil
}

// places returns the counter for buckets of shards in a role.
func (s *Store) places(r role) *counted {
	if r == copied {
		return &s.copies
	}
	return &s.keys
}
