// Package daemon runs a node as a process: it reads the settings from flags, environment variables and files, opens
// the ports, reloads files that change, and reports to the service manager.
package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/telemetry"
	"github.com/tokenring/tokenring/transport/embedded"
)

// A Process is the environment in which a node runs.
type Process struct {
	Version  string
	Environ  []string
	Hostname func() (string, error)
	Stderr   io.Writer
	Reloads  <-chan os.Signal // SIGHUP; may be nil
}

// Serve runs one node until ctx ends. flags are those of AddFlags, already parsed. With the JSON log format,
// an error is logged and replaced with ErrLogged.
func Serve(ctx context.Context, flags *pflag.FlagSet, p Process) error {
	marker := referenceMarker(p.Environ)
	if marker != "" && flags.NFlag() == 0 && !isProxyCommand(flags) {
		return ServeReference(ctx, p)
	}
	return LogExit(JSONLogger(flags, p.Environ, p.Stderr), loadAndServe(ctx, flags, marker, p))
}

// loadAndServe runs a node with the settings of serve. marker names a variable of envoyproxy/ratelimit that is set, or is "".
func loadAndServe(ctx context.Context, flags *pflag.FlagSet, marker string, p Process) error {
	s, err := loadAtStart(flags, p)
	if err != nil && marker != "" {
		return fmt.Errorf("%w. %s is set as for envoyproxy/ratelimit: to run in its place, give no flags, only TOKENRING_ variables", err, marker)
	}
	if err != nil {
		return err
	}
	log := s.logger(p.Stderr)
	captureLibraries(log)
	s.standing = &standingWarnings{}
	if marker != "" && s.Envoy == nil {
		s.standing.set("variables", log, func(log warner) {
			log.Warn("a variable of envoyproxy/ratelimit is set, but Envoy's rate limit service is off, "+
				"so Envoys fail open: run /bin/ratelimit or tokenring ratelimit, or add --envoy-config", "variable", marker)
		})
	}
	return serve(ctx, s, p, log)
}

// serve runs one node until ctx ends, and then leaves the cluster.
func serve(ctx context.Context, s Settings, p Process, log *slog.Logger) error {
	s.Version, s.Audit = p.Version, s.auditLogger(p.Stderr)
	bound := s.limitMemory(log)
	defer runtime.KeepAlive(bound) // keeps the heap ballast in bound from being collected
	tracing, err := telemetry.Start(ctx, telemetry.Config{ID: s.ID, Version: s.Version, Logger: log})
	if err != nil {
		// Not fatal: platforms set OTEL_ variables for all their services, and a value that releases without tracing ignored must
		// not stop an upgraded node.
		log.Error("tracing is off; checks are not affected", "error", err)
	}
	defer func() { // runs after the node has closed, so that the spans of its last requests are exported
		if err := tracing.Close(context.Background()); err != nil {
			log.Warn("some spans were lost", "error", err)
		}
	}()
	if err := s.fallBack(ctx, log); err != nil {
		return err
	}
	if err := s.checkLimitNames(); err != nil {
		return err
	}
	c, err := s.config(log)
	if err != nil {
		return err
	}
	c.Warnings = s.standing.list
	c.TracerProvider = tracing.Provider()
	if c.Data != nil {
		defer c.Data.Close()
	}
	n, err := embedded.New(c)
	if err != nil {
		return errors.Join(values{}.locate(err), c.Ports.Close())
	}
	watchers := append(s.watchers(n.Limits(), c.Registry, log), s.useRules(n.Envoy(), c.Data, c.Registry, log)...)
	manager := serviceManager(os.Getenv(managerVariable))
	err = n.Start(ctx)
	if err != nil && ctx.Err() != nil {
		err = nil // a shutdown was requested during the start, which is no failure
	} else if err != nil {
		err = fmt.Errorf("--gossip: %w", err)
	} else {
		s.warn(log) // before the watchers start, or these warnings could overwrite the newer ones of a reload
		s.warnOfUndefined(n.Limits().Set(), log)
		for _, w := range watchers {
			w.Start()
		}
		log.Info("started", "version", c.Version, "http", listenAddrs(c.Ports.HTTP), "grpc", listenAddrs(c.Ports.GRPC),
			"resp", listenAddrs(c.Ports.RESP), "admin", listenAddrs(c.Ports.Admin), "peer", listenAddrs(c.Ports.Peer), "gossip", n.GossipAddr(),
			"backend", s.Backend, "resp-placement", s.RESPPlacement, "max-memory", sizeText(s.MaxMemory), "secure", s.securedPorts())
		stopReloads := s.reloadOn(p.Reloads, watchers, log)
		go manager.tellReady(ctx, n.Ready)
		go bound.run(ctx, n.SetMaxMemory)
		select {
		case <-ctx.Done():
			log.Info("leaving", "drain", s.Drain)
			manager.tellStopping(s.Drain + s.longestTimeout())
			n.Leave(context.Background())
			time.Sleep(s.Drain)
		case err = <-n.Failed():
			err = fmt.Errorf("this node has to stop: %w", err)
		}
		stopReloads()
	}
	for _, w := range watchers {
		w.Close()
	}
	if err = errors.Join(err, n.Close(context.Background())); err == nil {
		log.Info("ended", "reason", context.Cause(ctx))
	}
	return err
}

// config returns the configuration of the node. It opens the ports, except that of gossip.
func (s *Settings) config(log *slog.Logger) (embedded.Config, error) {
	c := s.withCertificates()
	c.Registry, c.Logger = prometheus.NewRegistry(), log
	// A quarter of the files that this process may open is left for connections with other nodes. Without those
	// connections, its peers would consider this node dead.
	c.MaxConns = min(c.MaxConns, openFiles()/4*3)
	if c.MaxConns < s.MaxConns && s.MaxConns != nodeDefaults.MaxConns {
		s.standing.set("--max-conns", log, func(log warner) {
			log.Warn("--max-conns is reduced to three quarters of the limit of open files: raise that with ulimit -n, "+
				"or with LimitNOFILE= under systemd", "max-conns", s.MaxConns, "in_use", c.MaxConns)
		})
	}
	if err := s.listen(&c.Ports); err != nil {
		return c, errors.Join(err, c.Ports.Close())
	}
	if err := s.listenForVisitors(&c); err != nil {
		return c, errors.Join(err, c.Ports.Close())
	}
	if s.DataDir != "" {
		var err error
		c.Data, err = s.openData(log)
		if err != nil {
			return c, errors.Join(err, c.Ports.Close())
		}
	}
	return c, nil
}

// listen opens the ports. If it returns an error, some may be open.
func (s *Settings) listen(ports *embedded.Ports) error {
	grpc := s.GRPC
	if s.GRPCSocket != "" {
		var err error
		if ports.GRPC, err = listenUnix(s.GRPCSocket); err != nil {
			return fmt.Errorf("GRPC_UDS: %w", err)
		}
		grpc = ""
	}
	for _, l := range []struct {
		flag, addr string
		to         *net.Listener
	}{
		{"--http", s.HTTP, &ports.HTTP}, {"--grpc", grpc, &ports.GRPC}, {"--admin", s.Admin, &ports.Admin},
		{"--resp", s.RESP, &ports.RESP}, {"--metrics", s.Metrics, &ports.Metrics}, {"--peer", s.Peer, &ports.Peer},
	} {
		if l.addr == "" {
			continue
		}
		var err error
		if *l.to, err = net.Listen("tcp", l.addr); err != nil {
			return fmt.Errorf("%s %s: %w", cmp.Or(s.portNames[l.flag], s.given[strings.TrimPrefix(l.flag, "--")].origin, l.flag), l.addr, whyNotListen(err))
		}
	}
	return nil
}

// listenUnix listens on a Unix socket. A process that was killed leaves its socket behind, which is removed if nothing
// listens on it.
func listenUnix(path string) (net.Listener, error) {
	const longest = 107 // bytes, on Linux
	if len(path) > longest {
		return nil, fmt.Errorf("%q has %d bytes: expected at most %d", path, len(path), longest)
	}
	l, err := net.Listen("unix", path)
	if !errors.Is(err, syscall.EADDRINUSE) {
		return l, err
	}
	if info, missing := os.Lstat(path); missing != nil || info.Mode().Type() != fs.ModeSocket {
		return nil, fmt.Errorf("%s exists and is not a socket: expected an unused path", path)
	}
	if conn, refused := net.Dial("unix", path); !errors.Is(refused, syscall.ECONNREFUSED) {
		if refused == nil {
			_ = conn.Close()
		}
		return nil, err
	}
	if err := os.Remove(path); err != nil {
		return nil, err
	}
	return net.Listen("unix", path)
}

// whyNotListen adds the remedy to an error of net.Listen.
func whyNotListen(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: a port below 1024 needs root, or the capability CAP_NET_BIND_SERVICE", err)
	}
	return err
}

// listenAddrs returns the addresses of a listener, for the log. A listener at [::] also accepts IPv4.
func listenAddrs(l net.Listener) string {
	if l == nil {
		return "none"
	}
	addr := l.Addr().String()
	if port, all := strings.CutPrefix(addr, "[::]"); all {
		return "0.0.0.0" + port + "," + addr
	}
	return addr
}
