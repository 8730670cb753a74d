package envoy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tokenring/tokenring/transport/identity"
)

// Name is the full name of the service.
const Name = "envoy.service.ratelimit.v3.RateLimitService"

// Register adds the service to a gRPC server.
func (s *Service) Register(to grpc.ServiceRegistrar) { rlsv3.RegisterRateLimitServiceServer(to, s) }

// WriteRules writes a line for each rule, as the reference server lists them.
func (s *Service) WriteRules(to io.Writer) error {
	set := s.rules.Load()
	if set == nil {
		return nil
	}
	for r := range set.Rules() {
		_, err := fmt.Fprintf(to, "%s: unit=%s requests_per_unit=%d, shadow_mode: %t, quota_mode: %t\n",
			r.Path, strings.ToUpper(r.Unit.String()), r.Requests, r.Shadow, r.Quota || s.config.Quota)
		if err != nil {
			return fmt.Errorf("write rules: %w", err)
		}
	}
	return nil
}

// ShouldRateLimit answers a call over gRPC.
func (s *Service) ShouldRateLimit(ctx context.Context, r *rlsv3.RateLimitRequest) (*rlsv3.RateLimitResponse, error) {
	err := s.admit(ctx)
	var m *rlsv3.RateLimitResponse
	if err == nil {
		m, err = s.answer(ctx, r)
	}
	s.metrics.countError(err)
	return m, err
}

// JSON answers a request over HTTP, whose body is a RateLimitRequest in JSON.
func (s *Service) JSON(ctx context.Context, from identity.Evidence, body []byte) (code int, mediaType string, answer []byte) {
	m, err := s.fromJSON(ctx, from, body)
	s.metrics.countError(err)
	switch {
	case status.Code(err) == codes.PermissionDenied:
		return 403, "text/plain", []byte(status.Convert(err).Message() + "\n")
	case err != nil:
		return 400, "text/plain", fmt.Appendf(nil, "Bad Request: %s\n", status.Convert(err).Message())
	}
	text, _ := protojson.Marshal(m) // cannot fail: all texts are valid UTF-8
	var compact bytes.Buffer
	_ = json.Compact(&compact, text) // protojson puts spaces where it likes
	code = 200
	if m.GetOverallCode() == over {
		code = 429
	}
	return code, "application/json", compact.Bytes()
}

func (s *Service) fromJSON(ctx context.Context, from identity.Evidence, body []byte) (*rlsv3.RateLimitResponse, error) {
	if err := s.admitFrom(from.Peer, from.ForwardedFor); err != nil {
		return nil, err
	}
	r := &rlsv3.RateLimitRequest{}
	if err := protojson.Unmarshal(body, r); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "%v: want JSON such as %s, and units in capitals", err,
			`{"domain":"shop","descriptors":[{"entries":[{"key":"user","value":"ann"}]}]}`)
	}
	return s.answer(ctx, r)
}

// countError counts a call without an answer.
func (m *metrics) countError(err error) {
	if err == nil {
		return
	}
	reason := invalid
	switch code := status.Code(err); {
	case code == codes.PermissionDenied || code == codes.Unauthenticated:
		reason = refused
	case code == codes.DeadlineExceeded || code == codes.Canceled || errors.Is(err, context.DeadlineExceeded):
		reason = late
	}
	m.errors.WithLabelValues(reason).Inc()
}
