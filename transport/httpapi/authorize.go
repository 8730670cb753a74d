package httpapi

import (
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/internal/gateway"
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
	x.answers = append(x.answers, make([]node.Answer, len(x.checks))...)
	res := s.gateways.Decide(x.ctx, &gateway.Call{Checks: x.checks, Address: address, Answers: x.answers, Visitor: x.conn, Span: x.span})
	if res.Err != nil {
		s.complaints.Warn("a gateway sent a request that is invalid, so no limit was checked", "error", res.Err)
		return res.Err
	}
	x.headers.AddLimits(&res, false)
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
