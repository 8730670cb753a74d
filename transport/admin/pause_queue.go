package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
)

// While a key of a rate limit is paused, waiting callers reserve tokens for after the pause, and later checks queue behind them.
// Those reservations would keep the key blocked if the pause ended early, so an unlock also resets buckets with such a queue.

// queueRounding is the tolerance for comparing the end of a bucket's reservations with the end of its pause. The two are measured
// by different clocks.
const queueRounding = 5 * time.Millisecond

const (
	clearedNote     = "reservations reached to the end of the pause; callers that already sleep keep their start times"
	unclearedAdvice = "A pause has ended, but its reservations may remain: if the key stays blocked, reset it in this limit and the colocated rates"
)

// hasQueue reports whether a is the state of a rate limit's bucket in which waiting callers have reserved future tokens.
func hasQueue(set *limits.Set, a *node.Answer) bool {
	if a.Kind != node.Rate || a.Burst <= 0 || a.LockedFor > 0 && !a.Paused {
		return false
	}
	// Even without waiting callers, a paused bucket looks reserved until one token's refill time before the pause ends. A
	// threshold of half that time tells this from a real reservation.
	halfToken := a.FillTime / time.Duration(a.Burst) / 2
	unpaused := *a
	unpaused.Paused, unpaused.LockedFor = false, 0
	return reservedFor(set, &unpaused) > max(a.LockedFor-halfToken, 0)
}

// queuesBehindPause reports whether a peek shows a paused rate whose reservations reach to the end of the pause.
func queuesBehindPause(set *limits.Set, a *node.Answer) bool {
	return a.Paused && hasQueue(set, a) && a.ResetAfter-a.FillTime >= a.LockedFor-queueRounding
}

// staysReserved reports whether, after an unlock, a bucket's tokens are still reserved up to the former end of its pause.
// queuesBehindPause can miss that: at a high rate, one reservation is shorter than the skew between the clocks that time pauses
// and reservations.
func staysReserved(set *limits.Set, after *node.Answer, pauseEnd time.Time) bool {
	return hasQueue(set, after) && reservedFor(set, after) >= time.Until(pauseEnd)-queueRounding
}

// clearQueues drops the reservations that remain after an unlock has ended a pause. It resets the unlocked bucket, and the key's
// buckets in rate limits that are linked to it by colocate_with and reserved up to pauseEnd. before is the bucket's state before
// the unlock. It returns the state after the reset.
func (h keyHandler) clearQueues(r *http.Request, unlock node.Check, before *node.Answer, pauseEnd time.Time, total *resetTotals) node.Answer {
	ctx, set := context.WithoutCancel(r.Context()), h.limits.Set()
	reset := unlock
	reset.Cost = bucket.Reset
	placement := cmp.Or(set.ColocateWith(reset.Limit), reset.Limit)
	var others []node.Check
	for name := range set.Names() {
		if name != reset.Limit && cmp.Or(set.ColocateWith(name), name) == placement {
			others = append(others, node.Check{Limit: name, Key: reset.Key, Cost: bucket.Reset, Recall: true})
		}
	}
	resets, befores, confirmed := []node.Check{reset}, []node.Answer{*before}, true
	for i, a := range h.peek(ctx, others) {
		// A check of several limits that waits for the paused one charges this bucket as of the end of the wait. The bucket would
		// be full by then, so it may have tokens again up to one FillTime earlier. Only ResetAfter, the time until it is full,
		// shows how far the reservation reaches.
		reaches := a.ResetAfter >= time.Until(pauseEnd)-queueRounding
		switch {
		case a.Err != nil || a.Degraded:
			confirmed = false
		case reaches && hasQueue(set, &a):
			resets, befores = append(resets, others[i]), append(befores, a)
		}
	}
	afters := h.decide(ctx, resets)
	for i, c := range resets {
		a := &afters[i]
		if a.Err == nil && total.audited <= maxAudited {
			h.withNote(clearedNote).audit(r).Restored(bucket.OpReset, c.Limit, set.LoggedKey(c.Limit, a.Key), &befores[i], a)
		}
		switch {
		case a.Err != nil || a.Degraded:
			confirmed = false
		case !slices.Contains(total.cleared, c.Limit):
			total.cleared = append(total.cleared, c.Limit)
		}
	}
	if !confirmed {
		total.uncleared++
	}
	return afters[0]
}

// noteCleared adds a warning if clearQueues has reset any bucket.
func (t *resetTotals) noteCleared() {
	if t.cleared != nil {
		t.Warnings = append(t.Warnings, "cleared the queue in "+strings.Join(t.cleared, " and ")+" with a reset, since "+clearedNote)
	}
}
