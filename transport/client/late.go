package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

// This file handles a take (a check that takes tokens) whose response comes too late. A client that fails closed has rejected the
// user's request by then, so the take must neither be billed nor lock the key out. Such a client gives each take a deadline, after
// which the node drops it. If the node was in time and only its response is late, the client refunds the take.
//
// Clocks of different hosts cannot be compared, so the deadline is on a clock that the node keeps for the stream and sends with its
// responses. A wrong estimate of that clock does no harm: a take that is dropped while its caller waits is sent again.

// errExpired says that the node has dropped a check as past its deadline, although the caller was still waiting.
var errExpired = errors.New("the check has reached the node after its deadline")

// unsent is the placeholder id of a request. The stream's multiplexer (package mux) sets the real id when it sends the request.
const unsent = math.MaxUint64

// setClock records the node's clock for the stream, which the node has rounded down to milliseconds.
func (l *link) setClock(ms int64) {
	l.clockOffset.Store(int64(time.Duration(ms)*time.Millisecond - time.Since(l.born)))
}

// deadlineIn converts the timeout d to a deadline in milliseconds on the clock that the node keeps for this stream. The
// node accepts a check until the end of that millisecond, so the result is the last one that ends within d. With a later
// one, the node could count a check whose caller has just given up.
func (l *link) deadlineIn(d time.Duration) int64 {
	at := time.Since(l.born) + time.Duration(l.clockOffset.Load()) + d
	return max(at.Milliseconds()-1, 1)
}

func isExpired(r *tokenringv1.CheckResponse) bool {
	return r.GetError().GetCode() == tokenringv1.ExpiredCode
}

// An abandoned is a request that was sent, and for whose response the client has stopped waiting.
type abandoned struct {
	link *link
	id   uint64
	at   int  // position of its check in the call
	take bool // the request takes tokens: it is not a dry run, peek, charge or refund
}

// maxLate bounds the timed-out checks per stream that are tracked for a later correction. More can pile up only while the
// node stalls, and the node then drops them as past their deadline.
const maxLate = 10_000

// lateChecks tracks the requests that the client has stopped waiting for. It pairs two halves, which arrive in either order: what
// the caller was told, and the node's late response. If they disagree, Client.correct refunds or charges the tokens.
type lateChecks struct {
	mu   sync.Mutex // guards byID
	byID map[uint64]lateCheck
}

type lateCheck struct {
	take     *Check // the check whose tokens may need a refund or a charge; nil if no correction is needed
	served   bool   // the caller was allowed without the node's response
	response *tokenringv1.CheckResponse
}

// match combines the caller's result and the late response of a request. If only one half has arrived, it stores that
// half and returns false.
func (l *lateChecks) match(id uint64, half lateCheck) (whole lateCheck, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	other, ok := l.byID[id]
	if !ok {
		l.keep(id, half)
		return lateCheck{}, false
	}
	delete(l.byID, id)
	return lateCheck{cmp.Or(half.take, other.take), half.served || other.served, cmp.Or(half.response, other.response)}, true
}

// keep stores half unless the map is full. The caller holds l.mu.
func (l *lateChecks) keep(id uint64, half lateCheck) {
	if l.byID == nil {
		l.byID = map[uint64]lateCheck{}
	}
	if len(l.byID) < maxLate {
		l.byID[id] = half
	}
}

func (l *lateChecks) awaitsTake() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, half := range l.byID {
		if half.take != nil {
			return true
		}
	}
	return false
}

// forget drops the checks of a stream that has ended.
func (l *lateChecks) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byID = nil
}

// expectLate records whether the caller of a timed-out request was allowed (served), to compare that with the node's late response.
func (c *Client) expectLate(a abandoned, check *Check, served bool) {
	half := lateCheck{served: served}
	if a.take {
		half.take = new(check.clone())
	}
	if whole, ok := a.link.late.match(a.id, half); ok {
		c.correct(whole)
	}
}

// receiveLate handles a response for which no caller waits. It does not block.
func (c *Client) receiveLate(from *link, r *tokenringv1.CheckResponse) {
	if lease := r.Lease; lease != "" {
		c.startCorrection(func() {
			c.release(lease, "the slot of a late response could not be released, so it stays taken until its lease expires")
		})
	}
	if c.onFailure == Allow {
		return
	}
	if whole, ok := from.late.match(r.Id, lateCheck{response: r}); ok {
		c.correct(whole)
	}
}

// correct makes the node's count match what the caller of a timed-out check was told. It charges the tokens if the caller
// was allowed but the node dropped the check, and refunds them in the opposite case. It does not block.
func (c *Client) correct(l lateCheck) {
	if l.take == nil {
		return
	}
	a := answerOf(l.response)
	switch {
	case l.served && isExpired(l.response):
		l.take.Charge, l.take.MaxWait = true, 0
		c.startCorrection(func() { c.settle(*l.take) })
	case !l.served && a.Allowed && a.Wait == 0: // a reservation is not refunded, since others are queued behind it
		c.startCorrection(func() { c.refund(l.take, &a) })
	}
}

func (c *Client) startCorrection(correct func()) {
	c.corrections.Add(1)
	c.correcting.Go(func() {
		defer c.corrections.Add(-1)
		correct()
	})
}

// awaitLate waits up to Config.Timeout for late responses and the refunds or charges that they cause, before Close disconnects.
func (c *Client) awaitLate(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	isDue := func() bool {
		return slices.ContainsFunc(c.allLinks(), func(l *link) bool { return l.late.awaitsTake() }) || c.corrections.Load() > 0
	}
	for isDue() && sleep(ctx, 10*time.Millisecond) == nil {
	}
}
