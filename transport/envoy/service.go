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
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
)

// Name is the full name of the service.
const Name = "envoy.service.ratelimit.v3.RateLimitService"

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

// JSON answers a request over HTTP, whose body is a RateLimitRequest in JSON.
func (s *Service) JSON(ctx context.Context, from identity.Evidence, body []byte) (code int, mediaType string, answer []byte) {
	var turn fairqueue.Turn
	defer turn.End() // keep the turn in the fair queue while encoding the response, which costs as much as decoding
	m, err := s.fromJSON(ctx, from, body, &turn)
	s.metrics.countError(err)
	switch {
	case status.Code(err) == codes.Unauthenticated:
		return 401, "text/plain", []byte(status.Convert(err).Message() + "\n")
	case status.Code(err) == codes.PermissionDenied:
		return 403, "text/plain", []byte(status.Convert(err).Message() + "\n")
	case err != nil:
		return 400, "text/plain", fmt.Appendf(nil, "Bad Request: %s\n", status.Convert(err).Message())
	}
	text, _ := protojson.Marshal(m) // cannot fail: all texts are valid UTF-8
	var compact bytes.Buffer
	_ = json.Compact(&compact, text) // protojson's white space is not stable
	code = 200
	if m.GetOverallCode() == over {
		code = 429
	}
	return code, "application/json", compact.Bytes()
}

func (s *Service) fromJSON(ctx context.Context, from identity.Evidence, body []byte, turn *fairqueue.Turn) (*rlsv3.RateLimitResponse, error) {
	client, err := s.gate.AdmitEnvoy(&s.callers, from)
	if err != nil {
		if bytes.Contains(body, []byte(`"descriptors"`)) { // do not record port scanners, which request /json too
			s.gate.RefusedEnvoy(&s.callers, from, err)
		}
		return nil, admission.Status(err)
	}
	if *turn, err = s.gate.Wait(ctx, from.Peer, len(body)); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	r := &rlsv3.RateLimitRequest{}
	if err := protojson.Unmarshal(body, r); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "%v: expected JSON such as %s, and units in capitals", err,
			`{"domain":"shop","descriptors":[{"entries":[{"key":"user","value":"ann"}]}]}`)
	}
	return s.answer(ctx, client, turn.Waited, r)
}

// countError counts a failed call, by reason.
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
