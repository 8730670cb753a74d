package gaps

// This file detects jumps of the wall clock (as corrected to the cluster's time) while this node has usage. The clock
// was wrong before or after the jump, so usage may be in the wrong period, and a period may have ended early.

// CountedAt records that the disk has usage that was saved at the given time. Call it before Restore.
func (r *Register) CountedAt(date int64) { r.countedAt = max(r.countedAt, date) }

// Leap reports whether the clock has jumped since the last call or since CountedAt, and between which timestamps. Call it often
// while this node has usage. A step forward is usually real time that passed during a restart or a suspension. So it is reported
// only if it undoes an earlier jump back, or if overruled says that this node has replaced its time with that of other nodes.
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
