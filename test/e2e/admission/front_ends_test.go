package admission

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tokenring/tokenring/bucket"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A call is a check. Without a key it is for the caller's address.
type call struct {
	Limit     string   `json:"limit,omitempty"`
	Limits    []string `json:"limits,omitempty"`
	Window    string   `json:"window,omitempty"`
	Key       string   `json:"key,omitempty"`
	Keys      []string `json:"keys,omitempty"`
	Cost      *int64   `json:"cost,omitempty"`
	Costs     []int64  `json:"costs,omitempty"`
	Plan      string   `json:"plan,omitempty"`
	AnchorDay int      `json:"anchor_day,omitempty"`
	Charge    bool     `json:"charge,omitempty"`
	DryRun    bool     `json:"dry_run,omitempty"`
	MaxWaitMS int64    `json:"max_wait_ms,omitempty"`
	PauseMS   *int64   `json:"pause_ms,omitempty"`
}

// An answer is a response in JSON.
type answer struct {
	harness.Answer
	PausedForMS int64 `json:"paused_for_ms"`
}

// A result has the parts of a response that all front ends send.
type result struct {
	allowed bool
	lease   string

	// Only of named limits.
	burst int64
	reset int64 // seconds
	retry int64 // seconds; 0 if the check was allowed or refused

	// Not of gateways.
	waitMS   int64
	locked   bool
	pausedMS int64 // not of RESP either
}

func resultOfJSON(a answer) result {
	return result{a.Allowed, a.Lease, a.Burst, a.ResetAfterMS / 1000, a.RetryAfterMS / 1000, a.WaitMS, a.Locked, a.PausedForMS}
}

func resultOfProto(m *tokenringv1.CheckResponse) result {
	return result{
		m.GetAllowed(), m.GetLease(), m.GetBurst(), m.GetResetAfterMs() / 1000, m.GetRetryAfterMs() / 1000,
		m.GetWaitMs(), m.GetLocked(), m.GetPausedForMs(),
	}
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
		lacks: []bucket.Op{bucket.OpPeek, bucket.OpRefund, bucket.OpCharge, bucket.OpReset, bucket.OpUnlock, bucket.OpPause}},
	{name: "gRPC", pkg: "grpcapi", counter: namedLimits, check: overGRPC, lease: leaseOverGRPC},
	{name: "gRPC batch", pkg: "grpcapi", counter: namedLimits, check: inGRPCBatch},
	{name: "gRPC stream", pkg: "grpcapi", counter: namedLimits, check: inGRPCStream},
	{name: "RESP", pkg: "resp", counter: namedLimits, namesKeys: true, check: overRESP, lease: leaseOverRESP,
		lacks: []bucket.Op{bucket.OpCharge, bucket.OpPause}},
	{name: "CL.THROTTLE", pkg: "resp", counter: throttles, namesKeys: true, check: throttle,
		lacks: []bucket.Op{bucket.OpCharge, bucket.OpUnlock, bucket.OpPause}},
	{name: "Envoy", pkg: "envoy", counter: envoyRules, namesKeys: true, check: asEnvoy,
		lacks: []bucket.Op{bucket.OpReset, bucket.OpUnlock, bucket.OpPause}},
	{name: "Envoy JSON", pkg: "envoy", counter: envoyRules, namesKeys: true, check: asEnvoyJSON,
		lacks: []bucket.Op{bucket.OpReset, bucket.OpUnlock, bucket.OpPause}},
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

func overHTTP(s *session, c call) result { return resultOfJSON(s.check(c)) }

func (s *session) check(c call) (a answer) {
	body, _ := json.Marshal(c) // cannot fail for this type
	s.request("POST", "/v1/check", body, &a)
	return a
}

func inHTTPBatch(s *session, c call) result {
	var a struct{ Results [1]answer }
	body, _ := json.Marshal(map[string][]call{"checks": {c}})
	s.request("POST", "/v1/checks", body, &a)
	return resultOfJSON(a.Results[0])
}

// asGateway forwards the fields of a call as a client could send them, in the query and in the body.
func asGateway(s *session, c call) result {
	query := url.Values{"key": {c.Key}, "plan": {c.Plan}}
	if c.AnchorDay != 0 {
		query.Set("anchor_day", fmt.Sprint(c.AnchorDay))
	}
	if c.Costs != nil {
		query.Set("costs", strings.ReplaceAll(strings.Trim(fmt.Sprint(c.Costs), "[]"), " ", ","))
	}
	if c.MaxWaitMS != 0 {
		query.Set("max_wait_ms", fmt.Sprint(c.MaxWaitMS))
	}
	if c.DryRun {
		query.Set("dry_run", "true")
	}
	if c.Window != "" {
		query.Set("window", c.Window)
	}
	var body []byte
	if c.Plan != "" || c.AnchorDay != 0 || c.Costs != nil || c.DryRun || c.Window != "" {
		body, _ = json.Marshal(c) // cannot fail for this type
	}
	return s.authorize(c, "?"+query.Encode(), body)
}

// asConfiguredGateway sends the mode of a call as parameters of the path, which a gateway's client cannot set.
func asConfiguredGateway(s *session, c call) result {
	return s.authorize(c, fmt.Sprintf(";dry_run=%t;max_wait_ms=%d", c.DryRun, c.MaxWaitMS), nil)
}

func (s *session) authorize(c call, parameters string, body []byte) result {
	allowed, header := s.request("POST", "/v1/authorize/"+c.Limit+strings.Join(c.Limits, ",")+parameters, body, nil)
	burst, _ := strconv.ParseInt(header.Get("X-RateLimit-Limit"), 10, 64) // 0 if it is refused
	reset, _ := strconv.ParseInt(header.Get("X-RateLimit-Reset"), 10, 64)
	retry, _ := strconv.ParseInt(header.Get("Retry-After"), 10, 64)
	return result{allowed: allowed, lease: header.Get("X-RateLimit-Lease"), burst: burst, reset: reset, retry: retry}
}

func leaseOverHTTP(s *session, op bucket.Op, lease string) bool {
	ok, _ := s.request(map[bucket.Op]string{bucket.OpRenew: "PUT", bucket.OpRelease: "DELETE"}[op], "/v1/leases/"+lease, nil, nil)
	return ok
}

func batchOf(c call) *tokenringv1.CheckBatchRequest {
	m := &tokenringv1.CheckRequest{
		Limit: c.Limit, Limits: c.Limits, Keys: c.Keys, Cost: c.Cost, Costs: c.Costs, Charge: c.Charge, Plan: c.Plan,
		Window: c.Window, MaxWaitMs: c.MaxWaitMS, DryRun: c.DryRun, PauseMs: c.PauseMS,
	}
	if c.AnchorDay != 0 {
		m.AnchorDay = new(int64(c.AnchorDay))
	}
	if c.Key != "" {
		m.Key = &c.Key
	}
	return &tokenringv1.CheckBatchRequest{Checks: []*tokenringv1.CheckRequest{m}}
}

func firstOf(m *tokenringv1.CheckBatchResponse, refusal error) result {
	if refusal != nil {
		return result{}
	}
	return resultOfProto(m.Results[0])
}

func (s *session) service() tokenringv1.RateLimitServiceClient {
	return tokenringv1.NewRateLimitServiceClient(s.grpc)
}

func overGRPC(s *session, c call) result {
	m, _ := s.service().Check(s.ctx, batchOf(c).Checks[0]) // nil if it is refused
	return resultOfProto(m)
}

func inGRPCBatch(s *session, c call) result {
	return firstOf(s.service().CheckBatch(s.ctx, batchOf(c)))
}

func inGRPCStream(s *session, c call) result {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	batch := batchOf(c)
	if m := batch.Checks[0]; m.DryRun && m.Cost != nil { // the form that is safe with older nodes
		m.Cost, m.DryRunCost = cost(0), *m.Cost
	}
	stream, err := s.service().CheckStream(ctx)
	if err != nil || stream.Send(batch) != nil {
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

func overRESP(s *session, c call) (r result) {
	options := ""
	if c.Plan != "" {
		options += " PLAN " + c.Plan
	}
	if c.AnchorDay != 0 {
		options += fmt.Sprint(" ANCHOR_DAY ", c.AnchorDay)
	}
	if c.DryRun {
		options += " DRY_RUN"
	}
	reply := s.command("TOKENRING.CHECK %s %s %d%s MAX_WAIT_MS %d WITHLOCKED", c.Limit, cmp.Or(c.Key, s.addr), *c.Cost, options, c.MaxWaitMS)
	var denied bool
	_, err := fmt.Sscanf(reply, "[%t %d %d %d %d %d %t]", &denied, &r.burst, new(int64), &r.retry, &r.reset, &r.waitMS, &r.locked)
	r.allowed = err == nil && !denied
	r.retry = max(r.retry, 0)
	return r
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
