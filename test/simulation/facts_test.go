package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A fact is something that a ruling has left in a bucket. Any later ruling may reflect it, and must if it is due.
type fact struct {
	*ruling
	what     effect
	id       string        // of a hit in a window; empty for a token of a quota
	full     time.Time     // of a reservation: the earliest time at which its bucket can be full again
	until    time.Time     // of a pause, or of an unlock: when the pause ends that it has begun or lifted
	skipped  time.Duration // of a reservation: at most how much it has left unused, by a joint wait or a pause
	unmerged bool          // it was made while other writers may have had usage that its bucket lacked

	knownTo   map[bucket.Writer]bool // a writer forgets nothing that its bucket has had
	undoneFor map[bucket.Writer]bool // these have refunded or reset it
	undone    bool                   // a refund or a reset may have ended it
	excused   bool                   // a fault has destroyed every copy
	copied    bool                   // auditReplicas has seen it

	shortened []time.Duration // of a lock: the shorter lockouts under which its key has had an operation
}

type effect string

const (
	hit         effect = "hit"
	reservation effect = "reservation" // any take or charge of a rate
	lock        effect = "lock"
	unlock      effect = "reset"
	pause       effect = "pause"
)

func (k *timedKey) add(r *ruling, what effect) *fact {
	f := &fact{
		ruling: r, what: what, knownTo: map[bucket.Writer]bool{r.writer: true}, undoneFor: map[bucket.Writer]bool{},
		excused: r.ended(),
	}
	if what == unlock && r.before.Lock.Paused {
		f.until = time.Unix(0, r.before.Lock.Until)
	}
	// The reset of another writer also ends the usage of its own instant, whichever goroutine has run first.
	f.undone = (what == hit || what == reservation) && slices.ContainsFunc(k.facts, func(o *fact) bool {
		return o.what == unlock && o.writer != r.writer && r.at.Sub(o.at) < tie
	})
	k.facts = append(k.facts, f)
	return f
}

// ended reports whether the process was cut off before the ruling, which then reaches no other.
func (r *ruling) ended() bool { return r.by.machine.process != r.by }

// in reports whether a copy of the bucket, as it was at a time, has the fact or one that supersedes it.
func (f *fact) in(st bucket.State, at time.Time) bool {
	switch {
	case st.Key == "" || st.Gone:
		return false
	case f.what == hit:
		return f.id != "" && strings.Contains(string(st.Leases), f.id)
	case f.what == reservation:
		// These rates refill one unit per nanosecond.
		return st.Version == f.take.Version && st.Deficit > 0 && !at.Add(time.Duration(st.Deficit)).Before(f.full)
	}
	return st.Lock.At >= f.dated().UnixNano()
}

// live reports whether the fact's own bucket shows it, and copies still need it at a time.
func (c *cluster) live(k *timedKey, f *fact, at time.Time) bool {
	switch {
	case f.undone || f.what == hit && f.id == "":
		return false
	case f.what == hit:
		return at.Before(f.at.Add(f.limit.FillTime() - f.take.Age))
	case f.what == reservation:
		return at.Before(f.full) && f.take.Version == c.newest(k).Version
	case f.what == pause:
		return at.Before(f.until) || isRate(f.limit) && at.Before(f.until.Add(f.limit.FillTime()))
	}
	return at.Before(f.at.Add(f.limit.Options().Lockout)) || at.Before(f.until)
}

// due reports whether a ruling has to reflect a fact.
func (c *cluster) due(k *timedKey, f *fact, r *ruling) bool {
	switch w := &c.timed.conditions; {
	case f.undone:
		return false
	case f.knownTo[r.writer]:
		return true
	case f.excused || r.ended() || !c.live(k, f, r.at):
		return false
	case w.state == failover:
		return f.at.After(w.killed) || c.beyondLag(w.killed.Sub(f.at))
	default:
		return w.state == calm
	}
}

// excuseFacts excuses the facts of which a fault has taken the last copy. A graceful stop with a disk takes none.
func (c *cluster) excuseFacts(before, after map[string][]bucket.State, ended []*process) {
	now, saved := time.Now(), len(ended) == 1 && ended[0].saved.Load()
	for _, k := range c.timed.keys {
		for _, f := range k.facts {
			in := func(st bucket.State) bool { return f.in(st, now) }
			if !slices.ContainsFunc(before[k.label()], in) || slices.ContainsFunc(after[k.label()], in) {
				continue
			}
			if f.excused = true; saved && c.live(k, f, now) {
				c.failOn(k, "the snapshot of %s lacks the %s of request %s", ended[0].id, f.what, f.take.Plan)
			}
		}
	}
}

// auditReplicas checks that the facts of a steady cluster are on two nodes after the replication lag.
func (c *cluster) auditReplicas() {
	now := time.Now()
	for _, k := range c.timed.keys {
		for _, f := range slices.Backward(k.facts) {
			if f.copied || c.replicas == 0 || !c.timed.steadySince(f.at) {
				break
			}
			if f.copied = c.beyondLag(now.Sub(f.at)); !f.copied || !c.live(k, f, now) {
				continue
			}
			c.sum.copied.Add(1)
			if !slices.ContainsFunc(c.running(), func(p *process) bool { return p != f.by && f.in(k.stateAt(p), now) }) {
				c.failOn(k, "no replica has the %s of request %s after %v", f.what, f.take.Plan, now.Sub(f.at))
			}
		}
	}
}
