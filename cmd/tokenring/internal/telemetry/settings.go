package telemetry

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// An exporter is where spans go: a value of OTEL_TRACES_EXPORTER, or for otlp the protocol.
type exporter string

const (
	off      exporter = "none"
	console  exporter = "console"
	otlpGRPC exporter = "grpc"
	otlpHTTP exporter = "http/protobuf"
)

// A variable is an environment variable with its trimmed value. Empty means unset.
type variable struct{ name, value string }

// An environment looks up variables, like os.Getenv.
type environment func(name string) string

func (e environment) get(name string) variable { return variable{name, strings.TrimSpace(e(name))} }

// otlp returns an option of the OTLP exporter. The variable for traces overrides the general one.
func (e environment) otlp(option string) variable {
	if v := e.get("OTEL_EXPORTER_OTLP_TRACES_" + option); v.value != "" {
		return v
	}
	return e.get("OTEL_EXPORTER_OTLP_" + option)
}

func (v variable) is(value string) bool { return strings.EqualFold(v.value, value) }

// oneOf returns an error if the variable is set to none of at least two allowed values.
func (v variable) oneOf(allowed ...string) error {
	if v.value == "" || slices.ContainsFunc(allowed, v.is) {
		return nil
	}
	last := len(allowed) - 1
	return fmt.Errorf("%s: %q is not supported: expected %s or %s", v.name, v.value, strings.Join(allowed[:last], ", "), allowed[last])
}

// maxSpans bounds the buffers that the SDK allocates at startup.
const maxSpans = 1 << 24

// spanCount returns an error if the variable is set to anything but the size of a buffer of spans.
func (v variable) spanCount() error {
	if n, err := strconv.Atoi(v.value); v.value != "" && (err != nil || n < 1 || n > maxSpans) {
		return fmt.Errorf("%s: %q is not supported: expected a number from 1 to %d", v.name, v.value, maxSpans)
	}
	return nil
}

// exporter returns the exporter that the variables select. The SDK reads most of them itself, but replaces a bad value
// with a default, such as localhost or sampling everything. So they are validated here, unless tracing is off.
func (e environment) exporter() (exporter, error) {
	disabled := e.get("OTEL_SDK_DISABLED")
	kind := e.get("OTEL_TRACES_EXPORTER")
	endpoint := e.otlp("ENDPOINT")
	unconfigured := kind.value == "" && endpoint.value == ""
	if unconfigured || disabled.is("true") || kind.is(string(off)) {
		return off, nil
	}
	err := cmp.Or(disabled.oneOf("true", "false"), kind.oneOf("otlp", string(console), string(off)), e.validateSampler(), e.validatePropagators(),
		e.get("OTEL_BSP_MAX_QUEUE_SIZE").spanCount(), e.get("OTEL_BSP_MAX_EXPORT_BATCH_SIZE").spanCount())
	if kind.is(string(console)) {
		return console, err
	}
	protocol, chosen := e.otlp("PROTOCOL"), otlpHTTP
	if protocol.is(string(otlpGRPC)) {
		chosen = otlpGRPC
	}
	return chosen, cmp.Or(err, protocol.oneOf(string(otlpHTTP), string(otlpGRPC)), e.otlp("COMPRESSION").oneOf("gzip", "none"),
		validateEndpoint(endpoint, chosen))
}

func (e environment) validateSampler() error {
	sampler, arg := e.get("OTEL_TRACES_SAMPLER"), e.get("OTEL_TRACES_SAMPLER_ARG")
	if arg.value != "" && (sampler.is("traceidratio") || sampler.is("parentbased_traceidratio")) {
		if ratio, err := strconv.ParseFloat(arg.value, 64); err != nil || !(ratio >= 0 && ratio <= 1) { // also rejects NaN
			return fmt.Errorf("%s: %q is not a ratio: expected 0 to 1, such as 0.01", arg.name, arg.value)
		}
	}
	return sampler.oneOf("always_on", "always_off", "traceidratio", "parentbased_always_on", "parentbased_always_off", "parentbased_traceidratio")
}

// validatePropagators accepts other formats next to W3C Trace Context, since platforms set one list for all services.
func (e environment) validatePropagators() error {
	v := e.get("OTEL_PROPAGATORS")
	isW3C := func(name string) bool { return strings.EqualFold(strings.TrimSpace(name), "tracecontext") }
	if v.value == "" || slices.ContainsFunc(strings.Split(v.value, ","), isW3C) {
		return nil
	}
	return fmt.Errorf("%s: %q is not supported: expected a list that includes tracecontext", v.name, v.value)
}

// validateEndpoint does not quote the value, since a URL can contain credentials.
func validateEndpoint(v variable, protocol exporter) error {
	if v.value == "" {
		return nil
	}
	u, err := url.Parse(v.value)
	switch {
	case err != nil:
	case u.Scheme == "http" || u.Scheme == "https":
		if u.Hostname() != "" {
			return nil
		}
	case protocol == otlpGRPC && u.Scheme != "" && u.Host == "":
		return nil // a gRPC target such as collector:4317, dns:///collector:4317 or unix:///run/otel.sock
	}
	return fmt.Errorf("%s is not an HTTP URL: expected one such as http://collector:4318, or http://collector:4317 for grpc", v.name)
}
