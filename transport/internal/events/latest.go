package events

// latest indexes the latest denial of each key and reason, so that repeats can be merged into it. In a flood of new keys
// nearly every lookup misses, so a one-hash Bloom filter that fits in the CPU cache comes first. The zero value is empty.
type latest struct {
	records map[uint64]*record
	maybe   *[1 << 12]uint64 // the Bloom filter; sweep clears the bits of removed records
}

func (l *latest) bit(fold uint64) (word *uint64, mask uint64) {
	return &l.maybe[fold>>52], 1 << (fold >> 46 & 63)
}

func (l *latest) find(fold uint64) *record {
	if l.maybe == nil {
		return nil
	}
	if word, mask := l.bit(fold); *word&mask == 0 {
		return nil
	}
	return l.records[fold]
}

func (l *latest) put(r *record) {
	if l.maybe == nil {
		l.records, l.maybe = map[uint64]*record{}, new([1 << 12]uint64)
	}
	word, mask := l.bit(r.fold)
	l.records[r.fold], *word = r, *word|mask
}

func (l *latest) remove(r *record) {
	if l.records[r.fold] == r {
		delete(l.records, r.fold)
	}
}

// sweep keeps only the records into which a new denial can still be merged. It makes a new map, since a map does not shrink.
func (l *latest) sweep(now int64) {
	all := l.records
	*l = latest{}
	for _, r := range all {
		if now-r.last < foldFor {
			l.put(r)
		}
	}
}
