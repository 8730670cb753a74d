package simulation

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// pauseLengths are what callers ask for. The last is above most values of max_pause, and outlasts a run otherwise.
var pauseLengths = []time.Duration{300 * time.Millisecond, time.Second, 2 * time.Second, 10 * time.Minute}

func (f *fact) isLock() bool { return f.what == lock || f.what == unlock || f.what == pause }

// dated returns the time by which a merge orders a lock. That of a late pause is the time of its request.
func (f *fact) dated() time.Time {
	if f.what == pause && f.take.Age > 0 {
		return time.Unix(0, f.after.Lock.At)
	}
	return f.at
}

// pauseEnd returns the earliest time at which the pause that a request asks for may end.
func (c *cluster) pauseEnd(q *request) time.Time {
	return q.at.Add(min(q.Pause, c.edits[0].set.MaxPause(q.key.name)))
}

// enterPause checks what a store makes of a pause, and adds it as a fact unless a longer lock or a later unlock wins.
func (c *cluster) enterPause(k *timedKey, q *request, r *ruling) {
	length := r.take.Pause - r.take.Age
	asked := c.pauseEnd(q).Sub(q.at)
	overtaken := r.take.Age > 0 && slices.ContainsFunc(k.facts, func(f *fact) bool { return f.what == unlock && !f.at.Before(q.at) })
	stored := time.Unix(0, r.after.Lock.Until)
	c.sum.pauses.Add(1)
	switch {
	case r.take.Pause != asked || r.at.Add(length).Before(c.pauseEnd(q)):
		c.failOn(k, "request %s asks for a pause of %v, which arrives as %v after %v", q.Plan, asked, r.take.Pause, r.take.Age)
	case r.LockedFor < length-tie && !overtaken:
		c.failOn(k, "request %s leaves a lock of %v, want a pause of %v", q.Plan, r.LockedFor, length)
	case r.Paused && (stored.Sub(r.at)-length).Abs() < tie && r.after.Lock != r.before.Lock:
		k.add(r, pause).until = stored
	}
}

// enterDeposits adds the owed pauses that may have reached their bucket without a decision: see cluster.deposited. They are
// never due.
func (c *cluster) enterDeposits(k *timedKey, r *ruling) {
	for _, q := range k.requests {
		mayBeDeposited := q.Pause > 0 && q.response.Degraded && q.origin.leaving() && q.origin.flags.minNodes > 0
		if mayBeDeposited && !q.deposited {
			q.deposited = true
			f := k.add(&ruling{by: q.origin, at: q.answered, limit: r.limit}, pause)
			f.until, f.undone = c.pauseEnd(q).Add(q.answered.Sub(q.at)), true
		}
	}
}

// outlives reports whether a pause may be in force at a ruling although a later lock or unlock is due. That is so if none of
// those has seen it: as with a reset, what an unlock did not see may stay.
func (c *cluster) outlives(k *timedKey, f *fact, r *ruling) bool {
	return f.what == pause && !slices.ContainsFunc(k.facts, func(later *fact) bool {
		return later.isLock() && later.before.Lock.Paused && later.before.Lock.At == f.after.Lock.At && c.due(k, later, r)
	})
}

// withheldBy returns how much of a rate a lock withholds at a ruling. A pause leaves one token at its end.
func (f *fact) withheldBy(r *ruling) time.Duration {
	if f.what != pause {
		return 0
	}
	return max(f.until.Sub(r.at)+r.limit.FillTime()-perToken(r.limit), 0)
}

// withheld bounds how much of a rate pauses withhold at a ruling.
func (c *cluster) withheld(k *timedKey, r *ruling) (debt span) {
	locks, isAnyDue := c.possibleLocks(k, r)
	if isAnyDue {
		debt.least = unbounded
	}
	for _, f := range locks {
		debt = span{min(debt.least, f.withheldBy(r)), max(debt.most, f.withheldBy(r))}
	}
	return debt
}

// auditPauseResponse checks that a pause is confirmed only if a store has it.
func (c *cluster) auditPauseResponse(q *request) {
	a, end := &q.response, c.pauseEnd(q)
	if a.Degraded || end.Equal(q.at) {
		return
	}
	lasts := func(r *ruling) bool { return r.LockedFor == a.LockedFor && end.Sub(r.at) < r.LockedFor+tie }
	if !slices.ContainsFunc(q.rulings, lasts) {
		c.failOn(q.key, "the pause of request %s is confirmed with %+v, which no store has decided", q.Plan, a.Decision)
	}
}

// pauseEverywhere lets each node pause a key for longer than the run. It is called while the last faults are in force, so some
// of these pauses are owed, and no later one replaces them.
func (c *cluster) pauseEverywhere() {
	k := c.timed.keys[slices.IndexFunc(c.timed.keys, func(k *timedKey) bool { return k.name == "visits" })]
	for _, p := range c.running() {
		if p.serves() && c.skew == 0 {
			q := c.newRequest(p, k, "pause")
			q.Pause = slices.Max(pauseLengths)
			c.send(q)
		}
	}
	c.play(2 * forwardTimeout)
}

// undelivered returns how many nodes that still run have owed a pause of a key that has neither ended nor reached a store. A
// node sends only the one that ends last.
func (c *cluster) undelivered(k *timedKey) (nodes int) {
	for _, p := range c.running() {
		var owed, delivered time.Time
		for _, q := range k.requests {
			if q.origin != p || q.Op() != bucket.OpPause {
				continue
			}
			end := c.pauseEnd(q)
			if q.response.Degraded && end.After(owed) {
				owed = end
			}
			for _, r := range q.rulings {
				c.sum.owedPauses.Add(count(r.take.Age > 0))
				if until := r.at.Add(r.take.Pause - r.take.Age); r.take.Pause > 0 && until.After(delivered) {
					delivered = until
				}
			}
		}
		if owed.After(time.Now()) && delivered.Before(owed) {
			c.logf("%s: a pause that %s owed has not arrived", k.label(), p.id)
			nodes++
		}
	}
	return nodes
}
