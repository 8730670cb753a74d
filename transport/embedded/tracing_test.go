package embedded_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/tokenring/tokenring/node/limits"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/embedded"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/envoy/rules"
	"github.com/tokenring/tokenring/transport/identity"
)

const (
	callerTrace, callerSpan = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
	traceparent             = "00-" + callerTrace + "-" + callerSpan + "-01"
	tracestate              = "vendor=value"

	tracedLimits = `limits: [{name: api, rate: 1/h, burst: 100}, {name: daily, quota: 5/876000h}, {name: slots, concurrent: 5},
  {name: banned, burst: 0}, {name: trial, burst: 0, shadow: true}, {name: tiers, rate: 1/h, burst: 500, plans: {pro: {rate: 9/h, burst: 900}}}]`
	tracedRules = `domain: shop
descriptors: [{key: user, rate_limit: {unit: year, requests_per_unit: 9}}, {key: bot, rate_limit: {unit: year, requests_per_unit: 0}}]`
)

// A tracedNode records its spans.
type tracedNode struct {
	*embedded.Node
	t         *testing.T
	provider  *sdktrace.TracerProvider
	spans     *tracetest.InMemoryExporter
	http      string
	grpc      *grpc.ClientConn
	ctx       context.Context // has the caller's trace as gRPC metadata
	untrusted bool            // the caller is
}

func succeed[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func startTraced(t *testing.T, c embedded.Config) *tracedNode {
	t.Parallel()
	n := &tracedNode{t: t, spans: tracetest.NewInMemoryExporter()}
	n.provider = sdktrace.NewTracerProvider(sdktrace.WithSyncer(n.spans), sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.AlwaysSample())))
	c.ID, c.Gossip, c.Logger, c.TracerProvider = "a", "127.0.0.1:0", slog.New(slog.DiscardHandler), n.provider
	c.Ports = embedded.Ports{Peer: listen(), HTTP: listen(), GRPC: listen()}
	c.ForwardTimeout = cmp.Or(c.ForwardTimeout, time.Minute)
	if c.Limits == nil {
		c.Limits = succeed(limits.Parse([]byte(tracedLimits), limits.Allow))
	}
	n.Node, n.http = succeed(embedded.Run(t.Context(), c)), c.Ports.HTTP.Addr().String()
	n.grpc = succeed(grpc.NewClient(c.Ports.GRPC.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	n.ctx = metadata.AppendToOutgoingContext(t.Context(), "traceparent", traceparent, "tracestate", tracestate)
	if c.Envoy != nil {
		n.Envoy().SetRules(succeed(rules.New([]*rules.Domain{succeed(rules.Parse("shop.yaml", []byte(tracedRules)))}, false)))
	}
	t.Cleanup(func() {
		_ = n.grpc.Close() // fails only if it is closed twice
		if err := n.Close(context.Background()); err != nil {
			t.Error(err)
		}
		if left := n.spans.GetSpans(); len(left) > 0 {
			t.Errorf("%d unexpected spans, first %s", len(left), describe(left[0]))
		}
	})
	return n
}

// send sends a request such as "GET /healthz" with these traceparent headers, and returns the body of the response.
func (n *tracedNode) send(line, body string, parents ...string) []byte {
	method, target, _ := strings.Cut(line, " ")
	header := http.Header{"Traceparent": parents, "Tracestate": {tracestate}, "Baggage": {"user=private"}}
	return succeed(harness.Do(n.t.Context(), method, "http://"+n.http+target, []byte(body), header)).Body
}

// next returns the only span since the last call.
func (n *tracedNode) next() tracetest.SpanStub {
	n.t.Helper()
	wait.For(n.t, harness.Slow, "a span", func() bool { return len(n.spans.GetSpans()) > 0 })
	spans := n.spans.GetSpans()
	n.spans.Reset()
	if len(spans) > 1 {
		n.t.Errorf("%d spans for one call", len(spans))
	}
	return spans[0]
}

// describe returns everything in a span that could contain text, so a test that compares it also finds a leaked key.
func describe(s tracetest.SpanStub) string {
	var parts []string
	for _, a := range s.Attributes {
		parts = append(parts, fmt.Sprintf("%s=%v", strings.TrimPrefix(string(a.Key), "tokenring."), a.Value.AsInterface()))
	}
	slices.Sort(parts)
	if s.Status.Code != codes.Unset || len(s.Events) > 0 {
		parts = append(parts, fmt.Sprint(s.Status, s.Events))
	}
	return s.Name + ": " + strings.Join(parts, " ")
}

// want compares the next span, which continues the trace of a trusted caller. Attributes may be given in any order.
func (n *tracedNode) want(name, attributes string) {
	n.t.Helper()
	s := n.next()
	n.compare(s, name, attributes)
	if n.untrusted {
		if s.Parent.IsValid() || s.SpanContext.TraceID().String() == callerTrace || len(s.Links) != 1 ||
			s.Links[0].SpanContext.SpanID().String() != callerSpan || s.Links[0].SpanContext.TraceState().Len() > 0 {
			n.t.Errorf("%s has the parent %v and the links %v, expected a new trace with a link to the caller's span", name, s.Parent, s.Links)
		}
	} else if s.SpanKind != trace.SpanKindServer || s.SpanContext.TraceID().String() != callerTrace ||
		s.Parent.SpanID().String() != callerSpan || s.SpanContext.TraceState().String() != tracestate {
		n.t.Errorf("%s is of kind %v with parent %v, want a server span below the caller's", name, s.SpanKind, s.Parent)
	}
}

func (n *tracedNode) compare(s tracetest.SpanStub, name, attributes string) {
	n.t.Helper()
	sorted := func(text string) []string { return slices.Sorted(strings.FieldsSeq(text)) }
	if got, want := describe(s), name+": "+attributes; s.Name != name || !slices.Equal(sorted(got), sorted(want)) {
		n.t.Errorf("got  %s\nwant %s", got, want)
	}
}

func (n *tracedNode) wantHTTP(name string, status int, attributes string) {
	n.t.Helper()
	method, route, _ := strings.Cut(name, " ")
	method = strings.Replace(method, "HTTP", "_OTHER", 1)
	n.want(name, fmt.Sprintf("http.request.method=%s http.route=%s http.response.status_code=%d %s", method, route, status, attributes))
}

func (n *tracedNode) wantRPC(fullMethod, status, attributes string) {
	n.t.Helper()
	n.want(fullMethod[1:], fmt.Sprintf("rpc.system.name=grpc rpc.method=%s rpc.status_code=%s %s", fullMethod[1:], status, attributes))
}

func decided(limit, result string) string {
	return "limit=" + limit + " result=" + result + " node=a degraded=false "
}

func TestHTTPSpans(t *testing.T) {
	n := startTraced(t, embedded.Config{})
	const check, authorize = "/v1/check", "/v1/authorize/{limit}"
	for _, c := range []struct {
		line, body, name string
		status           int
		attributes       string
	}{
		{"GET /v1/check?limit=api&key=private", "", "GET " + check, 200, decided("api", "allowed")},
		{"POST /v1/check", `{"limit":"daily","key":"private","cost":6}`, "POST " + check, 429, decided("daily", "denied")},
		{"POST /v1/check", `{"limit":"daily","key":"private","cost":6,"charge":true}`, "POST " + check, 200, decided("daily", "allowed")},
		{"POST /v1/check", `{"rate":"1/s","key":"private"}`, "POST " + check, 200, decided("inline", "allowed")},
		{"GET /v1/check?limit=trial", "", "GET " + check, 200, decided("trial", "allowed") + "shadow_denied=true"},
		{"GET /v1/check?limits=api,banned", "", "GET " + check, 429, decided("banned", "denied") + "limits=[api banned] results=[allowed denied]"},
		{"GET /v1/check?limits=tiers,api&plan=pro", "", "GET " + check, 200,
			decided("api", "allowed") + "limits=[tiers api] results=[allowed allowed] plan=pro"},
		{"GET /v1/check?limit=tiers&plan=private", "", "GET " + check, 200, decided("tiers", "allowed")},
		{"GET /v1/check?limits=private,api,private2", "", "GET " + check, 404, decided("unknown", "error") + "error=unknown_limit"},
		{"GET /v1/check?limit=private", "", "GET " + check, 404, decided("unknown", "error") + "error=unknown_limit"},
		{"GET /v1/check?limits=private,api", "", "GET " + check, 404, decided("unknown", "error") + "error=unknown_limit"},
		{"GET /v1/check?private=1", "", "GET " + check, 400, "result=error error=invalid_argument"},
		{"PRIVATE /v1/check", "", "HTTP " + check, 405, "result=error error=method_not_allowed"},
		{"POST /v1/checks", `{"checks":[{"limit":"api"},{"limits":["api","banned"]},{}]}`, "POST /v1/checks", 200,
			decided("banned", "denied") + "limits=[api banned default] results=[allowed denied allowed] batch.size=3 batch.denied=1 batch.errors=0"},
		{"POST /v1/checks", `{"checks":[{"period":"private"},{"limit":"api"}]}`, "POST /v1/checks", 200,
			decided("api", "error") + "error=invalid_argument batch.size=2 batch.denied=0 batch.errors=1"},
		{"GET /v1/authorize/api/private?private", "", "GET " + authorize, 200, decided("api", "allowed")},
		{"PATCH /v1/authorize/banned?deny_status=403", "", "PATCH " + authorize, 403, decided("banned", "denied")},
		{"DELETE /v1/leases/private", "", "DELETE /v1/leases/{lease}", 404, "result=error error=not_found"},
	} {
		n.send(c.line, c.body, traceparent)
		n.wantHTTP(c.name, c.status, c.attributes)
	}

	var answer harness.Answer
	if err := json.Unmarshal(n.send("GET /v1/check?limit=slots", "", traceparent), &answer); err != nil {
		t.Fatal(err)
	}
	n.wantHTTP("GET "+check, 200, decided("slots", "allowed"))
	n.send("PUT /v1/leases/"+answer.Lease, "", traceparent)
	n.wantHTTP("PUT /v1/leases/{lease}", 200, "result=renewed")
	n.send("DELETE /v1/leases/"+answer.Lease, "", traceparent)
	n.wantHTTP("DELETE /v1/leases/{lease}", 200, "result=released")

	for _, parents := range [][]string{nil, {"00-malformed"}, {traceparent, traceparent}} {
		n.send("GET /v1/check", "", parents...)
		if s := n.next(); s.Parent.IsValid() {
			t.Errorf("traceparent %q: the parent is %v, want a new trace", parents, s.Parent)
		}
	}

	// None of these has a span, which the cleanup verifies.
	n.send("GET /v1/check", "", strings.TrimSuffix(traceparent, "01")+"00")
	for _, path := range []string{"/healthz", "/readyz", "/openapi.json", "/private"} {
		n.send("GET "+path, "", traceparent)
	}
}

func TestGRPCSpans(t *testing.T) {
	n := startTraced(t, embedded.Config{})
	calls := tokenringv1.NewRateLimitServiceClient(n.grpc)
	lease := &tokenringv1.LeaseRequest{Lease: succeed(calls.Check(n.ctx, &tokenringv1.CheckRequest{Limit: "slots", Key: new("private")})).GetLease()}
	n.wantRPC(tokenringv1.RateLimitService_Check_FullMethodName, "OK", decided("slots", "allowed"))
	leases := tokenringv1.NewLeaseClient(n.grpc)
	succeed(leases.Renew(n.ctx, lease))
	n.wantRPC(tokenringv1.RateLimitService_Renew_FullMethodName, "OK", "result=renewed")
	succeed(leases.Release(n.ctx, lease))
	n.wantRPC(tokenringv1.RateLimitService_Release_FullMethodName, "OK", "result=released")
	_, _ = calls.Check(n.ctx, &tokenringv1.CheckRequest{Period: "private"}) // the span has the status
	n.wantRPC(tokenringv1.RateLimitService_Check_FullMethodName, "INVALID_ARGUMENT", "result=error error=invalid_argument")

	batch := &tokenringv1.CheckBatchRequest{Checks: []*tokenringv1.CheckRequest{{Limit: "api"}, {Limit: "banned"}}}
	outcome := decided("banned", "denied") + "limits=[api banned] results=[allowed denied] batch.size=2 batch.denied=1 batch.errors=0"
	succeed(calls.CheckBatch(n.ctx, batch))
	n.wantRPC(tokenringv1.RateLimitService_CheckBatch_FullMethodName, "OK", outcome)

	stream := succeed(calls.CheckStream(n.ctx))
	for range 2 { // each message has its span while the stream is still open
		if err := stream.Send(batch); err != nil {
			t.Fatal(err)
		}
		succeed(stream.Recv())
		n.wantRPC(tokenringv1.RateLimitService_CheckStream_FullMethodName, "OK", outcome)
	}
}

func (n *tracedNode) askEnvoy(domain, entry string) {
	_, _ = rlsv3.NewRateLimitServiceClient(n.grpc).ShouldRateLimit(n.ctx, &rlsv3.RateLimitRequest{ // the span has the status
		Domain:      domain,
		Descriptors: []*ratelimitv3.RateLimitDescriptor{{Entries: []*ratelimitv3.RateLimitDescriptor_Entry{{Key: entry, Value: "private"}}}},
	})
}

const shouldRateLimit = rlsv3.RateLimitService_ShouldRateLimit_FullMethodName

func TestEnvoySpans(t *testing.T) {
	n := startTraced(t, embedded.Config{Envoy: &envoy.Config{}})
	n.askEnvoy("shop", "user")
	n.wantRPC(shouldRateLimit, "OK", decided("envoy:shop.user", "allowed"))
	n.askEnvoy("private", "user")
	n.wantRPC(shouldRateLimit, "OK", "result=allowed")
	n.askEnvoy("", "user")
	n.wantRPC(shouldRateLimit, "UNKNOWN", "result=error error.type=UNKNOWN {Error } []")

	n.send("POST /json", `{"domain":"shop","descriptors":[{"entries":[{"key":"user","value":"private"}]},
		{"entries":[{"key":"bot","value":"private"}]}]}`, traceparent)
	n.wantHTTP("POST /json", 429, decided("envoy:shop.bot", "denied")+
		"limits=[envoy:shop.user envoy:shop.bot] results=[allowed denied] batch.size=2 batch.denied=1 batch.errors=0")
	n.send("POST /json", `{"private":1}`, traceparent)
	n.wantHTTP("POST /json", 400, "result=error")
}

func TestEnvoySpansInShadowMode(t *testing.T) {
	n := startTraced(t, embedded.Config{Envoy: &envoy.Config{Shadow: true}})
	n.askEnvoy("shop", "bot")
	n.wantRPC(shouldRateLimit, "OK", decided("envoy:shop.bot", "allowed")+"shadow_denied=true")
}

func TestSpansOfRefusedCalls(t *testing.T) {
	n := startTraced(t, embedded.Config{Tokens: succeed(identity.ParseTokens([]byte(
		"anonymous: false\ntokens: [{name: a, token: only-own-address-0002, may: [check]}]")))})
	n.untrusted = true
	n.send("GET /v1/check", "", traceparent)
	n.wantHTTP("GET /v1/check", 401, "result=error error=unauthenticated")
	for _, method := range []string{tokenringv1.RateLimitService_Check_FullMethodName, "/tokenring.v1.RateLimitService/Private"} {
		if n.grpc.Invoke(n.ctx, method, new(tokenringv1.CheckRequest), new(tokenringv1.CheckResponse)) == nil {
			t.Errorf("%s was not refused", method)
		}
	}
	n.wantRPC(tokenringv1.RateLimitService_Check_FullMethodName, "UNAUTHENTICATED", "result=error")
}

func TestUntrustedCallerCannotChooseItsTrace(t *testing.T) {
	others := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	n := startTraced(t, embedded.Config{TrustedCallers: others, TrustedProxies: others, Envoy: &envoy.Config{Callers: others}})
	n.untrusted = true
	n.send("GET /v1/check?limit=api", "", traceparent)
	n.wantHTTP("GET /v1/check", 200, decided("api", "allowed"))
	n.send("GET /v1/authorize/api", "", traceparent)
	n.wantHTTP("GET /v1/authorize/{limit}", 200, decided("api", "allowed"))
	n.send("POST /json", "{}", traceparent)
	n.wantHTTP("POST /json", 403, "result=error")
	n.askEnvoy("shop", "user")
	n.wantRPC(shouldRateLimit, "PERMISSION_DENIED", "result=error")

	calls, check := tokenringv1.NewRateLimitServiceClient(n.grpc), &tokenringv1.CheckRequest{Limit: "api"}
	succeed(calls.Check(n.ctx, check))
	n.wantRPC(tokenringv1.RateLimitService_Check_FullMethodName, "OK", decided("api", "allowed"))
	if err := succeed(calls.CheckStream(n.ctx)).Send(&tokenringv1.CheckBatchRequest{Checks: []*tokenringv1.CheckRequest{check}}); err != nil {
		t.Fatal(err)
	}
	n.wantRPC(tokenringv1.RateLimitService_CheckStream_FullMethodName, "OK", decided("api", "allowed"))
}

func TestSpanOfDegradedCheck(t *testing.T) {
	silentRedis := listen()
	t.Cleanup(func() { _ = silentRedis.Close() }) // nothing was written
	n := startTraced(t, embedded.Config{
		Backend: embedded.BackendRedis, RedisURL: "redis://" + silentRedis.Addr().String(), ForwardTimeout: 10 * time.Millisecond,
		Limits: limits.Default(limits.Deny),
	})
	n.send("GET /v1/check", "", traceparent)
	n.wantHTTP("GET /v1/check", 429, "limit=default result=denied node=a degraded=true")
}

func TestInProcessSpans(t *testing.T) {
	n := startTraced(t, embedded.Config{})
	ctx, parent := n.provider.Tracer("service").Start(t.Context(), "handler")
	lease := succeed(n.Client().Allow(ctx, "slots", "private")).Lease
	s := n.next()
	n.compare(s, "tokenring.Check", decided("slots", "allowed"))
	if s.SpanKind != trace.SpanKindInternal || !s.Parent.Equal(parent.SpanContext()) {
		t.Errorf("kind %v with parent %v, want an internal span below the handler's", s.SpanKind, s.Parent)
	}
	if err := n.Client().Release(ctx, lease); err != nil {
		t.Fatal(err)
	}
	n.compare(n.next(), "tokenring.Release", "result=released")
}
