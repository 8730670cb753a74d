package gaps

// This file notices when the corrected clock jumps while this node has usage. One of the two times was wrong, so usage may be in
// the wrong period, and a period may have ended early.

// CountedAt records that the disk has usage that was saved at a date. Call it before Restore.
func (r *Register) CountedAt(date int64) { r.countedAt = max(r.countedAt, date) }

// Leap returns the dates between which the clock has jumped since the last call, or since CountedAt. Call it often while this node
// has usage.
//
// A jump forward is usually time that has passed during a restart or a suspension. It counts only if it undoes a jump back, or if
// other nodes have overruled the clock.
func (r *Register) Leap(overruled bool) (earlier, later int64, ok bool) {
	last, now := r.countedAt, r.date()
	r.countedAt = now
	if last == 0 {
		return 0, 0, false
	}
	if now < last-maxClockSkew {
		r.setBack(last)
		return now, last, true
	}
	left := r.facts.SetBack - maxClockSkew
	returned := last < left && left <= now
	return last, now, now > last+maxClockSkew && (returned || overruled)
}

func (r *Register) setBack(from int64) {
	r.facts.SetBack = from
	r.touchFacts()
}
