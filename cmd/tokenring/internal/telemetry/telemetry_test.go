package telemetry

import (
	"bytes"
	"errors"
	"log/slog"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// environmentOf parses NAME=value pairs. Names lack the prefix OTEL_, and OTLP_ stands for EXPORTER_OTLP_.
func environmentOf(pairs string) environment {
	values := map[string]string{}
	for pair := range strings.FieldsSeq(pairs) {
		name, value, _ := strings.Cut(pair, "=")
		values["OTEL_"+strings.Replace(name, "OTLP_", "EXPORTER_OTLP_", 1)] = value
	}
	return func(name string) string { return values[name] }
}

const endpoint = "OTLP_ENDPOINT=http://collector:4318 "

func TestExporterSelection(t *testing.T) {
	for pairs, want := range map[string]exporter{
		"": off,
		"SERVICE_NAME=limiter OTLP_PROTOCOL=http/json TRACES_SAMPLER=xray": off,
		"OTLP_METRICS_ENDPOINT=http://collector:4318":                      off,
		endpoint + "SDK_DISABLED=TRUE TRACES_EXPORTER=zipkin":              off,
		endpoint + "TRACES_EXPORTER=none":                                  off,

		endpoint:                        otlpHTTP,
		endpoint + "SDK_DISABLED=false": otlpHTTP,
		endpoint + "PROPAGATORS=b3,tracecontext,baggage":                   otlpHTTP,
		endpoint + "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=0.01":   otlpHTTP,
		endpoint + "OTLP_PROTOCOL=grpc OTLP_TRACES_PROTOCOL=http/protobuf": otlpHTTP,
		"OTLP_TRACES_ENDPOINT=https://collector/v1/traces":                 otlpHTTP,
		"TRACES_EXPORTER=otlp":                                               otlpHTTP,
		endpoint + "OTLP_PROTOCOL=grpc":                                      otlpGRPC,
		"OTLP_ENDPOINT=collector:4317 OTLP_PROTOCOL=grpc":                    otlpGRPC,
		"OTLP_ENDPOINT=unix:///run/collector.sock OTLP_TRACES_PROTOCOL=grpc": otlpGRPC,
		"TRACES_EXPORTER=console":                                            console,
	} {
		if got, err := environmentOf(pairs).exporter(); got != want || err != nil {
			t.Errorf("%s: %s, %v, want %s", pairs, got, err, want)
		}
	}
}

func TestUnsupportedValues(t *testing.T) {
	for pairs, variable := range map[string]string{
		"TRACES_EXPORTER=zipkin":                    "OTEL_TRACES_EXPORTER",
		endpoint + "SDK_DISABLED=1":                 "OTEL_SDK_DISABLED",
		endpoint + "OTLP_TRACES_PROTOCOL=http/json": "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL",
		endpoint + "OTLP_COMPRESSION=zstd":          "OTEL_EXPORTER_OTLP_COMPRESSION",
		endpoint + "BSP_MAX_QUEUE_SIZE=99999999999": "OTEL_BSP_MAX_QUEUE_SIZE",
		endpoint + "PROPAGATORS=b3":                 "OTEL_PROPAGATORS",
		endpoint + "TRACES_SAMPLER=jaeger_remote":   "OTEL_TRACES_SAMPLER",

		endpoint + "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=10%":             "OTEL_TRACES_SAMPLER_ARG",
		endpoint + "TRACES_SAMPLER=parentbased_traceidratio TRACES_SAMPLER_ARG=NaN": "OTEL_TRACES_SAMPLER_ARG",

		"OTLP_ENDPOINT=collector:4318":                           "OTEL_EXPORTER_OTLP_ENDPOINT",
		"OTLP_ENDPOINT=http://:4318":                             "OTEL_EXPORTER_OTLP_ENDPOINT",
		"OTLP_ENDPOINT=10.0.0.1:4317 OTLP_PROTOCOL=grpc":         "OTEL_EXPORTER_OTLP_ENDPOINT",
		"OTLP_ENDPOINT=grpc://collector:4317 OTLP_PROTOCOL=grpc": "OTEL_EXPORTER_OTLP_ENDPOINT",
		"OTLP_TRACES_ENDPOINT=ftp://ann:password@collector":      "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
	} {
		_, err := environmentOf(pairs).exporter()
		if err == nil || !strings.HasPrefix(err.Error(), variable) || strings.Contains(err.Error(), "password") {
			t.Errorf("%s: %v, want %s", pairs, err, variable)
		}
		golden.Error(t, strings.TrimPrefix(pairs, endpoint), err)
	}
}

// The provider must be a nil interface: one that holds a nil pointer would turn tracing on.
func TestOff(t *testing.T) {
	t.Setenv("OTEL_TRACES_EXPORTER", "none")
	tracing, err := Start(t.Context(), Config{})
	if err != nil || tracing.Provider() != nil {
		t.Fatalf("provider %v, %v, want none", tracing.Provider(), err)
	}
	if err := tracing.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestErrorsAreLoggedOncePerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := &errorLog{log: slog.New(slog.NewTextHandler(&out, nil))}
		for range 61 {
			l.Handle(errors.New("connection refused"))
			time.Sleep(logInterval / 60)
		}
		if text := out.String(); strings.Count(text, "connection refused") != 2 || !strings.Contains(text, "suppressed=59") {
			t.Errorf("want two lines, the second for 59 more errors:\n%s", text)
		}
	})
}

func goList(t *testing.T, args ...string) string {
	t.Helper()
	testneed.Source(t, "../../../..")
	out, err := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...).Output()
	if err != nil {
		t.Fatalf("go list %v: %v", args, err)
	}
	return string(out)
}

// Programs that embed a node choose their own SDK and exporters, and those that use the client need no OpenTelemetry.
func TestImports(t *testing.T) {
	const module, otel = "github.com/tokenring/tokenring/", "go.opentelemetry.io/"
	const self = module + "cmd/tokenring/internal/telemetry"
	var selfHasSDK bool
	for line := range strings.Lines(goList(t, "-f", "{{.ImportPath}} {{.Deps}}", module+"...")) {
		path, deps, _ := strings.Cut(line, " ")
		hasSDK := strings.Contains(deps, otel+"otel/sdk") || strings.Contains(deps, otel+"otel/exporters")
		switch {
		case path == self:
			selfHasSDK = hasSDK
		case hasSDK && !strings.HasPrefix(path, module+"cmd/"):
			t.Errorf("%s depends on the OpenTelemetry SDK or an exporter", path)
		case path == module+"transport/client" && strings.Contains(deps, otel):
			t.Errorf("%s depends on OpenTelemetry", path)
		}
	}
	if !selfHasSDK {
		t.Errorf("the SDK was not found among the dependencies of %s", self)
	}
}
