package httpapi

import (
	"context"
	"strconv"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// Envoy answers requests of Envoy's rate limit service in JSON.
type Envoy interface {
	JSON(ctx context.Context, from identity.Evidence, body []byte) (status int, mediaType string, answer []byte)
}

// An envoyTruster is an Envoy with its own list of trusted callers. Trusts is not part of the exported interface Envoy,
// since a new method would break existing implementations.
type envoyTruster interface{ Trusts(identity.Evidence) bool }

func (s *Server) trustsEnvoy(x *exchange) bool {
	if service, ok := s.envoy.(envoyTruster); ok {
		return service.Trusts(s.evidenceWithToken(x))
	}
	return s.trustsCaller(x)
}

// askEnvoy passes a request to Envoy's rate limit service. It ignores Content-Type, since curl -d does not send application/json.
func (s *Server) askEnvoy(x *exchange) error {
	if len(x.body) > maxCheckBody {
		return &request.Error{Code: request.BodyTooLarge, Message: "the body has " + strconv.Itoa(len(x.body)) +
			" bytes: expected at most " + strconv.Itoa(maxCheckBody)}
	}
	var answer []byte
	x.status, x.mediaType, answer = s.envoy.JSON(x.ctx, s.evidenceWithToken(x), x.body)
	if x.status == 401 {
		x.challenge()
	}
	x.out = append(x.out, answer...)
	return nil
}

// healthcheck responds like envoyproxy/ratelimit, since existing probes compare the body.
func (s *Server) healthcheck(x *exchange) error {
	x.mediaType = "text/plain"
	if reason := s.notReady(); reason != "" {
		x.status = 500
		x.out = append(append(x.out, reason...), '\n')
		return nil
	}
	x.out = append(x.out, "OK"...)
	return nil
}
