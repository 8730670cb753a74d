package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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

// WaitCheck blocks until a check of one rate is allowed, and returns the last answer. One check reserves the tokens, and the
// call sleeps until they are there. It waits as long as needed, unless ctx has a deadline or check.MaxWait is set.
//
// It returns an error at once, and takes nothing, if ctx is done, if the cost exceeds the burst ([ErrNever]), or if the wait
// would pass the deadline or check.MaxWait ([ErrWaitTooLong]). If ctx ends during the sleep, it returns the error of ctx.
// The reservation is not refunded then, but its start time goes to a later call of this client with the same key and cost.
// Quotas, windows, concurrency limits and several limits have no reservations, and get an [*Error].
//
// If the wait exceeds the limit's max_wait, or the limit has none, or the node is too old for reservations, the call sleeps
// for the retry time and checks again. That takes more checks, different clients are not served in the order of their
// arrival, and a call may reach its deadline while others go first. If the limit has a lockout, the denial locks the key.
//
// If no node responds, Config.OnFailure decides. Fail returns its error, and Deny tries again every second. Allow paces the
// calls of this client at the last rate that it has seen for the key, or else at one per second, so several processes can
// exceed the limit together. The same pace applies while a node fails open without a wait.
func (c *Client) WaitCheck(ctx context.Context, check Check) (Answer, error) {
	if err := ctx.Err(); err != nil {
		return Answer{}, err
	}
	switch {
	case check.sign() <= 0 || check.Charge:
		return Answer{}, &Error{invalidArgument, "a peek, dry run, charge or refund never waits: expected a check that takes tokens"}
	case check.MaxWait < 0:
		return Answer{}, &Error{invalidArgument, fmt.Sprintf("MaxWait: %v is negative: expected a duration, or 0 for no bound", check.MaxWait)}
	}
	w := waiter{c: c, check: check, id: rateID{bucketID{limitsOf(&check), check.keyAt(0)}, check.Plan}, bounded: ctx}
	if check.MaxWait > 0 {
		var cancel context.CancelFunc
		w.bounded, cancel = context.WithTimeout(ctx, check.MaxWait)
		defer cancel()
	}
	a, err := w.reserve(ctx)
	if err != nil {
		return a, err
	}
	if !a.Degraded || a.Wait > 0 {
		c.pacer.learn(w.id, &a)
	} else if a.Wait, err = c.pacer.reserve(w.id, &a, check.costAt(0), timeLeft(w.bounded)); err != nil {
		a.Allowed = false
		return a, err
	}
	if w.ticket == nil && a.Wait > 0 {
		w.ticket = c.waiting.Join(w.line(&a), a.Wait)
	}
	return a, w.await(ctx)
}

// A rateID names a bucket and the plan that decides its rate.
type rateID struct {
	bucketID
	plan string
}

// A waiter is one call of WaitCheck.
type waiter struct {
	c     *Client
	check Check
	id    rateID
	// bounded also ends with the caller's MaxWait, which bounds the sleeps but must not abort a check.
	bounded context.Context
	endTurn func()           // nil unless it is the turn of this waiter
	ticket  *waitlist.Ticket // nil until it has a start time to wait for
}

func (w *waiter) line(a *Answer) waitlist.Line {
	return waitlist.Line{Limit: w.id.limit, Key: w.id.key, Cost: w.check.costAt(0), Burst: a.Burst, FillTime: a.FillTime}
}

// standby turns a denial into a reservation, if another caller has abandoned one.
func (w *waiter) standby(a *Answer) bool {
	if a.Degraded || a.Locked {
		return false
	}
	w.ticket = w.c.waiting.Standby(w.line(a), w.check.MaxWait)
	if w.ticket != nil {
		a.Allowed = true
		a.RetryAfter = 0
		a.Wait = max(time.Until(w.ticket.Start()), 0)
	}
	return a.Allowed
}

// await returns at the start time or when ctx ends, with the error of ctx.
func (w *waiter) await(ctx context.Context) error {
	if w.ticket == nil {
		return ctx.Err()
	}
	select {
	case <-w.ticket.Due():
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		w.ticket.Abandon()
		return err
	}
	w.ticket.Use()
	return nil
}

// reserve repeats the check until it is allowed.
func (w *waiter) reserve(ctx context.Context) (Answer, error) {
	defer w.leave()
	// Callers in a loop would otherwise take each free reservation, and starve those that were denied. One that is short of
	// time checks first, so that it can fail at once.
	if timeLeft(w.bounded) > longestTurn && w.c.turns.busy(w.id, w.check.costAt(0)) {
		if err := w.takeTurn(); err != nil {
			return Answer{}, w.ended(ctx)
		}
	}
	for denials := 1; ; denials++ {
		// Even the shortest wait makes a node refuse a limit that has no reservations.
		w.check.MaxWait = max(reservable(ctx, min(timeLeft(w.bounded), bucket.LongestWait)), time.Millisecond)
		a, err := w.c.Check(ctx, w.check)
		switch {
		case err != nil && ctx.Err() != nil:
			return a, ctx.Err()
		case err != nil || a.Allowed:
			return a, err
		case a.Node == "" && w.c.closed.Load():
			return a, errClosed
		case w.standby(&a):
			return a, nil
		}
		w.c.pacer.learn(w.id, &a)
		if err := hopeless(&a, w.check.costAt(0), a.RetryAfter, timeLeft(w.bounded)); err != nil {
			return a, err
		}
		if err := w.pause(a.RetryAfter, denials); err != nil {
			return a, w.ended(ctx)
		}
	}
}

// ended returns the error for a waiter whose time has run out between checks.
func (w *waiter) ended(ctx context.Context) error {
	return cmp.Or(ctx.Err(), fmt.Errorf("wait for limit %q: %w: other callers were first", cmp.Or(w.id.limit, "default"), ErrWaitTooLong))
}

// hopeless returns an error if tokens that come after a wait, which may be Never, are of no use to a caller.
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

// pause sleeps after a denial. All denied callers get the same retry time, and most would be denied again. So those of one
// client take turns, and a random delay that grows with each denial spreads out those of different clients.
func (w *waiter) pause(retry time.Duration, denials int) error {
	spread := min(retry/20, time.Second) + time.Millisecond<<min(denials, 8)
	spread = min(spread, (timeLeft(w.bounded)-retry)/2)
	due := time.Now().Add(retry + rand.N(max(spread, 1)))
	if retry > longestTurn {
		w.leave()
	} else if err := w.takeTurn(); err != nil {
		return err
	}
	return sleep(w.bounded, time.Until(due))
}

func (w *waiter) takeTurn() (err error) {
	if w.endTurn == nil {
		w.endTurn, err = w.c.turns.await(w.bounded, w.id, w.check.costAt(0))
	}
	return err
}

func (w *waiter) leave() {
	if w.endTurn != nil {
		w.endTurn()
		w.endTurn = nil
	}
}

// reservable shortens a wait so that it ends before the deadline of ctx. It leaves time for the round trip: under overload
// most reservations are as long as they may be, and their tokens would be lost.
func reservable(ctx context.Context, wait time.Duration) time.Duration {
	left := max(timeLeft(ctx), 0)
	return min(wait, left-min(left/10, 50*time.Millisecond))
}

// timeLeft returns the time until the deadline of ctx, or the longest duration if it has none.
func timeLeft(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline)
	}
	return 1<<63 - 1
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
