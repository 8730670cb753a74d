package httpapi

import (
	"errors"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/waitlist"
	"github.com/tokenring/tokenring/transport/request"
)

// authorizePath is followed by the name of a limit, or by several names with commas between them. Gateways
// ask there, with any method, whether they may pass a request on. They only look at the status and the
// headers of the reply.
const authorizePath = "/v1/authorize/"

// authorize answers a gateway.
func (s *Server) authorize(x *exchange) error {
	if x.conn != nil && len(x.forwardedFor) > 0 {
		x.conn.gateway = true
	}
	if err := s.gate.AdmitGateway(x.peer); err != nil {
		return err
	}
	a, err := s.readAuthorization(x)
	if err != nil {
		return err
	}
	var address string
	if x.checks, address, err = s.gate.AppendForGateway(x.checks, x.evidence(), x.sent, a.GatewayRequest); err != nil {
		return err
	}
	res := s.decideForGateway(x, address)
	if res.Err != nil {
		s.complain("a gateway sent a request that is invalid, so no limit was checked", "error", res.Err)
		return res.Err
	}
	x.limitHeaders(&res, false)
	if !res.Allowed {
		x.status = a.denyStatus
		if x.status != 429 && x.status != 403 {
			x.mediaType = "text/plain" // errors can have this status too, and generated clients tell them apart by the type
		}
	}
	return nil
}

// decideForGateway decides the checks of a gateway, and sleeps for their wait, since a gateway cannot. A check that
// cannot wait is decided as one that does not: an error would make gateways fail open after an edit of the limit.
func (s *Server) decideForGateway(x *exchange, address string) request.Response {
	c := &x.checks[0] // only a single limit can wait
	if c.MaxWait > 0 && !s.reserves(c.Limit) {
		s.complain("a gateway sent max_wait_ms, but its request did not wait: expected a rate with max_wait", "limit", c.Limit)
		c.MaxWait = 0
	}
	var w *waiter
	if c.MaxWait > 0 && c.DryCost == 0 {
		// The slot comes first, since a reservation cannot be cancelled.
		if slot, ok := s.sleepers.acquire(c.Key, address); ok {
			defer s.sleepers.release(slot)
			w = &waiter{list: &s.sleepers.waiting}
			c.Standby = w
		} else {
			c.MaxWait = 0
		}
	}
	res := s.decide(x, identity.Client{})
	if _, edited := errors.AsType[*node.WaitError](res.Err); edited {
		c.MaxWait, c.Standby, x.answers = 0, nil, x.answers[:0]
		return s.decide(x, identity.Client{})
	}
	if res.Err == nil && w != nil {
		if ticket := w.ticketFor(c, res.Answer); ticket != nil {
			s.sleep(x, ticket, res.Answer)
		}
	}
	return res
}

// A waiter is the node.Standby of one request. If that finds the queue full, it can take the place of one that has left.
type waiter struct {
	list    *waitlist.List
	claimed *waitlist.Ticket // nil unless it has taken such a place
}

func lineOf(c *node.Check, a *node.Answer) waitlist.Line {
	return waitlist.Line{Limit: a.Limit, Key: a.Key, Cost: c.Cost, Burst: a.Burst, FillTime: a.FillTime}
}

func (w *waiter) Claim(c *node.Check, denial *node.Answer) (wait time.Duration, ok bool) {
	if denial.Degraded || denial.LockedFor > 0 {
		return 0, false
	}
	w.claimed = w.list.Standby(lineOf(c, denial), c.MaxWait)
	if w.claimed == nil {
		return 0, false
	}
	return max(time.Until(w.claimed.Start()), 0), true
}

// ticketFor returns nil if the request does not wait.
func (w *waiter) ticketFor(c *node.Check, a *node.Answer) *waitlist.Ticket {
	if w.claimed != nil || a.Wait == 0 {
		return w.claimed
	}
	return w.list.Join(lineOf(c, a), a.Wait)
}

// sleep waits for a reservation, and updates its figures to the time of the response. A sleep that cannot be completed
// becomes a denial, so that no request starts early.
func (s *Server) sleep(x *exchange, ticket *waitlist.Ticket, a *node.Answer) {
	begin := time.Now()
	gone, stop := x.conn.watch()
	completed := s.sleepers.sleep(ticket, gone)
	stop()
	slept := time.Since(begin)
	if a.ResetAfter > 0 {
		a.ResetAfter = max(a.ResetAfter-slept, 0)
	}
	if !completed {
		a.Allowed, a.RetryAfter = false, max(request.MoreAfter(a, request.NewFigures(a)), time.Until(ticket.Start()))
	}
	x.span.Verdict(completed, false)
}

// complain logs a problem that its sender may not notice: gateways, for example, hide error replies from
// their clients. There can be thousands of such requests a second, so it logs at most one line in 10 s.
func (s *Server) complain(what string, about ...any) {
	const every = 10 // seconds
	now, last := time.Now().Unix(), s.complained.Load()
	if now-last >= every && s.complained.CompareAndSwap(last, now) {
		s.log.Warn(what, about...)
	}
}
