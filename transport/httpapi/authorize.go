package httpapi

import (
	"errors"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// authorizePath is followed by the name of a limit, or by several names with commas between them. Gateways
// ask there, with any method, whether they may pass a request on. They only look at the status and the
// headers of the reply.
const authorizePath = "/v1/authorize/"

// authorize tells a gateway, such as nginx, whether it may pass a client's request on.
func (s *Server) authorize(x *exchange) error {
	if x.conn != nil && len(x.forwardedFor) > 0 {
		x.conn.gateway = true
	}
	if err := s.gate.AdmitGateway(x.peer); err != nil {
		a, _ := s.readAuthorization(x) // a.Limits is set even after an error
		s.gate.RefusedGateway(x.peer, a.Limits, err)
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
	if x.isAbandoned(preferDrop) {
		// The gateway has timed out, and repeats the check on another node. This is a denial, since an error would make a
		// gateway that still listens fail open.
		x.denyForGateway(a.denyStatus)
		return nil
	}
	res := s.decideForGateway(x, address)
	if res.Err != nil {
		s.complain("a gateway sent a request that is invalid, so no limit was checked", "error", res.Err)
		return res.Err
	}
	x.limitHeaders(&res, false)
	if !res.Allowed {
		x.denyForGateway(a.denyStatus)
	}
	return nil
}

func (x *exchange) denyForGateway(status int) {
	x.status = status
	if status != 429 && status != 403 {
		// JSON errors can have this status too. Clients generated from OpenAPI tell a denial from an error by its Content-Type.
		x.mediaType = "text/plain"
	}
}

// decideForGateway decides the checks of a gateway. If they reserve tokens, it delays the response until those are due,
// since a gateway cannot wait itself. If a limit does not support waiting, max_wait_ms is ignored: an error would make
// gateways fail open after an edit of the limit.
func (s *Server) decideForGateway(x *exchange, address string) request.Response {
	first := &x.checks[0] // all have the same MaxWait
	if first.MaxWait > 0 && !s.canWait(x.checks) {
		dropWait(x.checks)
	}
	var w *waiter
	if first.MaxWait > 0 && first.DryCost == 0 {
		// Only a bounded number of requests may wait. Get a slot among them first, since a reservation of tokens cannot be undone.
		if slot, ok := s.sleepers.acquire(first.Key, address); ok {
			defer s.sleepers.release(slot)
			w = &waiter{list: &s.sleepers.waiting}
			first.Standby = w
		} else {
			dropWait(x.checks)
		}
	}
	res := s.decide(x, identity.Client{})
	if _, cannotWait := errors.AsType[*node.WaitError](res.Err); cannotWait {
		s.complain(didNotWait, "error", res.Err)
		dropWait(x.checks)
		x.answers = x.answers[:0]
		return s.decide(x, identity.Client{})
	}
	if res.Err == nil && w != nil && w.join(first, res.Wait, x.answers) {
		s.delay(x, w, res.Answer)
	}
	return res
}

const didNotWait = "a gateway sent max_wait_ms, but its request did not wait"

// canWait reports whether the checks of a gateway's request can share one reservation, and logs the reason if not.
func (s *Server) canWait(checks []node.Check) bool {
	for i := range checks {
		switch c := &checks[i]; {
		case !s.reserves(c.Limit):
			s.complain(didNotWait+": expected a rate with max_wait", "limit", c.Limit)
			return false
		case c.Key != checks[0].Key:
			s.complain(didNotWait+": expected one key for all its limits, and so the same identify", "limit", c.Limit)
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

// complain logs a problem that its sender may not notice: gateways, for example, hide error replies from
// their clients. There can be thousands of such requests a second, so it logs at most one line in 10 s.
func (s *Server) complain(what string, about ...any) {
	const every = 10 // seconds
	now, last := time.Now().Unix(), s.complained.Load()
	if now-last >= every && s.complained.CompareAndSwap(last, now) {
		s.log.Warn(what, about...)
	}
}
