package bucket

import "time"

// The sweep visits some shards in each tick and gets round all of them within sweepRound. It locks one shard
// at a time.
const (
	sweepTick  = 200 * time.Millisecond
	sweepRound = 20 * time.Second
)

// Sweep visits the given number of shards, starting after those of the last call. It drops each bucket that
// is full and no tombstone, and each one that never refills and got no check for IdleTTL. It returns how many it dropped.
func (s *Store) Sweep(shards int) int {
	s.clock.catchUp()
	dropped := 0
	for range min(shards, len(s.shards)) {
		at := int((s.cursor.Add(1) - 1) % uint64(len(s.shards)))
		dropped += s.sweepShard(&s.shards[at])
	}
	return dropped
}

func (s *Store) sweepShard(sh *shard) int {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.role != holding {
		return 0 // a frozen partition must not change, and the holder decides what a copy drops
	}
	now, dropped, current := s.now(), 0, s.current.Load()
	// It goes backwards: removal moves the last bucket, which was already visited, into the gap.
	for i := len(sh.entries) - 1; i >= 0; i-- {
		b := &sh.entries[i]
		if l := b.rule.Value().Limit; current != nil && l.kind().endsSoon(l, b.level, now) {
			sh.prolong(i, *current, now)
		}
		l := b.rule.Value().Limit
		lossless := b.over(l, now)
		if !lossless && (l.Refills() || now.mono-b.level.at < s.idleTTL) {
			continue
		}
		if b.locked(now) {
			continue
		}
		if lossless && b.remembers(now) {
			sh.dropUsage(i, now)
			continue
		}
		s.count(b, now)
		sh.drop(i, now.mono)
		s.keys.Add(-1)
		dropped++
	}
	return dropped
}

// dropUsage refreshes the full bucket at position i, unless its history is needed. Like a dropped bucket, a tombstone then has
// no expired usage that an edit could bring back.
func (s *shard) dropUsage(i int, now moment) {
	b := &s.entries[i]
	if needed, _ := b.retains(now); needed || b.deficit() == 0 {
		return
	}
	defer s.resized(i, s.size(i))
	if b.kind().refresh(s, i, now) {
		s.note(i, now.mono, true)
	}
}
