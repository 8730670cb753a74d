package main

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/transport/embedded"
)

func newServe() *cobra.Command {
	return newNodeCommand(daemon.AddFlags, &cobra.Command{
		Use:   "serve",
		Short: "Run one node",
		Long: `Run one node. Without flags, it forms a single-node cluster.

Each setting has three sources, in order of precedence:

  --max-keys 1000                 flag
  TOKENRING_MAX_KEYS=1000         environment variable
  max-keys: 1000                  field in the --config file

REDIS_URL and TRUST_CLIENT_ID are also accepted without the TOKENRING_ prefix.
OTEL_EXPORTER_OTLP_ENDPOINT and the other OTEL_* variables configure tracing.

If no flag is given and an envoyproxy/ratelimit variable such as RUNTIME_ROOT is
set, serve runs as "tokenring ratelimit", unless TOKENRING_ENVOY_CONFIG is set.`,
		Example: `  tokenring serve
  tokenring serve --limits limits.yaml
  tokenring serve --cluster shop-eu --join 10.0.0.1:7946,10.0.0.2:7946`,
	})
}

func newProxy() *cobra.Command {
	return newNodeCommand(daemon.AddProxyFlags, &cobra.Command{
		Use:   "proxy",
		Short: "Run one node that limits the requests of an application",
		Long: `Run one node in front of an application. It checks each request, and either
passes it on or responds with 429. Each client address has its own bucket,
unless the limit has identify.

It takes every setting of "tokenring serve", from flags, variables or the
--config file. By default it opens no port to other hosts. With --join, the
proxies on a site's hosts form a cluster, and share their limits.

For several ports, list them under "proxies" in the --config file.`,
		Example: `  tokenring proxy --to http://127.0.0.1:3000 --rate 100/m
  tokenring proxy --to unix:/run/app.sock --limits limits.yaml --limit web
  tokenring proxy --config proxy.yaml --join 10.0.0.1:7946,10.0.0.2:7946`,
	})
}

// newNodeCommand completes a command that runs a node with the settings of addFlags.
func newNodeCommand(addFlags func(*pflag.FlagSet), c *cobra.Command) *cobra.Command {
	var check bool
	c.Annotations = exits("0 stopped by a signal, 1 error")
	c.Args = noArguments
	c.RunE = func(c *cobra.Command, _ []string) error {
		if check {
			return daemon.Check(c.Flags(), process(c))
		}
		return daemon.Serve(c.Context(), c.Flags(), process(c))
	}
	addFlags(c.Flags())
	c.Flags().BoolVar(&check, "check", false, "validate the settings and their files, and exit")
	for _, name := range []string{daemon.ConfigName, "limits"} {
		_ = c.MarkFlagFilename(name, "yaml", "yml", "json") // fails only if the flag does not exist
	}
	_ = c.MarkFlagFilename("envoy-config")
	complete(c, "backend", embedded.BackendCluster, embedded.BackendRedis)
	complete(c, "on-failure", policies()...)
	complete(c, "replicas", "0", "1")
	completeLogFlags(c)
	return c
}

func completeLogFlags(c *cobra.Command) {
	complete(c, daemon.LogLevelName, daemon.LogLevels...)
	complete(c, daemon.LogFormatName, daemon.LogFormats...)
}

// referenceName is the name of the command, and of the program that it takes the place of.
const referenceName = "ratelimit"

func newReference() *cobra.Command {
	return &cobra.Command{
		Use: referenceName,
		// Compose files for envoyproxy/ratelimit have the command /bin/ratelimit, which Docker passes to tokenring as an argument.
		Aliases: []string{"/bin/" + referenceName},
		Short:   "Run one node as a replacement for envoyproxy/ratelimit",
		Long: `Run one node as a drop-in replacement for envoyproxy/ratelimit, the reference
implementation of Envoy's rate limit service. It reads the same environment
variables and listens on the same ports. Redis is not required, and the Redis
and Memcached variables are ignored.

The replicas of a deployment must form a cluster, or each one enforces the
limits on its own. Set TOKENRING_JOIN to a DNS name that resolves to all
replicas, such as a headless Service:

  TOKENRING_JOIN=ratelimit-nodes:7946

This command has no flags. Every setting of "tokenring serve --help" is
available as a TOKENRING_ variable, which takes precedence over the
corresponding envoyproxy/ratelimit variable. The default log level is warn.`,
		Example: `  tokenring ratelimit
  RUNTIME_ROOT=/data RUNTIME_SUBDIRECTORY=ratelimit tokenring ratelimit`,
		Annotations: exits("0 stopped by a signal, 1 error"),
		Args:        noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			return daemon.ServeReference(c.Context(), process(c))
		},
	}
}

func process(c *cobra.Command) daemon.Process {
	return daemon.Process{
		Version: buildInfo().Version, Environ: os.Environ(), Hostname: os.Hostname, Stderr: c.ErrOrStderr(), Reloads: hangups(),
	}
}

// hangups returns a channel that gets SIGHUP. The signal stays caught until the process ends, or it could cut a shutdown short.
func hangups() <-chan os.Signal {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	return signals
}
