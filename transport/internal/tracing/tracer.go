// Package tracing defines the OpenTelemetry spans of a node: one per call, with the outcome of its checks.
//
//	front end ─ Start* ─> Span, in the context ─> admission: Decided, Lease ─> front end: End*
//
// A span never contains text that a client has chosen: no key, lease, path, query, address or error message. Names
// come from route tables and the node's limits, and errors are reduced to their codes.
//
// Only a trusted caller's trace is continued. Samplers decide by the parent's flag or by the trace ID, so anybody else could
// choose to be traced. Such a call starts a new trace, with a link to the caller's span.
//
// A nil *Tracer means that tracing is off, and a nil *Span that the call is not sampled. All methods accept both and
// then allocate nothing. The package uses only the OpenTelemetry API; the SDK belongs to the caller.
package tracing

import (
	"context"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/metadata"
)

// scope is the name of the instrumentation scope.
const scope = "github.com/tokenring/tokenring"

// The headers of W3C Trace Context. Baggage is not read.
const (
	traceparent = "traceparent"
	tracestate  = "tracestate"
)

// A Tracer starts spans. It is safe for concurrent use.
type Tracer struct{ tracer trace.Tracer }

// New returns a tracer, or nil if the provider is nil.
func New(p trace.TracerProvider) *Tracer {
	if p == nil {
		return nil
	}
	return &Tracer{p.Tracer(scope, trace.WithSchemaURL(semconv.SchemaURL))}
}

// Headers are those of an HTTP request.
type Headers interface {
	PeekAll(name string) [][]byte
}

// knownMethods are the only HTTP methods that a span records. Some routes accept any method, so a client could otherwise
// put arbitrary text into traces.
var knownMethods = []string{"GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS", "CONNECT", "TRACE"}

// StartHTTP starts the server span of an HTTP request. route is the path's template, such as /v1/leases/{lease}.
// trusted is called only for a request with a trace.
func (t *Tracer) StartHTTP(ctx context.Context, method []byte, route string, h Headers, trusted func() bool) (context.Context, *Span) {
	if t == nil {
		return ctx, nil
	}
	name, methodAttr := "HTTP", semconv.HTTPRequestMethodOther
	if at := slices.Index(knownMethods, string(method)); at >= 0 {
		name, methodAttr = knownMethods[at], semconv.HTTPRequestMethodKey.String(knownMethods[at])
	}
	caller := callerOf(func(header string) (values []string) {
		for _, v := range h.PeekAll(header) {
			values = append(values, string(v))
		}
		return values
	})
	return t.startServer(ctx, name+" "+route, caller, trusted, methodAttr, semconv.HTTPRoute(route))
}

// StartRPC starts the server span of a gRPC call, or of one message of a stream. fullMethod is a registered method,
// such as /tokenring.v1.RateLimitService/Check.
func (t *Tracer) StartRPC(ctx context.Context, fullMethod string, trusted func(context.Context) bool) (context.Context, *Span) {
	if t == nil {
		return ctx, nil
	}
	name := strings.TrimPrefix(fullMethod, "/")
	caller := callerOf(func(header string) []string { return metadata.ValueFromIncomingContext(ctx, header) })
	return t.startServer(ctx, name, caller, func() bool { return trusted(ctx) }, semconv.RPCSystemNameGRPC, semconv.RPCMethod(name))
}

// StartLocal starts the span of an in-process call, as a child of the span in ctx.
func (t *Tracer) StartLocal(ctx context.Context, name string) (context.Context, *Span) {
	if t == nil {
		return ctx, nil
	}
	return t.start(ctx, name, trace.WithSpanKind(trace.SpanKindInternal))
}

// callerOf returns the caller's span, which is invalid if traceparent is missing, repeated or malformed.
func callerOf(values func(header string) []string) trace.SpanContext {
	parents := values(traceparent)
	if len(parents) != 1 {
		return trace.SpanContext{}
	}
	carrier := propagation.MapCarrier{traceparent: parents[0], tracestate: strings.Join(values(tracestate), ",")}
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), carrier))
}

func (t *Tracer) startServer(
	ctx context.Context, name string, caller trace.SpanContext, trusted func() bool, attrs ...attribute.KeyValue,
) (context.Context, *Span) {
	options := []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindServer), trace.WithAttributes(attrs...)}
	switch {
	case !caller.IsValid():
	case trusted():
		ctx = trace.ContextWithRemoteSpanContext(ctx, caller)
	default:
		options = append(options, trace.WithLinks(trace.Link{SpanContext: caller.WithTraceState(trace.TraceState{})}))
	}
	return t.start(ctx, name, options...)
}

type spanKey struct{}

func (t *Tracer) start(ctx context.Context, name string, options ...trace.SpanStartOption) (context.Context, *Span) {
	ctx, span := t.tracer.Start(ctx, name, options...)
	if !span.IsRecording() {
		span.End()
		return ctx, nil
	}
	s := &Span{span: span}
	return context.WithValue(ctx, spanKey{}, s), s
}

// Span returns the span that a Start method has added to ctx, or nil.
func (t *Tracer) Span(ctx context.Context) *Span {
	if t == nil {
		return nil
	}
	s, _ := ctx.Value(spanKey{}).(*Span)
	return s
}

// Detach returns a context whose checks are not recorded in the span of ctx.
func Detach(ctx context.Context) context.Context { return context.WithValue(ctx, spanKey{}, nil) }
