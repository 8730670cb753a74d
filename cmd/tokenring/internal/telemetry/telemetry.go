// Package telemetry sets up the OpenTelemetry SDK from the standard OTEL_* variables. It is the only package that
// imports the SDK and its exporters. The spans themselves are defined in transport/internal/tracing.
package telemetry

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"
)

const (
	// flushTimeout is how long an unreachable collector can delay the end of the process.
	flushTimeout = 2 * time.Second
	// logInterval is the shortest time between two log lines about errors of the SDK.
	logInterval = time.Minute
)

// Config describes the node whose spans are exported.
type Config struct {
	ID, Version string
	Logger      *slog.Logger
}

// Tracing exports spans in the background. A nil *Tracing means that tracing is off.
type Tracing struct{ provider *sdktrace.TracerProvider }

// Start starts the exporter that the environment selects, and returns nil if there is none. It does not wait for the
// collector. The SDK's logger and error handler are global, so a process calls it once.
func Start(ctx context.Context, c Config) (*Tracing, error) {
	kind, err := environment(os.Getenv).exporter()
	if err != nil || kind == off {
		return nil, err
	}
	otel.SetLogger(logr.FromSlogHandler(c.Logger.With("library", "opentelemetry").Handler()))
	otel.SetErrorHandler(&errorLog{log: c.Logger})
	service, err := resource.New(ctx, resource.WithTelemetrySDK(),
		resource.WithAttributes(semconv.ServiceName("tokenring"), semconv.ServiceInstanceID(c.ID), semconv.ServiceVersion(c.Version)),
		resource.WithFromEnv()) // last, so that it overrides the defaults
	if err != nil {
		return nil, fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: %w: expected name=value pairs, separated by commas", err)
	}
	spans, err := newExporter(ctx, kind)
	if err != nil {
		return nil, fmt.Errorf("start the %s exporter for traces: %w", kind, err)
	}
	c.Logger.Info("tracing is on", "exporter", kind)
	// The batcher drops spans when its queue is full, so a check never waits for the collector.
	return &Tracing{sdktrace.NewTracerProvider(sdktrace.WithResource(service), sdktrace.WithBatcher(spans))}, nil
}

func newExporter(ctx context.Context, kind exporter) (sdktrace.SpanExporter, error) {
	switch kind {
	case console:
		signal.Ignore(syscall.SIGPIPE) // otherwise a closed pipe on standard output would kill the node
		return stdouttrace.New()
	case otlpGRPC:
		return otlptracegrpc.New(ctx)
	}
	return otlptracehttp.New(ctx)
}

// Provider returns the provider for embedded.Config, or nil if tracing is off.
func (t *Tracing) Provider() trace.TracerProvider {
	if t == nil {
		return nil
	}
	return t.provider
}

// Close exports the remaining spans, for at most flushTimeout. It may be called twice.
func (t *Tracing) Close(ctx context.Context) error {
	if t == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if err := t.provider.Shutdown(ctx); err != nil {
		return fmt.Errorf("export the last spans: %w", err)
	}
	return nil
}

// An errorLog logs errors of the SDK at a bounded rate: while the collector is down, each batch of spans causes one.
type errorLog struct {
	log *slog.Logger

	mu         sync.Mutex // guards the following
	logged     time.Time
	suppressed int // how many errors were dropped since the last log line
}

func (l *errorLog) Handle(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.logged) < logInterval {
		l.suppressed++
		return
	}
	l.log.Warn("tracing failed, so spans may be lost; checks are not affected", "error", err, "suppressed", l.suppressed)
	l.logged, l.suppressed = time.Now(), 0
}
