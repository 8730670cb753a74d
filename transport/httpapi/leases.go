package httpapi

import (
	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/transport/request"
)

// leasesPath is followed by the lease of a concurrent limit. To know a lease is the right to end it, so no
// token is asked for.
const leasesPath = "/v1/leases/"

var leaseOps = map[string]bucket.Op{"DELETE": bucket.OpRelease, "PUT": bucket.OpRenew}

// lease gives the places of a lease back (DELETE) or renews it (PUT).
func (s *Server) lease(x *exchange, lease string) error {
	op, ok := leaseOps[string(x.method)]
	if !ok {
		const allowed = "DELETE, PUT"
		x.values = append(x.values, allowed...)
		x.header(headerAllow)
		return &request.Error{Code: request.MethodNotAllowed, Message: "want " + allowed}
	}
	if err := s.gate.Lease(s.ctx, op, lease); err != nil {
		return err
	}
	return s.health(x)
}
