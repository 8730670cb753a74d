package simulation

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// tie covers the nanoseconds by which a store orders the locks and resets of one instant.
const tie = time.Microsecond

// lockedFor returns how long a lock or a reset leaves its key locked at a ruling. An edit only shortens a lock, and the
// next operation makes that final in its copy of the bucket. So there can be several answers.
func (f *fact) lockedFor(r *ruling) (may []time.Duration) {
	if f.what == unlock {
		return []time.Duration{0}
	}
	if f.what == pause {
		return []time.Duration{max(f.until.Sub(r.at), 0)}
	}
	for _, length := range append([]time.Duration{f.limit.Options().Lockout}, f.shortened...) {
		may = append(may, max(min(length, r.limit.Options().Lockout)-r.at.Sub(f.at), 0))
	}
	return may
}

// shorten records that a ruling may have shortened a lock for good.
func (f *fact) shorten(r *ruling) {
	lockout := r.limit.Options().Lockout
	if r.take.Op() != bucket.OpPeek && lockout < f.limit.Options().Lockout && !slices.Contains(f.shortened, lockout) {
		f.shortened = append(f.shortened, lockout)
	}
}

// possibleLocks returns the locks, pauses and resets of which a ruling may show any: the last that is due, and later ones.
// If none is due, it may also show none.
func (c *cluster) possibleLocks(k *timedKey, r *ruling) (locks []*fact, isAnyDue bool) {
	var last *fact
	isLater := func(f *fact) bool { return last == nil || !f.dated().Before(last.dated()) }
	for _, f := range k.facts {
		if f.isLock() && isLater(f) && c.due(k, f, r) {
			last = f
		}
	}
	for _, f := range k.facts {
		if f.isLock() && (isLater(f) || c.outlives(k, f, r)) {
			locks = append(locks, f)
		}
	}
	return locks, last != nil
}

// auditLock checks that a ruling shows one of its possibleLocks, or else begins a lock by a real denial. It reports whether
// a lock has kept the ruling from its tokens. The pause of a rate does not: it withholds them.
func (c *cluster) auditLock(k *timedKey, r *ruling) (wasLocked bool) {
	possible, isAnyDue := c.possibleLocks(k, r)
	var may []time.Duration
	if !isAnyDue {
		may = append(may, 0)
	}
	for _, f := range possible {
		may = append(may, f.lockedFor(r)...)
		f.shorten(r)
	}
	shown := func(left time.Duration) bool {
		return slices.ContainsFunc(may, func(d time.Duration) bool { return (d - left).Abs() < tie })
	}
	lockout := r.limit.Options().Lockout
	denied := lockout > 0 && !r.Paused && !r.Allowed && r.asks() > 0 && r.asks() <= r.Burst
	locks := denied && r.take.Op() == bucket.OpTake
	held, settles := k.followHolds(r)
	if locks && held && r.LockedFor == 0 {
		k.deferred = true
		return false
	}
	locks = locks || settles && k.deferred && r.LockedFor == lockout
	c.sum.locked.Add(count(r.LockedFor > 0))
	paces := r.Paused && isRate(r.limit)
	startsEarly := r.Allowed && r.asks() > 0 && (!paces || r.Wait < r.LockedFor)
	c.sum.resumes.Add(count(paces && r.takes()))
	switch {
	case r.LockedFor > 0 && (r.Remaining > 0 || startsEarly || r.ResetAfter < r.LockedFor):
		c.failOn(k, "request %s is not held back by its lock", r.take.Plan)
	case locks && r.LockedFor == 0:
		c.failOn(k, "the denial of request %s begins no lock", r.take.Plan)
	case denied && r.RetryAfter < lockout && (r.LockedFor == 0 || r.RetryAfter < r.LockedFor):
		c.failOn(k, "request %s is told to retry during the lock", r.take.Plan)
	case locks && r.LockedFor == lockout && shown(0) && r.after.Lock != r.before.Lock:
		k.add(r, lock)
		return shown(lockout) // by another ruling of this instant
	case !shown(r.LockedFor):
		c.failOn(k, "request %s finds a lock of %v, want one of %v", r.take.Plan, r.LockedFor, slices.Compact(may))
	}
	return r.LockedFor > 0 && !paces
}

// followHolds reports whether the store of a ruling may have had held hits, and whether the ruling settles one.
func (k *timedKey) followHolds(r *ruling) (held, settles bool) {
	const holdLife = 2 * time.Second
	held = slices.ContainsFunc(k.holds, func(h *ruling) bool { return h.by == r.by && r.at.Sub(h.at) < holdLife })
	if settles = r.take.Held && r.take.Cost <= 0 && r.take.Op() != bucket.OpPeek; settles {
		if i := slices.IndexFunc(k.holds, func(h *ruling) bool { return h.by == r.by && h.take.Plan == r.take.Plan }); i >= 0 {
			k.holds = slices.Delete(k.holds, i, i+1)
		}
	} else if r.take.Held && r.takes() {
		k.holds = append(k.holds, r)
	}
	return held, settles
}

// enterReset lifts the lock of a key, and ends its usage.
func (c *cluster) enterReset(k *timedKey, r *ruling) {
	for _, f := range k.facts {
		if f.what == hit || f.what == reservation {
			f.undo(r)
		}
	}
	k.add(r, unlock)
}

func (f *fact) undo(r *ruling) {
	f.undone, f.undoneFor[r.writer] = true, f.knownTo[r.writer]
}
