package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/envoy/xds"
)

// A reference has the settings from the environment variables of envoyproxy/ratelimit, the reference implementation of
// Envoy's rate limit service.
type reference struct {
	http, grpc, debug hostPort
	socket            string

	useTLS, usePrometheus     bool
	cert, key, clientCA       string // paths of files, or ""
	clientName                string // must be in the certificate of a client; "" for any
	maxAge, ageGrace          time.Duration
	prometheus, metricsPath   string
	root, subdirectory, below string // the files with rules are at root/subdirectory/below

	envoy                           envoy.Config // without Callers and Certified
	responseHeaders, requestHeaders bool         // if false, readReference clears these headers in the field envoy
	merge                           bool
	level                           slog.Level
	json                            bool

	configType                             string
	force                                  bool // start before there are rules from the xDS server
	xds                                    xds.Config
	xdsTLS                                 bool
	xdsCert, xdsKey, xdsAuthority, xdsName string

	ignored []string // names of variables that have no meaning here
}

type hostPort struct{ host, port string }

// The values of CONFIG_TYPE.
const (
	rulesInFiles = "FILE"
	rulesFromXDS = "GRPC_XDS_SOTW"
)

// A referenceVariable is an environment variable of envoyproxy/ratelimit.
type referenceVariable struct {
	name  string
	value string // default
	set   func(*reference, string) error
}

var referenceVariables = []referenceVariable{
	{"HOST", "", func(r *reference, v string) error { return setOptional(&r.http.host, v, setHost) }},
	{"PORT", "8080", func(r *reference, v string) error { return setPort(&r.http.port, v) }},
	{"GRPC_HOST", "", func(r *reference, v string) error { return setOptional(&r.grpc.host, v, setHost) }},
	{"GRPC_PORT", "8081", func(r *reference, v string) error { return setPort(&r.grpc.port, v) }},
	{"GRPC_UDS", "", func(r *reference, v string) error { r.socket = v; return nil }},
	{"DEBUG_HOST", "", func(r *reference, v string) error { return setOptional(&r.debug.host, v, setHost) }},
	{"DEBUG_PORT", "6070", func(r *reference, v string) error { return setPort(&r.debug.port, v) }},

	{"GRPC_SERVER_USE_TLS", "false", func(r *reference, v string) error { return setSwitch(&r.useTLS, v) }},
	{"GRPC_SERVER_TLS_CERT", "", func(r *reference, v string) error { r.cert = v; return nil }},
	{"GRPC_SERVER_TLS_KEY", "", func(r *reference, v string) error { r.key = v; return nil }},
	{"GRPC_CLIENT_TLS_CACERT", "", func(r *reference, v string) error { r.clientCA = v; return nil }},
	{"GRPC_CLIENT_TLS_SAN", "", func(r *reference, v string) error { r.clientName = v; return nil }},
	{"GRPC_MAX_CONNECTION_AGE", "24h", func(r *reference, v string) error { return setDuration(&r.maxAge, v, 0, noMaximum) }},
	{"GRPC_MAX_CONNECTION_AGE_GRACE", "1h", func(r *reference, v string) error { return setDuration(&r.ageGrace, v, 0, noMaximum) }},

	{"RUNTIME_ROOT", "/srv/runtime_data/current", func(r *reference, v string) error { r.root = v; return nil }},
	{"RUNTIME_SUBDIRECTORY", "", func(r *reference, v string) error { r.subdirectory = v; return nil }},
	{"RUNTIME_APPDIRECTORY", "config", func(r *reference, v string) error { r.below = v; return nil }},
	// These two are only validated: dot files are always ignored, and all changes are always watched.
	{"RUNTIME_IGNOREDOTFILES", "false", func(_ *reference, v string) error { return setSwitch(new(bool), v) }},
	{"RUNTIME_WATCH_ROOT", "true", func(_ *reference, v string) error { return setSwitch(new(bool), v) }},
	{"MERGE_DOMAIN_CONFIG", "false", func(r *reference, v string) error { return setSwitch(&r.merge, v) }},
	{"HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED", "false",
		func(r *reference, v string) error { return setSwitch(&r.envoy.UnreadyWithoutRules, v) }},

	{"LIMIT_RESPONSE_HEADERS_ENABLED", "false", func(r *reference, v string) error { return setSwitch(&r.responseHeaders, v) }},
	{"LIMIT_LIMIT_HEADER", "RateLimit-Limit", func(r *reference, v string) error { return setHeader(&r.envoy.ResponseHeaders.Limit, v) }},
	{"LIMIT_REMAINING_HEADER", "RateLimit-Remaining",
		func(r *reference, v string) error { return setHeader(&r.envoy.ResponseHeaders.Remaining, v) }},
	{"LIMIT_RESET_HEADER", "RateLimit-Reset", func(r *reference, v string) error { return setHeader(&r.envoy.ResponseHeaders.Reset, v) }},
	{"LIMIT_REQUEST_HEADERS_ENABLED", "false", func(r *reference, v string) error { return setSwitch(&r.requestHeaders, v) }},
	{"LIMIT_REQUEST_LIMIT_HEADER", "RateLimit-Limit",
		func(r *reference, v string) error { return setHeader(&r.envoy.RequestHeaders.Limit, v) }},
	{"LIMIT_REQUEST_REMAINING_HEADER", "RateLimit-Remaining",
		func(r *reference, v string) error { return setHeader(&r.envoy.RequestHeaders.Remaining, v) }},
	{"LIMIT_REQUEST_RESET_HEADER", "RateLimit-Reset",
		func(r *reference, v string) error { return setHeader(&r.envoy.RequestHeaders.Reset, v) }},
	{"LIMIT_PER_UNIT_HEADERS_ENABLED", "false", func(r *reference, v string) error { return setSwitch(&r.envoy.PerUnit, v) }},
	{"RESPONSE_DYNAMIC_METADATA", "false", func(r *reference, v string) error { return setSwitch(&r.envoy.Metadata, v) }},
	{"SHADOW_MODE", "false", func(r *reference, v string) error { return setSwitch(&r.envoy.Shadow, v) }},
	{"QUOTA_MODE", "false", func(r *reference, v string) error { return setSwitch(&r.envoy.Quota, v) }},
	{"USE_CALENDAR_MONTH_RATE_LIMIT", "false", func(r *reference, v string) error { return setSwitch(&r.envoy.CalendarMonth, v) }},
	{"NEAR_LIMIT_RATIO", "0.8", func(r *reference, v string) error { return setRatio(&r.envoy.NearRatio, v) }},

	{"LOG_LEVEL", "WARN", func(r *reference, v string) error { return setLevel(&r.level, v) }},
	{"LOG_FORMAT", "text", func(r *reference, v string) error { return setLogFormat(&r.json, v) }},
	{"USE_PROMETHEUS", "false", func(r *reference, v string) error { return setSwitch(&r.usePrometheus, v) }},
	{"PROMETHEUS_ADDR", ":9090", func(r *reference, v string) error { return SetListen(&r.prometheus, v) }},
	{"PROMETHEUS_PATH", "/metrics", func(r *reference, v string) error { return setPath(&r.metricsPath, v) }},

	{"CONFIG_TYPE", rulesInFiles, func(r *reference, v string) error { return setOneOf(&r.configType, v, rulesInFiles, rulesFromXDS) }},
	{"FORCE_START_WITHOUT_INITIAL_CONFIG", "false", func(r *reference, v string) error { return setSwitch(&r.force, v) }},
	{"CONFIG_GRPC_XDS_SERVER_URL", "localhost:18000", func(r *reference, v string) error { return setServer(&r.xds.Addr, v) }},
	{"CONFIG_GRPC_XDS_NODE_ID", "default", func(r *reference, v string) error { r.xds.NodeID = v; return nil }},
	{"CONFIG_GRPC_XDS_NODE_METADATA", "", func(r *reference, v string) error { return setPairs(&r.xds.Metadata, v) }},
	{"CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS", "", func(r *reference, v string) error { return setPairs(&r.xds.Headers, v) }},
	{"CONFIG_GRPC_XDS_SERVER_CONNECT_RETRY_INTERVAL", "3s",
		func(r *reference, v string) error { return setDuration(&r.xds.MinBackoff, v, 1, noMaximum) }},
	{"XDS_CLIENT_BACKOFF_MAX_INTERVAL", "60s",
		func(r *reference, v string) error { return setDuration(&r.xds.MaxBackoff, v, 1, noMaximum) }},
	{"XDS_CLIENT_MAX_MSG_SIZE_IN_BYTES", "0", func(r *reference, v string) error { return setNumber(&r.xds.MaxBytes, v, 0, 1<<31-1) }},
	{"CONFIG_GRPC_XDS_SERVER_USE_TLS", "false", func(r *reference, v string) error { return setSwitch(&r.xdsTLS, v) }},
	{"CONFIG_GRPC_XDS_CLIENT_TLS_CERT", "", func(r *reference, v string) error { r.xdsCert = v; return nil }},
	{"CONFIG_GRPC_XDS_CLIENT_TLS_KEY", "", func(r *reference, v string) error { r.xdsKey = v; return nil }},
	{"CONFIG_GRPC_XDS_SERVER_TLS_CACERT", "", func(r *reference, v string) error { r.xdsAuthority = v; return nil }},
	{"CONFIG_GRPC_XDS_SERVER_TLS_SAN", "", func(r *reference, v string) error { r.xdsName = v; return nil }},
}

// ignoredVariables are variables of envoyproxy/ratelimit that have no meaning here, since the nodes keep the
// buckets themselves. A * stands for the rest of a name.
var ignoredVariables = []string{
	"REDIS_*", "MEMCACHE_*", "BACKEND_TYPE", "LOCAL_CACHE_SIZE_IN_BYTES", "EXPIRATION_JITTER_MAX_SECONDS", "CACHE_KEY_PREFIX",
	"STOP_CACHE_KEY_INCREMENT_WHEN_OVERLIMIT", "USE_STATSD", "STATSD_*", "USE_DOG_STATSD*", "EXTRA_TAGS", "STATS_FLUSH_INTERVAL",
	"DISABLE_STATS", "SANITIZE_DESCRIPTOR_METRIC_DOTS", "PROMETHEUS_MAPPER_YAML", "PROMETHEUS_RESPONSE_TIME_AS_MILLISECONDS",
	"GRPC_MAX_CONCURRENT_STREAMS", "XDS_CLIENT_BACKOFF_INITIAL_INTERVAL", "XDS_CLIENT_BACKOFF_RANDOM_FACTOR",
	"XDS_CLIENT_BACKOFF_JITTER", "WEEK_RATE_LIMIT_RESET_DAY", "USE_CALENDAR_YEAR_RATE_LIMIT", "YEAR_RATE_LIMIT_START_MONTH",
	"TRACING_*",
}

func isIgnored(name string) bool {
	return slices.ContainsFunc(ignoredVariables, func(known string) bool {
		beginning, open := strings.CutSuffix(known, "*")
		return name == known || open && strings.HasPrefix(name, beginning)
	})
}

// readReference reads the variables of envoyproxy/ratelimit. All others are ignored, since a pod has many. An empty one
// counts as not set, except for RUNTIME_APPDIRECTORY, which is then left out of the path.
func readReference(environ []string) (*reference, error) {
	r, given := &reference{}, map[string]string{}
	for _, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		if setByKubernetes(name, value) || value == "" && name != "RUNTIME_APPDIRECTORY" {
			continue
		}
		given[name] = value
		if isIgnored(name) {
			r.ignored = append(r.ignored, name)
		}
	}
	slices.Sort(r.ignored)
	for _, v := range referenceVariables {
		value, ok := given[v.name]
		if !ok {
			value = v.value
		}
		if err := v.set(r, value); err != nil {
			return nil, fmt.Errorf("%s: %w", v.name, err)
		}
	}
	if !r.responseHeaders {
		r.envoy.ResponseHeaders = envoy.Headers{}
	}
	if !r.requestHeaders {
		r.envoy.RequestHeaders = envoy.Headers{}
	}
	return r, nil
}

func setHost(to *string, v string) error {
	if !input.ValidHost(v) {
		return fmt.Errorf("%q is not a host: expected an IP address or a name, without a port", v)
	}
	*to = v
	return nil
}

func setPort(to *string, v string) error {
	if !input.ValidPort(v, 0) {
		return fmt.Errorf("%q is not a port: expected 0 to 65535", v)
	}
	*to = v
	return nil
}

func setPath(to *string, v string) error {
	if !strings.HasPrefix(v, "/") || strings.ContainsAny(v, " {}?#") {
		return fmt.Errorf("%q is not a path: expected one such as /metrics", v)
	}
	*to = v
	return nil
}

func setRatio(to *float64, v string) error {
	ratio, err := strconv.ParseFloat(v, 64)
	if err != nil || !(ratio >= 0 && ratio <= 1) { // the negated form also rejects NaN
		return fmt.Errorf("%q is not a ratio: expected 0 to 1, such as 0.8", v)
	}
	*to = ratio
	return nil
}

// levels maps the log levels of envoyproxy/ratelimit to the fewer levels of slog.
var levels = map[string]slog.Level{
	"panic": slog.LevelError, "fatal": slog.LevelError, "error": slog.LevelError, "warn": slog.LevelWarn,
	"warning": slog.LevelWarn, "info": slog.LevelInfo, "debug": slog.LevelDebug, "trace": slog.LevelDebug,
}

func setLevel(to *slog.Level, v string) error {
	level, ok := levels[strings.ToLower(v)]
	if !ok {
		return fmt.Errorf("%q is not a level: expected error, warn, info or debug", v)
	}
	*to = level
	return nil
}

// setServer accepts the address of an xDS server, which has no scheme although its variable is called a URL.
func setServer(to *string, v string) error {
	one := entries(v)
	if len(one) != 1 || !input.ValidServer(one[0]) {
		return fmt.Errorf("%q is not a server: expected host:port", v)
	}
	*to = one[0]
	return nil
}

// setPairs accepts names and values such as a=1,b=2 or a:1,b:2.
func setPairs(to *map[string]string, v string) error {
	pairs := map[string]string{}
	for _, e := range entries(v) {
		at := strings.IndexAny(e, ":=")
		if at < 1 {
			return errors.New("has an entry without a name and a value: expected name=value, separated by commas")
		}
		pairs[strings.TrimSpace(e[:at])] = strings.TrimSpace(e[at+1:])
	}
	*to = pairs
	return nil
}
