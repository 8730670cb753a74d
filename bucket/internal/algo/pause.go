package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A pause is a Lock that a caller sets, after a vendor has told it to slow down. No take starts during the pause.
//
// A rate also withholds its tokens, so that the waiting callers resume at the rate and not in one burst: it acts as if it
// had a single token at the end of the pause (see Level.available). Reservations then get start times after the pause
// without a rule of their own. Only an allowed take, or a charge after the pause, stores that lower level. So a pause can be
// longer than the debt that a bucket can store, and ending it early gives the tokens back. The exception is a bucket
// with reservations: their callers keep their start times, so later takes queue behind them.

// pausedBy returns the lock after a request to pause the key. A lock that ends later stays as it is, so a repeat is
// harmless. So does one that was lifted while a late request was on its way.
func (k Lock) pausedBy(req *Request, l Limit, now calendar.Moment) Lock {
	length := req.Pause - req.Age
	wasOvertaken := k.Lifted && req.Age > 0 && req.owedSince(now) < k.At
	if wasOvertaken || length <= k.remaining(l, now) {
		return k
	}
	// A late pause is dated by its request, so that it loses a merge against a later unlock or pause. If k is from a clock
	// that was ahead, the pause is dated after k, and still has its whole length.
	at := max(req.owedSince(now), k.At+1)
	return Lock{At: at, Until: max(at, now.UnixNano()) + int64(length), Paused: true}
}

// paces reports whether the lock is a pause of a rate that refills.
func (k Lock) paces(l Limit) bool { return k.Paused && l.n > 0 }

// aftermath returns for how long after its end a lock still withholds tokens: until the bucket would have refilled.
func (k Lock) aftermath(l Limit) time.Duration {
	if !k.paces(l) {
		return 0
	}
	return l.wait(l.capacity())
}

// followPause records in the request when the bucket's pause ends or has ended, if k is one.
func (req *Request) followPause(k Lock, now calendar.Moment) {
	if k.Paused {
		req.followsPause = true
		req.pauseLeft = time.Duration(k.Until - max(now.UnixNano(), k.At))
	}
}
