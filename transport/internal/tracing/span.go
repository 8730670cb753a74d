package tracing

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"go.opentelemetry.io/otel/attribute"
	otelcodes "go.opentelemetry.io/otel/codes"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/request"
)

// The attributes of a span. docs/internals/telemetry.md describes them.
const (
	limitKey        = attribute.Key("tokenring.limit")
	limitsKey       = attribute.Key("tokenring.limits")
	resultKey       = attribute.Key("tokenring.result")
	resultsKey      = attribute.Key("tokenring.results")
	planKey         = attribute.Key("tokenring.plan")
	nodeKey         = attribute.Key("tokenring.node")
	degradedKey     = attribute.Key("tokenring.degraded")
	shadowDeniedKey = attribute.Key("tokenring.shadow_denied")
	waitKey         = attribute.Key("tokenring.wait_ms")
	lockedKey       = attribute.Key("tokenring.locked")
	pausedKey       = attribute.Key("tokenring.paused")
	dryRunKey       = attribute.Key("tokenring.dry_run")
	errorKey        = attribute.Key("tokenring.error")
	checksKey       = attribute.Key("tokenring.batch.size")
	deniedKey       = attribute.Key("tokenring.batch.denied")
	failedKey       = attribute.Key("tokenring.batch.errors")
)

// A result is the outcome of a check or a call. Higher values are worse, and a call gets the worst result of its checks.
type result uint8

const (
	none result = iota
	released
	renewed
	allowed
	denied
	failed
)

var resultNames = [...]string{released: "released", renewed: "renewed", allowed: "allowed", denied: "denied", failed: "error"}

// A Span collects the outcome of one call. Only one goroutine may use it at a time, and none after it has ended.
type Span struct {
	span   trace.Span
	result result
	code   request.Code    // of the first error
	counts [failed + 1]int // checks by result

	lead         result // the worst result so far; the first check with it supplies limit, node and plan
	limit, node  string // the limit of that check, and the node that decided it
	plan         string // the plan of that check; always a configured name, never client input
	limits       []string
	results      [request.MaxLimits]result // the worst result for each entry of limits
	degraded     bool
	shadowDenied bool
	locked       bool
	paused       bool
	dryRun       bool
	wait         time.Duration // the longest time that any check was told to wait for its tokens
}

// Decided records the answers to checks.
func (s *Span) Decided(checks []node.Check, answers []node.Answer) {
	if s == nil {
		return
	}
	for len(checks) > 0 {
		rest := checks
		if checks[0].Apart {
			rest = checks[:1] // a check with Apart has its own response, so do not combine it with the following ones
		}
		res, parts := request.FirstResponse(rest, answers)
		decisive := max(slices.IndexFunc(answers[:parts], func(a node.Answer) bool { return !a.Allowed }), 0)
		for i := range parts {
			s.dryRun = s.dryRun || checks[i].DryCost > 0
			s.addLock(&answers[i])
			if res.Err != nil {
				s.addLimit(&checks[i], res.Answer) // use the failed answer: after an error, the other limits' names may be unvalidated
			} else {
				s.addLimit(&checks[i], &answers[i])
			}
		}
		s.addCheck(&checks[decisive], &res)
		checks, answers = checks[parts:], answers[parts:]
	}
}

// addLock records that the key of an answer is locked out or paused. A paused key may still be allowed, with a wait.
func (s *Span) addLock(a *node.Answer) {
	switch {
	case a.Paused:
		s.paused = s.paused || !a.Shadow
	case a.LockedFor > 0:
		s.locked = true
	}
}

func resultOf(c *node.Check, a *node.Answer) result {
	switch {
	case a.Err != nil:
		return failed
	case a.Allowed, c.Settles():
		return allowed
	}
	return denied
}

// addCheck records the response to one check, which may have several limits.
func (s *Span) addCheck(c *node.Check, res *request.Response) {
	r := resultOf(c, res.Answer)
	if r == failed {
		s.Fail(res.Err)
	}
	s.counts[r]++
	s.result = max(s.result, r)
	if r > s.lead {
		s.lead = r
		s.limit = res.Limit
		s.node = res.Node
		s.plan = res.Plan
		for i := range res.Results {
			s.plan = cmp.Or(s.plan, res.Results[i].Plan) // if the deciding limit has no plan, use that of another limit of the check
		}
	}
	s.wait = max(s.wait, res.Wait)
	s.degraded, s.shadowDenied = s.degraded || res.Degraded, s.shadowDenied || res.ShadowDenied
}

// addLimit records the name of a check's limit, and the worst result for that limit. The name comes from the check, since the parts
// of a multi-limit check may share one answer. After an error it comes from the answer, since the client may have made it up.
func (s *Span) addLimit(c *node.Check, a *node.Answer) {
	name := a.Limit
	if a.Err == nil && !c.Inline {
		name = cmp.Or(c.Limit, node.DefaultLimit)
	}
	if i := slices.Index(s.limits, name); i >= 0 {
		s.results[i] = max(s.results[i], resultOf(c, a))
	} else if name != "" && len(s.limits) < len(s.results) {
		s.results[len(s.limits)] = resultOf(c, a)
		s.limits = append(s.limits, name)
	}
}

// Rejected records a check that was refused before it reached the node.
func (s *Span) Rejected(err error) {
	if s != nil {
		s.counts[failed]++
		s.Fail(err)
	}
}

// Fail records an error. Only its code is kept, since the message may quote a key.
func (s *Span) Fail(err error) {
	if s == nil {
		return
	}
	s.result = failed
	if s.code == "" && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
		s.code = request.AsError(err).Code
	}
}

// Lease records the outcome of a release or a renewal.
func (s *Span) Lease(op bucket.Op, err error) {
	switch {
	case s == nil:
	case err != nil:
		s.Fail(err)
	case op == bucket.OpRenew:
		s.result = renewed
	default:
		s.result = released
	}
}

// Verdict overrides the result that a call's checks would give. For example, Envoy's service allows a request without a
// matching rule, or with a denied check in shadow or quota mode.
func (s *Span) Verdict(allow, shadowDenied bool) {
	if s == nil {
		return
	}
	s.result, s.shadowDenied = denied, s.shadowDenied || shadowDenied
	if allow {
		s.result = allowed
	}
}

// EndHTTP ends the span of an HTTP request with the status of its response.
func (s *Span) EndHTTP(status int) {
	if s == nil {
		return
	}
	if status >= 400 && s.result != denied {
		s.result = failed
	}
	s.span.SetAttributes(semconv.HTTPResponseStatusCode(status))
	if status >= 500 {
		s.markError(strconv.Itoa(status))
	}
	s.End()
}

// EndRPC ends the span of a gRPC call with the error that its handler returns.
func (s *Span) EndRPC(err error) {
	if s == nil {
		return
	}
	if err != nil {
		s.result = failed
	}
	c := status.Code(err)
	name := code.Code(c).String()
	s.span.SetAttributes(semconv.RPCStatusCode(name))
	switch c {
	case codes.Unknown, codes.DeadlineExceeded, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss:
		s.markError(name)
	}
	s.End()
}

// markError sets the status of the span. The semantic conventions reserve that for faults of the server.
func (s *Span) markError(errorType string) {
	s.span.SetAttributes(semconv.ErrorTypeKey.String(errorType))
	s.span.SetStatus(otelcodes.Error, "")
}

// End ends the span of an in-process call.
func (s *Span) End() {
	if s == nil {
		return
	}
	s.span.SetAttributes(s.attributes()...)
	s.span.End()
}

func (s *Span) attributes() []attribute.KeyValue {
	attrs := make([]attribute.KeyValue, 0, 10)
	if s.result != none {
		attrs = append(attrs, resultKey.String(resultNames[s.result]))
	}
	if s.limit != "" {
		attrs = append(attrs, limitKey.String(s.limit), nodeKey.String(s.node), degradedKey.Bool(s.degraded))
	}
	if len(s.limits) > 1 {
		results := make([]string, len(s.limits))
		for i := range results {
			results[i] = resultNames[s.results[i]]
		}
		attrs = append(attrs, limitsKey.StringSlice(s.limits), resultsKey.StringSlice(results))
	}
	if s.plan != "" {
		attrs = append(attrs, planKey.String(s.plan))
	}
	if s.shadowDenied {
		attrs = append(attrs, shadowDeniedKey.Bool(true))
	}
	if s.wait > 0 {
		attrs = append(attrs, waitKey.Int64(request.InUnits(s.wait, time.Millisecond)))
	}
	if s.locked {
		attrs = append(attrs, lockedKey.Bool(true))
	}
	if s.paused {
		attrs = append(attrs, pausedKey.Bool(true))
	}
	if s.dryRun {
		attrs = append(attrs, dryRunKey.Bool(true))
	}
	if s.code != "" {
		attrs = append(attrs, errorKey.String(string(s.code)))
	}
	if n := s.counts[allowed] + s.counts[denied] + s.counts[failed]; n > 1 {
		attrs = append(attrs, checksKey.Int(n), deniedKey.Int(s.counts[denied]), failedKey.Int(s.counts[failed]))
	}
	return attrs
}
