package algo

import "time"

// A lock outlasts the denial that begins it, so it must not rest on usage that may be refunded in a moment, or that a node has
// allowed during an outage. This file decides whether a denial begins one.

// unconfirmed describes such usage. It is not replicated: it matters only briefly, and a failover can at worst begin a lock that
// the key's usage justifies.
type unconfirmed struct {
	holds  int32 // takes that wait for the verdict of their whole check: see Request.Held
	denied int32 // the highest cost that was denied meanwhile, or 0
	// On the monotonic clock, or 0:
	heldUntil int64 // when the holds are given up, since their sender may have failed
	lateUntil int64 // when the usage that was charged late has expired
}

// holdLife is far above the time that a check takes.
const holdLife = 2 * time.Second

// beginsLock follows an operation on an unlocked key, and reports whether a lock begins. That takes a denied cost that the limit could
// allow, and that is still too high once no usage is unconfirmed.
func (u *unconfirmed) beginsLock(req *Request, d *Decision, mono int64) bool {
	if u.heldUntil <= mono {
		*u = unconfirmed{lateUntil: u.lateUntil}
	}
	if u.lateUntil <= mono {
		u.lateUntil = 0
	}
	wasFull := d.Allowed && d.Wait == 0 && d.Remaining+req.Cost >= d.Burst
	if req.Applied == 0 && req.Cost > 0 && (wasFull || req.Op != OpTake && req.Cost > d.Burst) {
		*u = unconfirmed{} // no earlier usage matters, just as if the bucket had been dropped
	}
	denied := false
	switch takes := req.Op == OpTake || req.Locks && req.Cost > 0; {
	case req.Op == OpPeek || req.Applied != 0:
	case req.Age > 0:
		if req.Cost > 0 {
			lasts := d.ResetAfter
			if lasts == Never || lasts > maxTombstoneLife {
				lasts = maxTombstoneLife
			}
			u.lateUntil = max(u.lateUntil, mono+int64(lasts))
		}
	case takes && !d.Allowed:
		denied = req.Cost <= d.Burst
		if denied && u.holds > 0 && req.MaxWait == 0 {
			u.denied = max(u.denied, int32(min(req.Cost, 1<<31-1)))
		}
	case takes && req.Held:
		u.holds++
		if u.holds == 1 {
			u.heldUntil = mono + int64(holdLife)
		}
	case req.Held && u.holds > 0:
		u.holds--
		if u.holds == 0 {
			denied, *u = int64(u.denied) > d.Remaining, unconfirmed{lateUntil: u.lateUntil}
		}
	}
	return denied && u.holds == 0 && u.lateUntil == 0
}
