package httpapi

import "github.com/tokenring/tokenring/bucket"

// leasesPath is followed by a lease of a concurrency limit. The lease is its own credential, so no token is required.
const leasesPath = "/v1/leases/"

var leaseOps = map[string]bucket.Op{"DELETE": bucket.OpRelease, "PUT": bucket.OpRenew}

// lease releases a lease (DELETE) or renews it (PUT).
func (s *Server) lease(x *exchange) error {
	if err := s.gate.Lease(x.ctx, leaseOps[string(x.method)], string(x.parameter)); err != nil {
		return err
	}
	return s.health(x)
}
