package grpcapi

import (
	"context"
	"time"

	"github.com/tokenring/tokenring/bucket"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/internal/admission"
)

// Release frees the slots of a lease. Like Renew, it also serves callers in the same process.
func (s *Server) Release(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error) {
	ctx, span := s.tracer.StartLocal(ctx, "tokenring.Release")
	defer span.End()
	return s.release(ctx, 0, m)
}

// Renew renews a lease.
func (s *Server) Renew(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error) {
	ctx, span := s.tracer.StartLocal(ctx, "tokenring.Renew")
	defer span.End()
	return s.renew(ctx, 0, m)
}

func (s *Server) release(ctx context.Context, _ time.Duration, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error) {
	return lease(s.gate.Lease(ctx, bucket.OpRelease, m.GetLease()))
}

func (s *Server) renew(ctx context.Context, _ time.Duration, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error) {
	return lease(s.gate.Lease(ctx, bucket.OpRenew, m.GetLease()))
}

func lease(err error) (*tokenringv1.LeaseResponse, error) {
	if err != nil {
		return nil, admission.Status(err)
	}
	return new(tokenringv1.LeaseResponse), nil
}

// isLeaseMethod reports whether a method releases or renews a lease. It then needs no bearer token: the lease is the credential.
func isLeaseMethod(name string) bool {
	return name == tokenringv1.RateLimitService_Release_FullMethodName || name == tokenringv1.RateLimitService_Renew_FullMethodName
}
