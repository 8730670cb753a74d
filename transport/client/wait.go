package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/transport/internal/waitlist"
)

// Errors of [Client.Wait], for errors.Is. The call has taken nothing.
var (
	ErrWaitTooLong = errors.New("the tokens would come too late")
	ErrNever       = errors.New("the tokens will never come")
)

var errClosed = errors.New("wait for tokens: the client is closed")

// Wait blocks until the key may use one token of a rate. See [Client.WaitCheck] for the details.
func (c *Client) Wait(ctx context.Context, limit, key string) error {
	return c.WaitN(ctx, limit, key, 1)
}

// WaitN is [Client.Wait] for n tokens. With 0 it returns at once.
func (c *Client) WaitN(ctx context.Context, limit, key string, n int64) error {
	if n == 0 {
		return ctx.Err()
	}
	_, err := c.WaitCheck(ctx, Check{Limit: limit, Key: key, Cost: n})
	return err
}

// WaitCheck blocks until a check of rates is allowed, and returns the last answer. One check reserves the tokens, and the
// call sleeps until they are there. It waits as long as needed, unless ctx has a deadline or check.MaxWait is set.
//
// Several limits, each with its own cost, share one reservation and one sleep. They need one key, and must be colocated: all
// but one have a colocate_with that names that one. The smallest max_wait applies.
//
// It returns an error at once, and takes nothing, if ctx is done, if a cost exceeds its burst ([ErrNever]), or if the wait
// would pass the deadline or check.MaxWait ([ErrWaitTooLong]). If ctx ends during the sleep, it returns the error of ctx.
// The reservation is not refunded then, but its start time goes to a later call of this client whose costs it covers.
//
// Quotas, windows and concurrency limits have no reservations, and get an [*Error]. So do several limits that are not
// colocated, in Redis mode, or on nodes that are too old.
//
// The call waits for the end of a pause. If this client learns during the sleep that the start time is inside a pause, the
// call forfeits its reservation at that time, and makes a new one. To learn of the pauses of other clients, a call that
// sleeps for more than 250 ms under a limit with max_pause peeks 100 ms before its start. A slow peek delays the start by
// at most 100 ms. While a pause denies the call, it checks again at least every 5 s, and so notices an unlock.
//
// If the wait exceeds the limit's max_wait, or the limit has none, or the node is too old for reservations, the call sleeps
// for the retry time and checks again. That takes more checks, different clients are not served in the order of their
// arrival, and a call may reach its deadline while others go first. If the limit has a lockout, the denial locks the key.
//
// If no node responds, Config.OnFailure decides. Fail returns its error, and Deny tries again every second. Allow paces the
// calls of this client at the last rates that it has seen for the key, or else at one per second, so several processes can
// exceed the limit together. The same pace applies while a node fails open without a wait.
func (c *Client) WaitCheck(ctx context.Context, check Check) (Answer, error) {
	if err := ctx.Err(); err != nil {
		return Answer{}, err
	}
	switch {
	case check.sign() <= 0 || check.Charge:
		return Answer{}, &Error{invalidArgument, "a peek, dry run, charge, refund or pause never waits: expected a check that takes tokens"}
	case check.MaxWait < 0:
		return Answer{}, &Error{invalidArgument, fmt.Sprintf("MaxWait: %v is negative: expected a duration, or 0 for no bound", check.MaxWait)}
	}
	w := waiter{c: c, check: check, ids: ratesOf(&check), bounded: ctx}
	if check.MaxWait > 0 {
		var cancel context.CancelFunc
		w.bounded, cancel = context.WithTimeout(ctx, check.MaxWait)
		defer cancel()
	}
	for {
		a, err := w.waitOnce(ctx)
		// Reserve again if the start falls in a pause, since the vendor would only respond with another 429.
		if err != nil || !time.Now().Before(c.pauses.earliestStart(&check)) {
			return a, err
		}
	}
}

// waitOnce reserves the tokens, and sleeps until they may be used.
func (w *waiter) waitOnce(ctx context.Context) (Answer, error) {
	w.ticket = nil
	a, err := w.reserve(ctx)
	if err != nil {
		return a, err
	}
	if w.ticket == nil && a.Wait > 0 {
		line, costs := w.line()
		w.ticket = w.c.waiting.Join(line, a.Wait, costs...)
	}
	return a, w.await(ctx, a.canPause && a.Wait > longestBlindSleep)
}

// A rateID names a bucket and the plan that decides its rate.
type rateID struct {
	bucketID
	plan string
}

// ratesOf returns the buckets from which a check takes tokens, sorted by limit. A limit that is named twice counts once.
func ratesOf(c *Check) (ids []rateID) {
	var names []string
	for i := range c.size() {
		if c.costAt(i) > 0 {
			names = append(names, c.limitAt(i))
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		ids = append(ids, rateID{bucketID{name, c.keyAt(0)}, c.Plan})
	}
	return ids
}

// A waiter is one call of WaitCheck.
type waiter struct {
	c     *Client
	check Check
	ids   []rateID // the buckets from which the check takes tokens, sorted by limit
	// bounded is the caller's context with MaxWait as its timeout. It bounds the sleeps, but must not abort a check.
	bounded context.Context
	endTurn func()           // lets the next caller for these buckets check; nil unless this waiter holds the turn
	ticket  *waitlist.Ticket // the call's entry in the waitlist; nil until it has a reservation to wait for
}

// line returns the waiter's queue in the waitlist, and its cost for each limit. Calls with the same key and limits, in
// any order, share a queue and can take over each other's reservations.
func (w *waiter) line() (line waitlist.Line, costs []int64) {
	line.Key, line.Terms = w.check.keyAt(0), w.c.pacer.terms(w.ids)
	var names []string
	for _, id := range w.ids {
		i := max(slices.Index(w.check.Limits, id.limit), 0)
		names = append(names, id.limit)
		costs = append(costs, w.check.costAt(i))
	}
	line.Limit = strings.Join(names, ",")
	return line, costs
}

// takeOver gives the call a reservation that another caller has abandoned, unless a dry run shows that a new one would be earlier, as
// after a refund.
func (w *waiter) takeOver(ctx context.Context, within time.Duration) (Answer, bool) {
	line, costs := w.line()
	w.ticket = w.c.waiting.Standby(line, within, costs...)
	if w.ticket == nil {
		return Answer{}, false
	}
	trial := w.check
	trial.DryRun, trial.MaxWait = true, max(time.Until(w.ticket.Start()), time.Millisecond)
	a, err := w.c.Check(ctx, trial)
	if err != nil || a.Allowed || a.Degraded || a.Locked || a.Banned {
		w.ticket.Abandon()
		w.ticket = nil
		return a, false
	}
	wait := max(time.Until(w.ticket.Start()), 0)
	allow := func(a *Answer) {
		a.Allowed = true
		a.RetryAfter = 0
		a.Wait = wait
	}
	allow(&a)
	for i := range a.Results() {
		allow(&a.Results()[i])
	}
	return a, true
}

// await sleeps until the reserved tokens may be used or ctx ends, and returns the error of ctx. If peeks is set, it also
// checks shortly before the end whether the key has been paused.
func (w *waiter) await(ctx context.Context, peeks bool) error {
	if w.ticket == nil {
		return ctx.Err()
	}
	if peeks {
		w.sleepAndPeek(ctx)
	} else {
		w.sleepUntilDue(ctx, nil)
	}
	if err := ctx.Err(); err != nil {
		w.ticket.Abandon()
		return err
	}
	w.ticket.Use()
	return nil
}

// sleepUntilDue reports whether the ticket became due before ctx ended and before the alarm, which may be nil.
func (w *waiter) sleepUntilDue(ctx context.Context, alarm <-chan time.Time) bool {
	select {
	case <-w.ticket.Due():
		return true
	case <-alarm:
	case <-ctx.Done():
	}
	return false
}

// sleepAndPeek sleeps until the reserved tokens may be used. Shortly before, it asks a node whether the key has been
// paused. If the call takes over another caller's earlier reservation and wakes early, it asks at that moment.
func (w *waiter) sleepAndPeek(ctx context.Context) {
	isDue := w.sleepUntilDue(ctx, time.After(time.Until(w.ticket.Start())-peekLead))
	if ctx.Err() != nil {
		return
	}
	peeked := w.c.lookForPause(w.check)
	if !isDue {
		w.sleepUntilDue(ctx, nil)
	}
	select {
	case <-peeked:
	case <-time.After(reservable(w.bounded, peekLead)): // a slow peek must not make the caller miss its deadline
	case <-ctx.Done():
	}
}

// reserve repeats the check until it is allowed.
func (w *waiter) reserve(ctx context.Context) (Answer, error) {
	defer w.leave()
	// Queue behind the callers that were already denied. Otherwise a caller in a tight loop would take each new token before them. A
	// call skips the queue if its deadline is near or its check may be invalid, so that it can fail at once.
	othersWait := w.c.turns.longest(w.ids) > 0
	if othersWait && timeLeft(w.bounded) > longestTurn && w.c.pacer.isPossible(&w.check) {
		if err := w.takeTurn(); err != nil {
			return Answer{}, w.ended(ctx)
		}
	}
	for denials := 1; ; denials++ {
		within := reservable(ctx, min(timeLeft(w.bounded), bucket.LongestWait))
		if a, ok := w.takeOver(ctx, within); ok {
			return a, nil
		}
		// Send at least 1 ms, so that the node rejects a limit that does not support reservations.
		w.check.MaxWait = max(within, time.Millisecond)
		a, err := w.c.Check(ctx, w.check)
		switch {
		case err != nil && ctx.Err() != nil:
			return a, ctx.Err()
		case err != nil:
			return a, err
		case a.Allowed && a.Degraded:
			w.c.pacer.reserve(&w.check, &a, &w.c.pauses, timeLeft(w.bounded))
		case !a.Allowed && a.Node == "" && w.c.closed.Load():
			return a, errClosed
		default:
			w.c.pacer.learn(&w.check, &a)
		}
		if a.Allowed {
			return a, nil
		}
		if err := hopeless(&a, w.check.costOf(&a), a.RetryAfter, timeLeft(w.bounded)); err != nil {
			return a, err
		}
		if err := w.backOff(&a, denials); err != nil {
			return a, w.ended(ctx)
		}
	}
}

// ended returns the error for a waiter whose time has run out between checks.
func (w *waiter) ended(ctx context.Context) error {
	return cmp.Or(ctx.Err(), fmt.Errorf("wait for limit %q: %w: other callers were first", cmp.Or(limitsOf(&w.check), "default"), ErrWaitTooLong))
}

// hopeless returns an error if the wait for tokens is Never, or longer than the time that the caller has left.
func hopeless(a *Answer, cost int64, wait, left time.Duration) error {
	switch {
	case wait == Never && cost > a.Burst:
		return fmt.Errorf("wait for limit %q: %w: the cost of %d exceeds the burst of %d", a.Limit, ErrNever, cost, a.Burst)
	case wait == Never:
		return fmt.Errorf("wait for limit %q: %w: it does not refill", a.Limit, ErrNever)
	case wait > max(left, 0):
		return fmt.Errorf("wait for limit %q: %w: in %v, with %v left", a.Limit, ErrWaitTooLong, wait, max(left, 0).Round(time.Millisecond))
	}
	return nil
}

// backOff sleeps after a denial. All denied callers get the same retry time, and most would be denied again. So those of one
// client take turns, and a random delay that grows with each denial spreads out those of different clients.
func (w *waiter) backOff(denial *Answer, denials int) error {
	retry := denial.RetryAfter
	spread := min(retry/20, time.Second) + time.Millisecond<<min(denials, 8)
	spread = min(spread, (timeLeft(w.bounded)-retry)/2)
	delay := retry + rand.N(max(spread, 1))
	if denial.PausedFor > 0 {
		delay = min(delay, longestPausedSleep-rand.N(time.Second))
	}
	due := time.Now().Add(delay)
	if retry > longestTurn && !w.canStarve(denial) {
		w.leave()
		return sleep(w.bounded, time.Until(due))
	}
	if err := w.takeTurn(); err != nil {
		return err
	}
	for retry > longestTurn && time.Until(due) > longestTurn {
		if err := sleep(w.bounded, longestTurn); err != nil {
			return err
		}
		if holdsUpOthers := w.c.turns.longest(w.ids) > 1; holdsUpOthers {
			return nil
		}
	}
	return sleep(w.bounded, time.Until(due))
}

// canStarve reports whether callers with smaller costs could take the tokens that a denied waiter needs, before it has enough.
func (w *waiter) canStarve(denial *Answer) bool {
	deniesAll := denial.Locked || denial.Banned || denial.PausedFor > 0
	return !deniesAll && (w.check.costOf(denial) > 1 || len(w.ids) > 1)
}

func (w *waiter) takeTurn() (err error) {
	if w.endTurn == nil {
		w.endTurn, err = w.c.turns.await(w.bounded, w.ids)
	}
	return err
}

func (w *waiter) leave() {
	if w.endTurn != nil {
		w.endTurn()
		w.endTurn = nil
	}
}

// reservable shortens a wait so that it ends before the deadline of ctx, with a margin for the round trip. Under overload,
// most reservations use the whole wait. Without the margin, their callers would time out and waste the reserved tokens.
func reservable(ctx context.Context, wait time.Duration) time.Duration {
	left := max(timeLeft(ctx), 0)
	return min(wait, left-min(left/10, 50*time.Millisecond))
}

// timeLeft returns the time until the deadline of ctx, or the longest duration if it has none.
func timeLeft(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline)
	}
	return forever
}

// sleep returns after d or when ctx ends, with the error of ctx.
func sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
