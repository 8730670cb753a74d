package events

// latest finds the latest denial of each key and reason, by record.fold. In a flood nearly every search fails, and a bit for each
// hash lets it fail without a miss of the CPU's cache. The zero value is empty.
type latest struct {
	records map[uint64]*record
	maybe   *[1 << 12]uint64 // the bits of records that are gone stay until the next sweep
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

// sweep keeps the records that a denial can still continue. It makes a new map, since a map does not shrink.
func (l *latest) sweep(now int64) {
	all := l.records
	*l = latest{}
	for _, r := range all {
		if now-r.last < foldFor {
			l.put(r)
		}
	}
}
