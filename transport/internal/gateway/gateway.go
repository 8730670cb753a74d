// Package gateway decides the requests of visitors, for /v1/authorize and for the proxy. A visitor cannot be told to wait
// for reserved tokens as a client library can, so this package delays its request instead.
package gateway

import (
	"context"
	"errors"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/tracing"
	"github.com/tokenring/tokenring/transport/request"
)

// A Decider decides the requests of one front end. It is safe for concurrent use.
type Decider struct {
	Gate     *admission.Gate
	Sleepers *Sleepers
	// Reserves reports whether a limit has max_wait.
	Reserves func(limit string) bool
	// DidNotWait is told why a request was not delayed although its checks have a MaxWait. It gets pairs for the log.
	DidNotWait func(reason string, about ...any)
}

// A Watcher tells when the visitor of a delayed request disconnects.
type Watcher interface {
	// Watch returns a channel that is closed at that time. stop is called when the delay has ended.
	Watch() (gone <-chan struct{}, stop func())
}

// A Call is the request of one visitor.
type Call struct {
	Checks  []node.Check  // from admission.Gate.AppendForGateway
	Address string        // likewise
	Answers []node.Answer // as long as Checks; Decide fills it
	Visitor Watcher
	Span    *tracing.Span // nil unless the request is traced
}

// Decide decides a call. If its checks reserve tokens, it returns when those are due. If a limit does not support waiting,
// MaxWait is ignored: an error would make gateways fail open after an edit of the limit.
func (d *Decider) Decide(ctx context.Context, c *Call) request.Response {
	first := &c.Checks[0] // all have the same MaxWait
	if first.MaxWait > 0 && !d.canWait(c.Checks) {
		dropWait(c.Checks)
	}
	var w *waiter
	if first.MaxWait > 0 && first.DryCost == 0 {
		// Only a bounded number of requests may wait. Get a slot among them first, since a reservation of tokens cannot be undone.
		if slot, ok := d.Sleepers.Acquire(first.Key, c.Address); ok {
			defer d.Sleepers.Release(slot)
			w = &waiter{list: &d.Sleepers.waiting}
			first.Standby = w
		} else {
			dropWait(c.Checks)
		}
	}
	res := d.decideNow(ctx, c)
	if _, cannotWait := errors.AsType[*node.WaitError](res.Err); cannotWait {
		d.DidNotWait("", "error", res.Err)
		dropWait(c.Checks)
		clear(c.Answers)
		return d.decideNow(ctx, c)
	}
	if res.Err == nil && w != nil && w.join(first, res.Wait, c.Answers) {
		d.delay(ctx, c, w, res.Answer)
	}
	return res
}

func (d *Decider) decideNow(ctx context.Context, c *Call) request.Response {
	d.Gate.Decide(ctx, identity.Client{}, 0, c.Checks, c.Answers)
	res, _ := request.FirstResponse(c.Checks, c.Answers)
	return res
}

// canWait reports whether the checks of a request can share one reservation, and logs the reason if not.
func (d *Decider) canWait(checks []node.Check) bool {
	for i := range checks {
		switch c := &checks[i]; {
		case !d.Reserves(c.Limit):
			d.DidNotWait(": expected a rate with max_wait", "limit", c.Limit)
			return false
		case c.Key != checks[0].Key:
			d.DidNotWait(": expected one key for all its limits, and so the same identify", "limit", c.Limit)
			return false
		}
	}
	return true
}

func dropWait(checks []node.Check) {
	for i := range checks {
		checks[i].MaxWait = 0
		checks[i].Standby = nil
	}
}
