package embedded

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/connlimit"
	"github.com/tokenring/tokenring/transport/embedded/internal/health"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
	"github.com/tokenring/tokenring/transport/internal/proxy"
	"github.com/tokenring/tokenring/transport/internal/tracing"
)

// A Proxy is a port on which a node is the reverse proxy of an application, and limits its requests. Listener and To are
// required. The other fields are Limits, Counts, CORSOrigins and Timeout, which correspond to flags of `tokenring proxy`.
type Proxy = proxy.Site

const (
	// proxyAcceptDelay is the longest time for which the first visitors wait until the node has joined. A gateway without
	// health checks sends them as soon as the port is open, and a node that is still joining could not count them.
	proxyAcceptDelay = 5 * time.Second
	// bytesPerRequest is about the memory of a request that runs through the proxy.
	bytesPerRequest = 64 << 10
)

func (p *problems) checkProxies(c *Config) {
	if slices.ContainsFunc(c.Proxies, func(site Proxy) bool { return site.Listener == nil || site.To == nil }) {
		p.add(fatal, "Proxies", "an entry is incomplete", "Listener and To in each")
	}
}

// closePorts closes the listeners of a node that has not started.
func (c *Config) closePorts() error {
	errs := []error{c.Ports.Close()}
	for _, site := range c.Proxies {
		if site.Listener != nil {
			errs = append(errs, site.Listener.Close())
		}
	}
	return errors.Join(errs...)
}

// newProxy returns nil without Config.Proxies.
func (n *Node) newProxy(deps serverDeps) *proxy.Server {
	c := &n.config
	if len(c.Proxies) == 0 {
		return nil
	}
	// Each running request also has a connection to the application, and both kinds of connections share MaxConns. The proxy
	// accepts more connections than it runs requests, so that it can respond with 503 instead of closing a connection.
	conns := connlimit.New(connlimit.Config{Of: "proxy", Most: max(1, c.MaxConns/4*3), Identity: deps.identity, Metrics: c.Registry, Logger: n.log})
	maxRequests := max(1, c.MaxConns/4)
	if c.MaxMemory > 0 {
		maxRequests = int(min(int64(maxRequests), c.MaxMemory/4/bytesPerRequest))
	}
	isJoining := func() bool { return n.members.State() == members.Joining || n.members.AwaitsShared() }
	return proxy.New(proxy.Config{
		Sites: c.Proxies,
		Wrap: func(l net.Listener) net.Listener {
			l = health.DelayAccept(conns.Listen(nonblock.Listen(l)), isJoining, proxyAcceptDelay)
			return n.withProxyProtocol(l, deps.identity) // not monitored: visitors and scanners that try TLS are no fault
		},
		Config: admission.Config{
			Limiter:       n.core,
			Leases:        n.core,
			Identity:      deps.identity,
			Refusals:      n.activity.refusals,
			Identify:      n.core.Identify,
			MissingHeader: deps.missingHeader,
			PlanFrom:      n.core.PlanFrom,
			Tracer:        tracing.New(c.TracerProvider),
			Logger:        n.log,
		},
		Reserves:    n.core.Reserves,
		Refund:      n.core.Refund,
		FailClosed:  c.OnFailure == limits.Deny,
		MaxRequests: maxRequests,
		MaxSleepers: c.MaxSleepers,
		IdleTimeout: c.KeepAlive,
		Metrics:     c.Registry,
	})
}

// closeProxy waits for the running requests of the proxy, while the node can still refund them and release their slots.
func (n *Node) closeProxy(ctx context.Context) {
	if n.proxy == nil {
		return
	}
	if err := n.proxy.Close(ctx); err != nil {
		n.log.Warn("requests through the proxy were cut off, since they outlasted its timeout", "error", err)
	}
}
