package httpapi

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// leasesPath is followed by a lease of a concurrency limit. The lease is its own credential, so no token is required.
const leasesPath = "/v1/leases/"

var leaseOps = map[string]bucket.Op{"DELETE": bucket.OpRelease, "PUT": bucket.OpRenew}

// longestBinding is how long a renewal stays open. It is below the usual timeouts of load balancers, which would look like the caller's end.
const longestBinding = 10 * time.Second

// lease releases a lease (DELETE) or renews it (PUT).
func (s *Server) lease(x *exchange) error {
	op, lease := leaseOps[string(x.method)], string(x.parameter)
	if err := s.gate.Lease(x.ctx, op, lease); err != nil {
		return err
	}
	if op == bucket.OpRenew && x.conn != nil && x.prefers(preferRelease) && s.callerEnds(x, lease) {
		_ = s.gate.Lease(x.ctx, bucket.OpRelease, lease) // it fails only if the lease has ended already
	}
	return s.health(x)
}

// callerEnds delays the response to a renewal, and reports whether the caller closes its connection meanwhile. A client that has been
// closed while its work still runs binds its leases to its process in this way, since a signal lets it send no release.
func (s *Server) callerEnds(x *exchange, lease string) bool {
	slot, ok := s.sleepers.Acquire(lease, "")
	if !ok {
		return false
	}
	defer s.sleepers.Release(slot)
	gone, stop := x.conn.Watch()
	defer stop()
	select {
	case <-gone:
		return true
	case <-s.sleepers.Closing():
	case <-time.After(longestBinding):
	}
	return false
}
