package bucket

import "math/bits"

// Between snapshots, a log on disk records changes to long-lived buckets: quotas that are kept for invoices, and
// quotas, windows and lockouts that last a day or longer. A change only sets two dirty bits. So a check never waits for
// the disk, and a bucket that changes often is read only once for each write of the log.

// TrackUnsaved makes the store record which buckets have to be written to disk again: see Unsaved. That includes
// replicas: after an owner crashes, only they have its last second of usage, and they learn of the crash too late to
// start saving then.
func (s *Store) TrackUnsaved() {
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		sh.tracked |= trackLog
		sh.mu.Unlock()
	}
}

// HasUnsaved reports whether Unsaved may return anything.
func (s *Store) HasUnsaved() (found bool) {
	for i := 0; i < len(s.shards) && !found; i++ {
		sh := &s.shards[i]
		sh.mu.Lock()
		found = sh.unsaved != 0
		sh.mu.Unlock()
	}
	return found
}

// Unsaved appends the long-lived buckets of a partition that have changed or arrived since the last call. With all, it appends
// the unchanged ones too.
func (s *Store) Unsaved(partition int, all bool, into []State) []State {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if all {
		sh.markAllUnsaved()
	}
	if sh.unsaved == 0 {
		return into
	}
	now := s.now()
	now.Clock = s.clock.Stopped() // reading the wall clock for each bucket would take longer than exporting it
	for first := 0; first < len(sh.entries); first += 64 {
		for set := sh.unsaved; set != 0; set &= set - 1 {
			if i := first + bits.TrailingZeros64(set); i < len(sh.entries) && sh.entries[i].keyLen&unsavedBit != 0 {
				sh.entries[i].keyLen &^= unsavedBit
				into = append(into, sh.exportState(i, now))
			}
		}
	}
	sh.unsaved = 0
	return into
}

func (s *shard) markUnsaved(i int) {
	if b := &s.entries[i]; s.tracked&trackLog != 0 && b.Durable() {
		b.keyLen |= unsavedBit
		s.unsaved |= 1 << (i % 64)
	}
}

func (s *shard) markAllUnsaved() {
	for i := range s.entries {
		s.markUnsaved(i)
	}
}
