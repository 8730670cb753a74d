package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A pause is a Lock that a caller sets, as when a third-party API has told it to slow down. No take starts during the pause.
//
// A rate also withholds its tokens, so that the waiting callers resume at the rate and not in one burst: it acts as if it had a
// single token at the end of the pause (see Level.available). The ordinary reservation logic then yields start times after the
// pause. Only an allowed take, or a charge after the pause, stores that lower level. So a pause can be longer than the debt
// that a bucket can store, and ending it early gives the tokens back. The exception is a bucket with reservations: their
// callers keep their start times, so later takes queue behind them.

// pausedBy returns the lock after a request to pause the key. It returns k unchanged if k ends later, which makes retries
// harmless, or if the key was unlocked after a delayed request was issued.
func (k Lock) pausedBy(req *Request, l Limit, now calendar.Moment) Lock {
	length := req.Pause - req.Age
	wasOvertaken := k.Lifted && req.Age > 0 && req.issuedAt(now) < k.At
	if wasOvertaken || length <= k.remaining(l, now) {
		return k
	}
	// A delayed pause gets the timestamp of its request, so that it loses a merge against a later unlock or pause. If k comes
	// from a clock that was ahead, the timestamp is moved past k's, and the pause keeps its full length.
	at := max(req.issuedAt(now), k.At+1)
	return Lock{At: at, Until: max(at, now.UnixNano()) + int64(length), Paused: true}
}

// pausesRate reports whether the lock is a pause of a rate that refills.
func (k Lock) pausesRate(l Limit) bool { return k.Paused && l.n > 0 }

// recoveryTime returns how long a pause of a rate still withholds tokens after its end: the time to refill an empty bucket.
func (k Lock) recoveryTime(l Limit) time.Duration {
	if !k.pausesRate(l) {
		return 0
	}
	return l.wait(l.capacity())
}

// recordPause stores in the request how long the pause k still lasts, which is negative after its end. It ignores other locks.
func (req *Request) recordPause(k Lock, now calendar.Moment) {
	if k.Paused {
		req.hasPause = true
		req.pauseLeft = time.Duration(k.Until - max(now.UnixNano(), k.At))
	}
}
