package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A Lock is the lockout of a key. It is kept in the key's bucket rather than in a second one, so the two cannot be evicted or
// transferred apart. Copies merge as a last-writer-wins register. The zero Lock is none.
type Lock struct {
	At     int64 // Unix nanoseconds of the denial that began it, or of the reset that lifted it
	Until  int64 // Unix nanoseconds of its end; if it is lifted, of the end of any lock that an older copy may have
	Lifted bool
}

// Valid reports whether the lock can have come from a store.
func (k Lock) Valid() bool {
	ordered := 0 < k.At && k.At < k.Until
	return k == Lock{} || (ordered && k.Until-k.At <= 2*int64(calendar.MaxPeriod))
}

// remaining returns how long the lock still holds under a limit, or 0. An edit can shorten a lock, but not prolong it.
func (k Lock) remaining(l Limit, now calendar.Moment) time.Duration {
	if k.Until == 0 || k.Lifted {
		return 0
	}
	lockout := l.Options().Lockout
	return min(max(time.Duration(min(k.Until, k.At+int64(lockout))-now.Clock.UnixNano()), 0), lockout)
}

// current returns the lock, unless no copy needs it any more.
func (k Lock) current(now calendar.Moment) Lock {
	if k.Until == 0 || k.Until <= now.Clock.UnixNano() {
		return Lock{}
	}
	return k
}

// shortenedBy returns the lock as an edit has shortened it, so that a later edit does not bring it back.
func (k Lock) shortenedBy(l Limit, now calendar.Moment) Lock {
	if k.remaining(l, now) > 0 {
		k.Until = min(k.Until, k.At+int64(l.Options().Lockout))
	} else if k.Until != 0 {
		k.Lifted = true
	}
	return k
}

// join returns the later of two locks. Of two versions of one lock, it returns the one that was lifted or shortened.
func (k Lock) join(other Lock) Lock {
	switch {
	case k.At > other.At, k.At == other.At && k.Lifted && !other.Lifted:
		return k
	case k.At < other.At, k.Lifted != other.Lifted:
		return other
	case k.Lifted:
		k.Until = max(k.Until, other.Until)
	default:
		k.Until = min(k.Until, other.Until)
	}
	return k
}

// next returns a lock of a length that begins now, and wins against k.
func (k Lock) next(length time.Duration, now calendar.Moment) Lock {
	wall := now.Clock.UnixNano()
	at := max(wall, k.At+1)
	return Lock{At: at, Until: max(wall+int64(length), at+1)}
}

// A lockState is the lock of a bucket, and what keeps a new one from beginning.
type lockState struct {
	Lock
	unconfirmed
}

func (b *Cell) lockState() lockState {
	if k := b.rare().lock; k != nil {
		return *k
	}
	return lockState{}
}

func (b *Cell) setLockState(k lockState) {
	if r := b.rare(); k != b.lockState() {
		r.lock = nil
		if k != (lockState{}) {
			r.lock = new(k)
		}
		b.setRare(r)
	}
}

func (b *Cell) lock() Lock     { return b.lockState().Lock }
func (b *Cell) setLock(k Lock) { b.setLockState(lockState{k, b.lockState().unconfirmed}) }

// Locked reports whether the key of the bucket is locked out.
func (b *Cell) Locked(now calendar.Moment) bool {
	return b.rare().lock != nil && b.lock().remaining(b.Rule.Value().Limit, now) > 0
}

// applyLocking is decidingKind.apply for a bucket that has a lock or can get one. Later denials do not extend a lock.
func (b *Cell) applyLocking(req Request, now calendar.Moment) (Response, Change) {
	op, changed := req.Op, false
	l, lock := b.Rule.Value().Limit, b.lock().current(now)
	lockout := l.Options().Lockout
	if shortened := lock.shortenedBy(l, now); op != OpPeek && shortened != lock {
		lock, changed = shortened, true
	}
	switch {
	case op == OpReset, op == OpUnlock:
		lifted := lock.next(lockout, now)
		lock = Lock{At: lifted.At, Until: max(lifted.Until, lock.Until), Lifted: true}
		changed = true
		if op == OpUnlock {
			req.Op, req.Cost = OpPeek, 0
		}
	case op == OpTake && lock.remaining(l, now) > 0:
		// The take of a locked key uses no tokens, so it becomes a dry run.
		req.Op = OpPeek
		req.DryCost = req.Cost
		req.Cost = 0
	}
	b.setLock(lock)
	o, c := l.kind().apply(b, req, now)
	pending := b.lockState().unconfirmed
	switch {
	case lockout == 0: // the key may return to a plan that has one
	case op == OpReset, lock.remaining(l, now) > 0:
		pending = unconfirmed{}
	case pending.beginsLock(&req, &o.Decision, now.Mono):
		lock = lock.next(lockout, now)
		changed = true
		pending = unconfirmed{}
		o.LockBegan = true
	}
	b.setLockState(lockState{lock, pending})
	if changed {
		c.Scope = AllChanged
	}
	lock.respond(l, &req, now, &o.Decision)
	return o, c
}

// respond changes the decision of a kind into that for a key with this lock.
func (k Lock) respond(l Limit, req *Request, now calendar.Moment, d *Decision) {
	left := k.remaining(l, now)
	if left == 0 {
		if !d.Allowed && req.DryCost > 0 { // the real check would begin a lock
			d.RetryAfter = notBefore(d.RetryAfter, l.Options().Lockout)
		}
		return
	}
	d.LockedFor = left
	d.Remaining = 0
	d.ResetAfter = notBefore(d.ResetAfter, left)
	if req.deniable() {
		d.Allowed = false
		d.RetryAfter = notBefore(d.RetryAfter, max(left, d.Wait))
		d.Wait = 0
	}
}

func notBefore(d, least time.Duration) time.Duration {
	if d == Never {
		return Never
	}
	return max(d, least)
}
