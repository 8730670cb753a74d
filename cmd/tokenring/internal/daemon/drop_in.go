package daemon

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// This file recognizes a container that was set up for envoyproxy/ratelimit. That image needs no command, so after a swap
// of the image the container runs Tokenring's default command, serve.

// referenceMarkers are variables of envoyproxy/ratelimit that other programs are unlikely to have. PORT, LOG_LEVEL
// and REDIS_URL are not among them, since platforms set those for any container. An entry with = includes the value.
var referenceMarkers = []string{
	"RUNTIME_ROOT", "RUNTIME_SUBDIRECTORY", "RUNTIME_APPDIRECTORY", "RUNTIME_WATCH_ROOT", "RUNTIME_IGNOREDOTFILES",
	"CONFIG_TYPE=" + rulesFromXDS, "CONFIG_GRPC_XDS_SERVER_URL", "FORCE_START_WITHOUT_INITIAL_CONFIG",
	"HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED", "LIMIT_RESPONSE_HEADERS_ENABLED", "NEAR_LIMIT_RATIO",
	"LOCAL_CACHE_SIZE_IN_BYTES", "USE_STATSD",
	"REDIS_SOCKET_TYPE", "MEMCACHE_HOST_PORT", "MEMCACHE_SRV",
}

// referenceMarker returns the name of an environment variable that shows a setup for envoyproxy/ratelimit, or "". It also returns
// "" if Tokenring's own setting envoy-config is given, since the container was then set up for Tokenring.
func referenceMarker(environ []string) string {
	at := slices.IndexFunc(environ, func(e string) bool {
		name, value, _ := strings.Cut(e, "=")
		return value != "" && (slices.Contains(referenceMarkers, name) || slices.Contains(referenceMarkers, e))
	})
	if at < 0 {
		return ""
	}
	if own, _ := ownVariables(environ); own["envoy-config"].value != "" { // an error is reported later, when the settings are loaded
		return ""
	}
	name, _, _ := strings.Cut(environ[at], "=")
	return name
}

// withPrefix returns the variables that begin with envPrefix.
func withPrefix(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(e string) bool { return !strings.HasPrefix(e, envPrefix) })
}

// noFlags returns the flags of a command that has none.
func noFlags() *pflag.FlagSet { return pflag.NewFlagSet("", pflag.ContinueOnError) }

// ownVariables returns the settings that variables with envPrefix give, directly or in a settings file.
func ownVariables(environ []string) (values, error) { return collect(noFlags(), withPrefix(environ)) }
