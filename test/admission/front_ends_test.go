package admission

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tokenring/tokenring/bucket"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/harness"
)

// A call is a check. Without a key it is for the caller's address.
type call = harness.Check

// A result has the parts of a response that all front ends send.
type result struct {
	allowed bool
	lease   string
}

// A frontEnd is one way to reach a bucket.
type frontEnd struct {
	name, pkg string // pkg is below transport/
	counter   counter
	namesKeys bool        // every check names a key
	lacks     []bucket.Op // operations that it cannot express, apart from those on leases
	check     func(*session, call) result
	lease     func(s *session, op bucket.Op, lease string) bool // nil if it has no leases
}

var frontEnds = []frontEnd{
	{name: "HTTP", pkg: "httpapi", counter: namedLimits, check: overHTTP, lease: leaseOverHTTP},
	{name: "HTTP batch", pkg: "httpapi", counter: namedLimits, check: inHTTPBatch},
	{name: "gateway", pkg: "httpapi", counter: namedLimits, check: asGateway,
		lacks: []bucket.Op{bucket.OpPeek, bucket.OpRefund, bucket.OpCharge, bucket.OpReset}},
	{name: "gRPC", pkg: "grpcapi", counter: namedLimits, check: overGRPC, lease: leaseOverGRPC},
	{name: "gRPC batch", pkg: "grpcapi", counter: namedLimits, check: inGRPCBatch},
	{name: "gRPC stream", pkg: "grpcapi", counter: namedLimits, check: inGRPCStream},
	{name: "RESP", pkg: "resp", counter: namedLimits, namesKeys: true, check: overRESP, lease: leaseOverRESP, lacks: []bucket.Op{bucket.OpCharge}},
	{name: "CL.THROTTLE", pkg: "resp", counter: throttles, namesKeys: true, check: throttle, lacks: []bucket.Op{bucket.OpCharge}},
	{name: "Envoy", pkg: "envoy", counter: envoyRules, namesKeys: true, check: asEnvoy, lacks: []bucket.Op{bucket.OpReset}},
	{name: "Envoy JSON", pkg: "envoy", counter: envoyRules, namesKeys: true, check: asEnvoyJSON, lacks: []bucket.Op{bucket.OpReset}},
}

// A counter is a family of buckets, as an operator sees it.
type counter struct {
	kinds []string
	take  func(*session, call) result
	// inspect returns what a key has left: with GET as it is, and with DELETE after a reset.
	inspect func(s *session, method, kind, key string) int64
}

var (
	namedLimits = counter{kinds, overHTTP, inspectKey}
	envoyRules  = counter{[]string{"quota"}, asEnvoy, func(s *session, method, _, key string) int64 {
		return inspectKey(s, method, "envoy:shop.user", "shop user="+key)
	}}
	throttles = counter{[]string{"rate"}, throttle, func(s *session, method, _, key string) (left int64) {
		if method == "DELETE" {
			s.command("DEL %s", key)
		}
		if _, err := fmt.Sscanf(s.command(throttleCommand, key, 0), "[0 20 %d", &left); err != nil {
			s.t.Fatal(err)
		}
		return left
	}}
)

func inspectKey(s *session, method, limit, key string) int64 {
	var a harness.Answer
	if err := json.Unmarshal([]byte(s.node.Operate(method, "/v1/keys/"+limit+"?key="+url.QueryEscape(key), "")), &a); err != nil || a.Degraded {
		s.t.Fatalf("%+v, %v", a, err)
	}
	return a.Remaining
}

func overHTTP(s *session, c call) result {
	var a harness.Answer
	body, _ := json.Marshal(c) // cannot fail for this type
	s.request("POST", "/v1/check", body, &a)
	return result{a.Allowed, a.Lease}
}

func inHTTPBatch(s *session, c call) result {
	var a struct{ Results [1]harness.Answer }
	body, _ := json.Marshal(map[string][]call{"checks": {c}})
	s.request("POST", "/v1/checks", body, &a)
	return result{a.Results[0].Allowed, a.Results[0].Lease}
}

func asGateway(s *session, c call) (r result) {
	r.allowed, r.lease = s.request("GET", "/v1/authorize/"+c.Limit+strings.Join(c.Limits, ",")+"?key="+c.Key, nil, nil)
	return r
}

func leaseOverHTTP(s *session, op bucket.Op, lease string) bool {
	ok, _ := s.request(map[bucket.Op]string{bucket.OpRenew: "PUT", bucket.OpRelease: "DELETE"}[op], "/v1/leases/"+lease, nil, nil)
	return ok
}

func batchOf(c call) *tokenringv1.CheckBatchRequest {
	m := &tokenringv1.CheckRequest{Limit: c.Limit, Limits: c.Limits, Keys: c.Keys, Cost: c.Cost, Charge: c.Charge}
	if c.Key != "" {
		m.Key = &c.Key
	}
	return &tokenringv1.CheckBatchRequest{Checks: []*tokenringv1.CheckRequest{m}}
}

func firstOf(m *tokenringv1.CheckBatchResponse, refusal error) result {
	if refusal != nil {
		return result{}
	}
	return result{m.Results[0].Allowed, m.Results[0].Lease}
}

func (s *session) service() tokenringv1.RateLimitServiceClient {
	return tokenringv1.NewRateLimitServiceClient(s.grpc)
}

func overGRPC(s *session, c call) result {
	m, _ := s.service().Check(s.ctx, batchOf(c).Checks[0]) // nil if it is refused
	return result{m.GetAllowed(), m.GetLease()}
}

func inGRPCBatch(s *session, c call) result {
	return firstOf(s.service().CheckBatch(s.ctx, batchOf(c)))
}

func inGRPCStream(s *session, c call) result {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	stream, err := s.service().CheckStream(ctx)
	if err != nil || stream.Send(batchOf(c)) != nil {
		return result{}
	}
	return firstOf(stream.Recv())
}

func leaseOverGRPC(s *session, op bucket.Op, lease string) bool {
	method := map[bucket.Op]string{
		bucket.OpRenew: tokenringv1.RateLimitService_Renew_FullMethodName, bucket.OpRelease: tokenringv1.RateLimitService_Release_FullMethodName,
	}[op]
	return s.grpc.Invoke(s.ctx, method, &tokenringv1.LeaseRequest{Lease: lease}, &tokenringv1.LeaseResponse{}) == nil
}

func overRESP(s *session, c call) result {
	return result{allowed: strings.HasPrefix(s.command("TOKENRING.CHECK %s %s %d", c.Limit, cmp.Or(c.Key, s.addr), *c.Cost), "[0 ")}
}

func leaseOverRESP(s *session, op bucket.Op, lease string) bool {
	return s.command("TOKENRING.%v %s", op, lease) == "1"
}

const throttleCommand = "CL.THROTTLE %s 19 1 3600 %d"

func throttle(s *session, c call) result {
	key := cmp.Or(c.Key, s.addr)
	if *c.Cost == bucket.Reset {
		return result{allowed: s.command("DEL %s", key) == "1"}
	}
	return result{allowed: strings.HasPrefix(s.command(throttleCommand, key, *c.Cost), "[0 ")}
}

func envoyRequest(s *session, c call) *rlsv3.RateLimitRequest {
	d := &ratelimitv3.RateLimitDescriptor{Entries: []*ratelimitv3.RateLimitDescriptor_Entry{{Key: "user", Value: cmp.Or(c.Key, s.addr)}}}
	if cost := *c.Cost; cost != 1 {
		d.HitsAddend, d.IsNegativeHits = wrapperspb.UInt64(uint64(max(cost, -cost))), cost < 0
	}
	return &rlsv3.RateLimitRequest{Domain: "shop", Descriptors: []*ratelimitv3.RateLimitDescriptor{d}}
}

func asEnvoy(s *session, c call) result {
	m, _ := rlsv3.NewRateLimitServiceClient(s.grpc).ShouldRateLimit(s.ctx, envoyRequest(s, c)) // nil if it is refused
	return result{allowed: m.GetOverallCode() == rlsv3.RateLimitResponse_OK}
}

func asEnvoyJSON(s *session, c call) (r result) {
	r.allowed, _ = s.request("POST", "/json", []byte(protojson.Format(envoyRequest(s, c))), nil)
	return r
}
