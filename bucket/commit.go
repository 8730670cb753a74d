package bucket

// apply applies a take to the bucket at position i, and returns by how many bytes that has grown. The caller holds the lock.
func (s *shard) apply(i int, t *Take, now moment, o *Outcome) (grown int64) {
	b := &s.entries[i]
	if t.Cost < 0 || t.DryCost != 0 || !b.IsPlain(&t.Limit, t.Version, s.writer) {
		return s.applyRequest(i, t, now, o)
	}
	if b.TakePlain(t.Cost, t.Charge, now.mono, &o.Decision) && s.tracked != 0 {
		s.commit(i, &levelChange, 0, now.mono)
	}
	return 0
}

// levelChange is constant. It spares the fast path building one.
var levelChange = change{Scope: levelChanged}

func (s *shard) applyRequest(i int, t *Take, now moment, o *Outcome) (grown int64) {
	req := t.request()
	req.Writer = s.writer
	if req.Op == OpRelease {
		req.Strays = s.account.store.strays
	}
	b := &s.entries[i]
	before := b.HeapBytes()
	r, c := b.Apply(req, now)
	o.set(&r)
	grown = b.HeapBytes() - before
	s.commit(i, &c, grown, now.mono)
	return grown
}

// transform lets a function change the bucket at position i, and commits that.
func (s *shard) transform(i int, now moment, f func(*entry, moment) change) {
	b := &s.entries[i]
	before := b.HeapBytes()
	c := f(b, now)
	s.commit(i, &c, b.HeapBytes()-before, now.mono)
}

// commit accounts for a change of the bucket at position i, which has grown by so many bytes, and passes it on to all that
// follow the partition. The caller holds the lock.
func (s *shard) commit(i int, c *change, grown, now int64) {
	if grown != 0 {
		s.grow(grown)
	}
	if c.Scope == unchanged {
		return
	}
	if s.tracked&inOrder != 0 {
		s.journalChange(i, c, now)
	}
	if s.tracked&^inOrder != 0 {
		s.noteNamed(i, now)
	}
}
