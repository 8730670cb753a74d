package daemon

import (
	"log/slog"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/transport/envoy"
)

// Each variable of envoyproxy/ratelimit has its effect, and an error about it names the variable and what is allowed.
func TestReferenceVariables(t *testing.T) {
	tested := map[string]bool{}
	for _, c := range []struct {
		name, value string
		want        func(*reference) // changes the defaults
		wrong       string           // a value that cannot be read; "" if there is none
	}{
		{"HOST", "127.0.0.1", func(r *reference) { r.http.host = "127.0.0.1" }, "a:1"},
		{"PORT", "80", func(r *reference) { r.http.port = "80" }, "70000"},
		{"GRPC_HOST", "::1", func(r *reference) { r.grpc.host = "::1" }, "a b"},
		{"GRPC_PORT", "81", func(r *reference) { r.grpc.port = "81" }, "abc"},
		{"GRPC_UDS", "/tmp/s", func(r *reference) { r.socket = "/tmp/s" }, ""},
		{"DEBUG_HOST", "0.0.0.0", func(r *reference) { r.debug.host = "0.0.0.0" }, "a/b"},
		{"DEBUG_PORT", "82", func(r *reference) { r.debug.port = "82" }, "-1"},
		{"GRPC_SERVER_USE_TLS", "true", func(r *reference) { r.useTLS = true }, "yes"},
		{"GRPC_SERVER_TLS_CERT", "c", func(r *reference) { r.cert = "c" }, ""},
		{"GRPC_SERVER_TLS_KEY", "k", func(r *reference) { r.key = "k" }, ""},
		{"GRPC_CLIENT_TLS_CACERT", "ca", func(r *reference) { r.clientCA = "ca" }, ""},
		{"GRPC_CLIENT_TLS_SAN", "envoy", func(r *reference) { r.clientName = "envoy" }, ""},
		{"GRPC_MAX_CONNECTION_AGE", "30m", func(r *reference) { r.maxAge = 30 * time.Minute }, "5"},
		{"GRPC_MAX_CONNECTION_AGE_GRACE", "0s", func(r *reference) { r.ageGrace = 0 }, "-1s"},
		{"RUNTIME_ROOT", "/data", func(r *reference) { r.root = "/data" }, ""},
		{"RUNTIME_SUBDIRECTORY", "ratelimit", func(r *reference) { r.subdirectory = "ratelimit" }, ""},
		{"RUNTIME_APPDIRECTORY", "", func(r *reference) { r.below = "" }, ""},
		{"RUNTIME_IGNOREDOTFILES", "true", func(*reference) {}, "x"},
		{"RUNTIME_WATCH_ROOT", "false", func(*reference) {}, "x"},
		{"MERGE_DOMAIN_CONFIG", "true", func(r *reference) { r.merge = true }, "x"},
		{"HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED", "true", func(r *reference) { r.envoy.UnreadyWithoutRules = true }, "x"},
		{"LIMIT_RESPONSE_HEADERS_ENABLED", "true", func(r *reference) {
			r.responseHeaders, r.envoy.ResponseHeaders = true, envoy.Headers{Limit: "RateLimit-Limit", Remaining: "RateLimit-Remaining", Reset: "RateLimit-Reset"}
		}, "x"},
		{"LIMIT_REQUEST_HEADERS_ENABLED", "true", func(r *reference) {
			r.requestHeaders, r.envoy.RequestHeaders = true, envoy.Headers{Limit: "RateLimit-Limit", Remaining: "RateLimit-Remaining", Reset: "RateLimit-Reset"}
		}, "x"},
		// Names of headers have no effect as long as there are none: see TestReferenceHeaders.
		{"LIMIT_LIMIT_HEADER", "X-A", func(*reference) {}, "X A"},
		{"LIMIT_REMAINING_HEADER", "X-A", func(*reference) {}, "X:"},
		{"LIMIT_RESET_HEADER", "X-A", func(*reference) {}, "ä"},
		{"LIMIT_REQUEST_LIMIT_HEADER", "X-A", func(*reference) {}, "X A"},
		{"LIMIT_REQUEST_REMAINING_HEADER", "X-A", func(*reference) {}, "X A"},
		{"LIMIT_REQUEST_RESET_HEADER", "X-A", func(*reference) {}, "X A"},
		{"LIMIT_PER_UNIT_HEADERS_ENABLED", "true", func(r *reference) { r.envoy.PerUnit = true }, "x"},
		{"RESPONSE_DYNAMIC_METADATA", "true", func(r *reference) { r.envoy.Metadata = true }, "x"},
		{"SHADOW_MODE", "true", func(r *reference) { r.envoy.Shadow = true }, "x"},
		{"QUOTA_MODE", "true", func(r *reference) { r.envoy.Quota = true }, "x"},
		{"USE_CALENDAR_MONTH_RATE_LIMIT", "true", func(r *reference) { r.envoy.CalendarMonth = true }, "x"},
		{"NEAR_LIMIT_RATIO", "0.5", func(r *reference) { r.envoy.NearRatio = 0.5 }, "NaN"},
		{"LOG_LEVEL", "Info", func(r *reference) { r.level = slog.LevelInfo }, "loud"},
		{"LOG_FORMAT", "JSON", func(r *reference) { r.json = true }, "xml"},
		{"USE_PROMETHEUS", "true", func(r *reference) { r.usePrometheus = true }, "x"},
		{"PROMETHEUS_ADDR", ":19001", func(r *reference) { r.prometheus = ":19001" }, "19001"},
		{"PROMETHEUS_PATH", "/stats", func(r *reference) { r.metricsPath = "/stats" }, "stats"},
		{"CONFIG_TYPE", "GRPC_XDS_SOTW", func(r *reference) { r.configType = rulesFromXDS }, "XDS"},
		{"FORCE_START_WITHOUT_INITIAL_CONFIG", "true", func(r *reference) { r.force = true }, "x"},
		{"CONFIG_GRPC_XDS_SERVER_URL", "gateway:18001", func(r *reference) { r.xds.Addr = "gateway:18001" }, "http://gateway"},
		{"CONFIG_GRPC_XDS_NODE_ID", "envoy-ratelimit", func(r *reference) { r.xds.NodeID = "envoy-ratelimit" }, ""},
		{"CONFIG_GRPC_XDS_NODE_METADATA", "a=1,b=x:y", func(r *reference) { r.xds.Metadata = map[string]string{"a": "1", "b": "x:y"} }, "a"},
		{"CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS", "authorization:Basic YQ==", func(r *reference) { r.xds.Headers = map[string]string{"authorization": "Basic YQ=="} }, ":x"},
		{"CONFIG_GRPC_XDS_SERVER_CONNECT_RETRY_INTERVAL", "1s", func(r *reference) { r.xds.MinBackoff = time.Second }, "0s"},
		{"XDS_CLIENT_BACKOFF_MAX_INTERVAL", "20s", func(r *reference) { r.xds.MaxBackoff = 20 * time.Second }, "x"},
		{"XDS_CLIENT_MAX_MSG_SIZE_IN_BYTES", "1000", func(r *reference) { r.xds.MaxBytes = 1000 }, "1MB"},
		{"CONFIG_GRPC_XDS_SERVER_USE_TLS", "true", func(r *reference) { r.xdsTLS = true }, "x"},
		{"CONFIG_GRPC_XDS_CLIENT_TLS_CERT", "c", func(r *reference) { r.xdsCert = "c" }, ""},
		{"CONFIG_GRPC_XDS_CLIENT_TLS_KEY", "k", func(r *reference) { r.xdsKey = "k" }, ""},
		{"CONFIG_GRPC_XDS_SERVER_TLS_CACERT", "ca", func(r *reference) { r.xdsAuthority = "ca" }, ""},
		{"CONFIG_GRPC_XDS_SERVER_TLS_SAN", "gateway", func(r *reference) { r.xdsName = "gateway" }, ""},
	} {
		tested[c.name] = true
		want, err := readReference(nil)
		if err != nil {
			t.Fatal(err)
		}
		c.want(want)
		if got, err := readReference([]string{c.name + "=" + c.value}); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s=%s: error %v, got\n%+v, want\n%+v", c.name, c.value, err, got, want)
		}
		if c.wrong == "" {
			continue
		}
		_, err = readReference([]string{c.name + "=" + c.wrong})
		expectRefusal(t, c.name, err, c.name)
	}
	for _, v := range referenceVariables {
		if !tested[v.name] {
			t.Errorf("%s has no test", v.name)
		}
	}
}

func TestReferenceHeaders(t *testing.T) {
	r, err := readReference([]string{
		"LIMIT_RESPONSE_HEADERS_ENABLED=true", "LIMIT_LIMIT_HEADER=A", "LIMIT_REMAINING_HEADER=B", "LIMIT_RESET_HEADER=C",
		"LIMIT_REQUEST_HEADERS_ENABLED=true", "LIMIT_REQUEST_LIMIT_HEADER=D", "LIMIT_REQUEST_REMAINING_HEADER=E", "LIMIT_REQUEST_RESET_HEADER=F",
	})
	if err != nil || r.envoy.ResponseHeaders != (envoy.Headers{Limit: "A", Remaining: "B", Reset: "C"}) ||
		r.envoy.RequestHeaders != (envoy.Headers{Limit: "D", Remaining: "E", Reset: "F"}) {
		t.Errorf("headers %+v and %+v, error %v", r.envoy.ResponseHeaders, r.envoy.RequestHeaders, err)
	}
}

// What has no meaning here is ignored, and named if it belongs to envoyproxy/ratelimit. Variables of Kubernetes for
// services called redis or grpc do not.
func TestIgnoredVariables(t *testing.T) {
	r, err := readReference([]string{
		"REDIS_URL=redis:6379", "REDIS_SOCKET_TYPE=tcp", "USE_STATSD=false", "BACKEND_TYPE=memcache", "MEMCACHE_HOST_PORT=m:1", "REDIS_AUTH=",
		"REDIS_PORT=tcp://10.0.0.1:6379", "REDIS_SERVICE_HOST=10.0.0.1", "GRPC_PORT=tcp://10.0.0.2:81", "GRPC_SERVICE_PORT=81",
		"PATH=/bin", "ENVOY=x", "PORT=", "junk",
	})
	want := []string{"BACKEND_TYPE", "MEMCACHE_HOST_PORT", "REDIS_SOCKET_TYPE", "REDIS_URL", "USE_STATSD"}
	if err != nil || !slices.Equal(r.ignored, want) || r.grpc.port != "8081" || r.http.port != "8080" {
		t.Errorf("ignored %q, ports %s and %s, error %v, want %q", r.ignored, r.http.port, r.grpc.port, err, want)
	}
}
