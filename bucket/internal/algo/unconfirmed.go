package algo

import (
	"math"
	"time"
)

// This file decides whether a denial begins a lockout. A lockout lasts long, so it must not be based on unconfirmed
// usage: tokens that may be refunded in a moment, or that a node allowed during an outage and has delivered late.

// unconfirmed tracks the usage of a bucket that must not cause a lockout. It is not replicated: it matters only
// briefly, and at worst a failover begins a lockout that the key's usage justifies.
type unconfirmed struct {
	holds  int32 // allowed takes whose multi-limit check is still undecided: see bucket.Take.Held
	denied int32 // the highest cost that was denied while holds was above zero, or 0
	// The following times are on the monotonic clock, or 0 if unset.
	heldUntil int64 // when those undecided takes are forgotten, since their sender may have failed
	lateUntil int64 // when the usage that was delivered late will have expired
}

// holdLife is how long a bucket waits for a take of a multi-limit check to be refunded or confirmed. A check takes far less time.
const holdLife = 2 * time.Second

// beginsLock updates u for an operation on an unlocked key, and reports whether a lockout begins. It does if a cost
// within the burst was denied, and the denial does not depend on usage that may yet be refunded or was delivered late.
func (u *unconfirmed) beginsLock(req *Request, d *Decision, mono int64) bool {
	u.expire(mono)
	if supersedesEarlierUsage(req, d) {
		*u = unconfirmed{} // forget the earlier usage, as the sweep does when it drops a full bucket
	}
	isTake := req.Op == OpTake || (req.Locks && req.Cost > 0)
	denied := false
	switch {
	case req.Op == OpPeek || req.Applied != 0: // a peek, or a retry that was already counted, adds no usage
	case req.Age > 0:
		u.recordLateUsage(req, d, mono)
	case isTake && !d.Allowed:
		denied = u.recordDenial(req, d)
	case isTake && req.Held:
		u.addHold(mono)
	case req.Held && u.holds > 0:
		denied = u.endHold(d)
	}
	return denied && u.holds == 0 && u.lateUntil == 0
}

// expire forgets undecided takes that have timed out, and usage that was delivered late and has expired.
func (u *unconfirmed) expire(mono int64) {
	if u.heldUntil <= mono {
		*u = unconfirmed{lateUntil: u.lateUntil}
	}
	if u.lateUntil <= mono {
		u.lateUntil = 0
	}
}

// supersedesEarlierUsage reports whether earlier usage no longer matters after an operation: the bucket was full
// before it, or it is a charge that exceeds the burst by itself.
func supersedesEarlierUsage(req *Request, d *Decision) bool {
	if req.Applied != 0 || req.Cost <= 0 {
		return false
	}
	wasFull := d.Allowed && d.Wait == 0 && d.Remaining+req.Cost >= d.Burst
	overdraws := req.Op != OpTake && req.Cost > d.Burst
	return wasFull || overdraws
}

// recordLateUsage prevents lockouts until the usage of an operation that was delivered late has expired.
func (u *unconfirmed) recordLateUsage(req *Request, d *Decision, mono int64) {
	if req.Cost <= 0 {
		return
	}
	lasts := d.ResetAfter
	if lasts == Never || lasts > maxTombstoneLife {
		lasts = maxTombstoneLife
	}
	u.lateUntil = max(u.lateUntil, mono+int64(lasts))
}

// recordDenial reports whether a denial can justify a lockout, which a cost above the burst cannot. While other takes
// may yet be refunded, it saves the denied cost, which endHold checks again.
func (u *unconfirmed) recordDenial(req *Request, d *Decision) (justifiesLock bool) {
	justifiesLock = req.Cost <= d.Burst
	if justifiesLock && u.holds > 0 && req.MaxWait == 0 {
		u.denied = max(u.denied, int32(min(req.Cost, math.MaxInt32)))
	}
	return justifiesLock
}

// addHold counts an allowed take that is refunded if another limit denies its check.
func (u *unconfirmed) addHold(mono int64) {
	u.holds++
	if u.holds == 1 {
		u.heldUntil = mono + int64(holdLife)
	}
}

// endHold records that a take of a multi-limit check was refunded or confirmed. Once none is undecided, it reports
// whether a cost that was denied in the meantime would still be denied.
func (u *unconfirmed) endHold(d *Decision) (stillDenied bool) {
	u.holds--
	if u.holds > 0 {
		return false
	}
	stillDenied = int64(u.denied) > d.Remaining
	*u = unconfirmed{lateUntil: u.lateUntil}
	return stillDenied
}
