package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A Lock is a time in which all takes of a key are denied: a lockout, which a denial begins, or a pause (see pause.go).
// It is kept in the key's bucket rather than in a second one, so that the two are always evicted and transferred
// together. Two versions merge as a last-writer-wins register. The zero Lock means neither.
type Lock struct {
	At     int64 // Unix nanoseconds of the operation that began, extended or lifted it
	Until  int64 // Unix nanoseconds of its end; if Lifted, the latest end that an older version may have
	Lifted bool
	Paused bool // it is a pause; never set together with Lifted
}

// Valid reports whether a decoded lock is well-formed.
func (k Lock) Valid() bool {
	ordered := 0 < k.At && k.At < k.Until
	bounded := k.Until-k.At <= 2*int64(calendar.MaxPeriod)
	return k == Lock{} || (ordered && bounded && !(k.Paused && k.Lifted))
}

// remaining returns how long the lock still lasts under the limit l, or 0. An edit of the limit can shorten a lockout,
// but not extend it.
func (k Lock) remaining(l Limit, now calendar.Moment) time.Duration {
	if k.Until == 0 || k.Lifted {
		return 0
	}
	length := l.Options().Lockout
	if k.Paused {
		length = time.Duration(k.Until - k.At)
	}
	return min(max(time.Duration(min(k.Until, k.At+int64(length))-now.Clock.UnixNano()), 0), length)
}

// current returns the lock, or the zero Lock once it has no effect under the limit l, and no merge needs it.
func (k Lock) current(l Limit, now calendar.Moment) Lock {
	if k.Until == 0 || k.Until <= now.Clock.UnixNano()-int64(k.recoveryTime(l)) {
		return Lock{}
	}
	return k
}

// shortenedBy returns a lockout, cut to the lockout time of the limit l. Storing that keeps a later edit from extending
// it again.
func (k Lock) shortenedBy(l Limit, now calendar.Moment) Lock {
	switch {
	case k.Paused:
	case k.remaining(l, now) > 0:
		k.Until = min(k.Until, k.At+int64(l.Options().Lockout))
	case k.Until != 0:
		k.Lifted = true
	}
	return k
}

// join returns the later of two locks. Of two versions of one lock, it returns the one that was lifted or shortened.
//
// So a later pause also replaces one that would end after it. Preferring the later end would make the result depend on the
// order of merges: a long pause would beat a later short one, which beats an unlock between the two, which beats the long one.
func (k Lock) join(other Lock) Lock {
	switch {
	case k.At > other.At, k.At == other.At && k.Lifted && !other.Lifted:
		return k
	case k.At < other.At, k.Lifted != other.Lifted:
		return other
	case k.Paused && !other.Paused:
		return k
	case other.Paused && !k.Paused:
		return other
	case k.Lifted:
		k.Until = max(k.Until, other.Until)
	default:
		k.Until = min(k.Until, other.Until)
	}
	return k
}

// next returns a lock of this length that begins now, and that wins a merge against k.
func (k Lock) next(length time.Duration, now calendar.Moment) Lock {
	wall := now.Clock.UnixNano()
	at := max(wall, k.At+1)
	return Lock{At: at, Until: max(wall+int64(length), at+1)}
}

// A lockState is a bucket's lockout or pause, and the usage that must not cause a lockout, such as tokens that may yet
// be refunded.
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

func (b *Cell) currentLock(now calendar.Moment) Lock {
	if b.rare().lock == nil {
		return Lock{}
	}
	return b.lock().current(b.Rule.Value().Limit, now)
}

// Locked reports whether the key of the bucket is locked out or paused.
func (b *Cell) Locked(now calendar.Moment) bool {
	return b.rare().lock != nil && b.lock().remaining(b.Rule.Value().Limit, now) > 0
}

// applyLocking applies an operation to a bucket that has a lockout or a pause, or can get one. Further denials do not
// extend a lockout.
func (b *Cell) applyLocking(req Request, now calendar.Moment) (Response, Change) {
	op, changed, began := req.Op, false, false
	l, lock := b.Rule.Value().Limit, b.currentLock(now)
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
	case op == OpPause:
		paused := lock.pausedBy(&req, l, now)
		wasPaused := lock.Paused && lock.remaining(l, now) > 0
		began = paused != lock && !wasPaused
		changed = changed || paused != lock
		lock = paused
		req.Op = OpPeek
	case op == OpTake && lock.remaining(l, now) > 0 && !lock.pausesRate(l):
		// The take of a locked key uses no tokens, so it becomes a dry run.
		req.Op = OpPeek
		req.DryCost = req.Cost
		req.Cost = 0
	}
	b.setLock(lock)
	req.recordPause(lock, now)
	o, c := l.kind().apply(b, req, now)
	o.LockBegan = began
	pending := b.lockState().unconfirmed
	switch {
	case lockout == 0: // this limit has no lockout; keep pending, since the key may return to a plan that has one
	case op == OpReset, lock.remaining(l, now) > 0, lock.Paused: // no new lockout; a pause, not the key, may have emptied the bucket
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

// respond adjusts a decision for the lock: the key is denied, and has to wait at least until the lock ends. The
// exception is a reservation that starts after a pause.
func (k Lock) respond(l Limit, req *Request, now calendar.Moment, d *Decision) {
	left := k.remaining(l, now)
	if k.pausesRate(l) {
		// Reuse the value that the wait for tokens was computed from. A second clock reading would make the pause end
		// before that wait, as if other callers were queued.
		left = max(req.pauseLeft, 0)
	}
	if left == 0 {
		if !d.Allowed && req.DryCost > 0 && !k.Paused { // the real check would lock the key out, so report that wait
			d.RetryAfter = notBefore(d.RetryAfter, l.Options().Lockout)
		}
		return
	}
	d.LockedFor = left
	d.Paused = k.Paused
	d.Remaining = 0
	d.ResetAfter = notBefore(d.ResetAfter, left)
	startsAfterPause := k.pausesRate(l) && d.Wait > 0
	if req.deniable() && !startsAfterPause {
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
