package embedded

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/pires/go-proxyproto"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/transport/connlimit"
	"github.com/tokenring/tokenring/transport/embedded/internal/clientlog"
	"github.com/tokenring/tokenring/transport/embedded/internal/health"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
)

// Ports has the listeners of a node. The caller opens them before building the node, so that a port that is in use
// fails the start immediately. The gossip port is the exception: the node opens it at Config.Gossip.
type Ports struct {
	// Peer accepts TCP connections from other nodes. New requires it, and Run defaults to [DefaultPeer].
	Peer net.Listener
	// HTTP, GRPC, Admin and Metrics serve the HTTP API, the gRPC API, the admin API and page, and only the Prometheus
	// metrics, respectively. Each is off if it is nil.
	HTTP, GRPC, Admin, Metrics net.Listener
	// RESP serves clients that speak the Redis protocol. It is off if it is nil.
	RESP net.Listener
}

// Close closes all listeners that are not nil.
func (p *Ports) Close() error {
	var errs []error
	for _, l := range []net.Listener{p.HTTP, p.GRPC, p.RESP, p.Admin, p.Metrics, p.Peer} {
		if l != nil {
			errs = append(errs, l.Close())
		}
	}
	return errors.Join(errs...)
}

// addrOf returns the address of a listener, or "" if it is nil.
func addrOf(l net.Listener) string {
	if l == nil {
		return ""
	}
	return l.Addr().String()
}

// wrapListeners adds connection limits and the monitoring of TLS handshakes to the listeners in n.config.Ports. It
// returns the limiters for gRPC connections (nil without a gRPC port) and gRPC streams.
func (n *Node) wrapListeners(deps serverDeps) (grpcConns, grpcStreams *connlimit.Limiter) {
	c, ports := &n.config, &n.config.Ports
	ports.HTTP = nonblock.Listen(ports.HTTP)
	ports.GRPC = nonblock.Listen(ports.GRPC)
	ports.RESP = nonblock.Listen(ports.RESP)
	isEnvoy := func(peer netip.Addr) bool { return n.envoy != nil && n.envoy.Expects(peer) }
	grpcConns, grpcStreams = ports.limitConns(c.MaxConns, deps.identity, isEnvoy, c.Registry, n.log)
	ports.HTTP = n.clientListener(ports.HTTP, handshake.Port{Name: "http", TLS: deps.otherTLS}, deps.identity)
	ports.GRPC = n.clientListener(ports.GRPC, handshake.Port{Name: "grpc", TLS: deps.grpcTLS}, deps.identity)
	ports.RESP = n.clientListener(ports.RESP, handshake.Port{Name: "resp", TLS: deps.otherTLS}, deps.identity)
	ports.Admin = n.activity.handshakes.Listen(ports.Admin, handshake.Port{Name: "admin", TLS: deps.otherTLS, PlainOnLoopback: true})
	return grpcConns, grpcStreams
}

// maxOperatorConns is the maximum number of open connections to the admin port, and also to the metrics port.
const maxOperatorConns = 500

// limitConns gives each port its own limit of open connections, so that operators can still reach the node during a
// flood of clients or scrapers. maxConns is the limit of the HTTP port. It returns the limiters for gRPC connections
// (nil without a gRPC port) and gRPC streams.
//
// A single address may open only a few gRPC connections, because each carries up to a hundred calls and uses 2 MB if
// all of them hang. Envoy needs a connection per worker thread, so only the total applies where isEnvoy returns true.
func (p *Ports) limitConns(
	maxConns int, resolver *identity.Resolver, isEnvoy func(netip.Addr) bool, r prometheus.Registerer, log *slog.Logger,
) (grpcConns, grpcStreams *connlimit.Limiter) {
	newLimiter := func(name string, total, perAddress int) *connlimit.Limiter {
		return connlimit.New(connlimit.Config{
			Of: name, Most: max(1, total), MostEach: perAddress, Identity: resolver, Metrics: r, Logger: log,
		})
	}
	for _, port := range []struct {
		name     string
		total    int
		listener *net.Listener
	}{
		{"http", maxConns, &p.HTTP}, {"resp", maxConns, &p.RESP},
		{"operators", maxOperatorConns, &p.Admin}, {"metrics", maxOperatorConns, &p.Metrics},
	} {
		if *port.listener != nil {
			*port.listener = newLimiter(port.name, port.total, 0).Listen(*port.listener)
		}
	}
	perAddress := max(1, maxConns/200)
	if p.GRPC != nil {
		grpcConns = newLimiter("grpc", maxConns/4, perAddress)
		grpcConns.Exempt(isEnvoy)
		p.GRPC = grpcConns.Listen(p.GRPC)
	}
	return grpcConns, newLimiter("streams", maxConns/2, perAddress)
}

// acceptDelay is the longest time for which a starting node lets its first clients wait, unless Config.ForwardTimeout
// is longer.
const acceptDelay = time.Second

// clientListener wraps the listener of a port for clients, or returns nil if l is nil.
func (n *Node) clientListener(l net.Listener, port handshake.Port, resolver *identity.Resolver) net.Listener {
	if l == nil {
		return nil
	}
	// Not every caller waits until the node is ready. So accept no connection while the runtime edits of limits, which
	// include bans, are still being fetched from the cluster: without them, the node would allow banned keys.
	l = health.DelayAccept(l, n.members.AwaitsShared, max(acceptDelay, n.config.ForwardTimeout))

	if !n.config.ProxyProtocol {
		port.OnFirst = warnAboutProxyHeader(false, resolver, n.log)
		return n.activity.handshakes.Listen(l, port)
	}
	return n.activity.handshakes.Listen(n.withProxyProtocol(l, resolver), port) // outermost, because the TLS handshake follows the PROXY header
}

// withProxyProtocol lets a trusted proxy begin a connection with a PROXY header that names its client, if Config.ProxyProtocol
// is set. The header is optional, since health checks often omit it. It is not parsed for any other peer.
func (n *Node) withProxyProtocol(l net.Listener, resolver *identity.Resolver) net.Listener {
	l = handshake.Sniff(l, warnAboutProxyHeader(n.config.ProxyProtocol, resolver, n.log))
	if !n.config.ProxyProtocol {
		return l
	}
	return &proxyproto.Listener{
		Listener: l,
		ConnPolicy: func(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
			if resolver.IsProxy(identity.Peer(o.Upstream)) {
				return proxyproto.USE, nil
			}
			return proxyproto.SKIP, nil
		},
	}
}

// warnAboutProxyHeader returns a function that inspects the first bytes of a connection. If they are a PROXY header that
// the node will not parse, the peer's requests fail, so the function logs which setting is missing.
func warnAboutProxyHeader(enabled bool, resolver *identity.Resolver, log *slog.Logger) func(net.Addr, []byte) {
	warn := clientlog.WarnOnce(log)
	return func(peer net.Addr, first []byte) {
		if !bytes.HasPrefix(first, []byte("PROXY ")) && !bytes.HasPrefix(first, proxyproto.SIGV2) {
			return
		}
		from := identity.Peer(peer)
		switch {
		case !enabled:
			warn(fmt.Sprintf("%s speaks the PROXY protocol, so its requests cannot be read: if it is your load balancer, "+
				"start all nodes with --proxy-protocol and with its address in --trusted-proxies", from))
		case !resolver.IsProxy(from):
			warn(fmt.Sprintf("%s speaks the PROXY protocol but is not a trusted proxy, so its requests cannot be read: "+
				"if it is your load balancer, add its address to --trusted-proxies", from))
		}
	}
}
