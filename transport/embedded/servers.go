package embedded

import (
	"crypto/tls"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/admin"
	"github.com/tokenring/tokenring/transport/connlimit"
	"github.com/tokenring/tokenring/transport/embedded/internal/clientlog"
	"github.com/tokenring/tokenring/transport/embedded/internal/health"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/grpcapi"
	"github.com/tokenring/tokenring/transport/httpapi"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/resp"
)

// serverDeps has what the servers for clients and operators share.
type serverDeps struct {
	identity *identity.Resolver // determines which client has sent a request, and whether it is trusted
	queue    *fairqueue.Queue
	grpcTLS  *tls.Config // nil for plain text
	otherTLS *tls.Config // for the HTTP, RESP, admin and metrics ports; nil for plain text

	missingHeader func(limit, header string) // counts and logs a request without the identify header of its limit
}

// buildServers builds the servers for clients and operators, and wraps their listeners.
func (n *Node) buildServers(parts backendParts) {
	c := &n.config
	deps := n.newServerDeps()
	grpcConns, grpcStreams := n.wrapListeners(deps)
	n.buildEnvoy(deps, grpcConns)
	n.http = n.newHTTPServer(deps)
	n.grpc = n.newGRPCServer(deps, grpcStreams)
	n.resp = n.newRESPServer(deps, parts)
	n.proxy = n.newProxy(deps)
	n.admin = n.newAdminServer(deps, parts)
	if c.Ports.Metrics != nil {
		n.metrics = admin.NewServer(admin.MetricsOnly(c.Registry, c.MetricsPath), deps.otherTLS, n.log)
	}
}

func (n *Node) newServerDeps() serverDeps {
	c := &n.config
	logMissingHeader := clientlog.MissingHeader(n.log)
	deps := serverDeps{
		identity: identity.New(identity.Config{
			TrustedProxies: c.TrustedProxies,
			TrustedCallers: c.TrustedCallers,
			TrustClientID:  c.TrustClientID,
			Header:         c.ClientIPHeader,
			Tokens:         c.Tokens,
			Refused:        clientlog.Unauthenticated(c.Registry, n.log),
			Unidentified:   clientlog.Unidentified(c.Registry, n.log),
			Advise:         clientlog.WarnOnce(n.log),
		}),
		queue: fairqueue.ForBatches(c.Registry),
		missingHeader: func(limit, header string) {
			n.core.CountMissingHeader(limit)
			logMissingHeader(limit, header)
		},
	}
	if c.ClientCerts != nil {
		deps.grpcTLS = handshake.NotingNames(c.ClientCerts.ForClients())
	}
	if !c.PlainHTTP {
		deps.otherTLS = deps.grpcTLS
	}
	return deps
}

// buildEnvoy builds Envoy's rate limit service, if it is enabled. grpcConns is nil if the node has no gRPC port.
func (n *Node) buildEnvoy(deps serverDeps, grpcConns *connlimit.Limiter) {
	if n.config.Envoy == nil {
		return
	}
	c := *n.config.Envoy
	c.Limiter = n.core
	c.Identity = deps.identity
	c.Refusals = n.activity.refusals
	c.Queue = deps.queue
	c.Metrics = n.config.Registry
	c.Logger = n.log
	c.TracerProvider = n.config.TracerProvider
	if grpcConns != nil {
		c.OnAdmit = grpcConns.Vouch
	}
	c.OnRules = func() {
		n.updateGRPCHealth()
		n.volatile.WarnAbout(n.envoy.Limits())
	}
	if !deps.identity.Anonymous() {
		n.log.Warn("with anonymous: false, an Envoy needs a token with the permission key, a client certificate, or an address "+
			"in an explicitly set --envoy-callers: other Envoys are refused and fail open", "envoy-callers", c.Callers)
	}
	n.envoy = envoy.New(c)
	n.buckets.Divide(n.envoy.Twins) // lets eviction distinguish Envoy rules that have the same parameters
}

func (n *Node) newHTTPServer(deps serverDeps) *httpapi.Server {
	c := &n.config
	config := httpapi.Config{
		Limiter:        n.core,
		Leases:         n.core,
		Identity:       deps.identity,
		Refusals:       n.activity.refusals,
		Queue:          deps.queue,
		Identify:       n.core.Identify,
		MissingHeader:  deps.missingHeader,
		PlanFrom:       n.core.PlanFrom,
		Reserves:       n.core.Reserves,
		Defined:        n.isDefined,
		MaxSleepers:    min(c.MaxSleepers, max(1, c.MaxConns/2)), // each delayed request occupies a connection
		Metrics:        c.Registry,
		Ready:          n.health.NotReady,
		Warning:        reports{n}.Warning,
		TLS:            deps.otherTLS,
		IdleTimeout:    c.KeepAlive,
		Logger:         n.log,
		TracerProvider: c.TracerProvider,
	}
	if n.envoy != nil {
		config.Envoy = n.envoy
	}
	return httpapi.New(config)
}

func (n *Node) newGRPCServer(deps serverDeps, streams *connlimit.Limiter) *grpcapi.Server {
	c := &n.config
	config := grpcapi.Config{
		Node:           c.ID,
		Limiter:        n.core,
		Leases:         n.core,
		Identity:       deps.identity,
		Refusals:       n.activity.refusals,
		Queue:          deps.queue,
		Streams:        streams,
		CallTimeout:    5*time.Second + 2*c.ForwardTimeout,
		TLS:            deps.grpcTLS,
		MaxAge:         c.MaxConnAge,
		MaxAgeGrace:    c.MaxAgeGrace,
		Logger:         n.log,
		TracerProvider: c.TracerProvider,
	}
	if n.envoy != nil {
		config.Guest = &grpcapi.Guest{Name: envoy.Name, Health: "ratelimit", Register: n.envoy.Register, Decode: envoy.Decode}
	}
	return grpcapi.New(config)
}

func (n *Node) newRESPServer(deps serverDeps, parts backendParts) *resp.Server {
	c := &n.config
	config := resp.Config{
		ID:          c.ID,
		Limiter:     n.core,
		Leases:      n.core,
		Identity:    deps.identity,
		Refusals:    n.activity.refusals,
		Queue:       deps.queue,
		TLS:         deps.otherTLS,
		IdleTimeout: c.KeepAlive,
		Advertise:   c.RESPAdvertise,
		Others:      func() []resp.Node { return respNodes(n.members.View()) },
		Logger:      n.log,
		Audit:       c.Audit,
	}
	if c.RESPPlacement == PlacementSlot {
		config.Owners = parts.ownerIDs
	}
	return resp.New(config)
}

// respNodes returns the addresses at which Redis clients can reach the other active members.
func respNodes(view []members.Member) (all []resp.Node) {
	for _, m := range view {
		listen, err := netip.ParseAddrPort(m.RESP)
		if err != nil || m.Self || m.State != members.Active {
			continue
		}
		if host, port, err := net.SplitHostPort(m.RESPAdvertise); err == nil {
			number, _ := strconv.Atoi(port) // the member has validated its own RESPAdvertise
			all = append(all, resp.Node{ID: m.ID, Host: host, Port: number})
			continue
		}
		host, _, err := net.SplitHostPort(m.Peer)
		if err != nil {
			continue
		}
		if listen.Addr().IsLoopback() && !net.ParseIP(host).IsLoopback() {
			continue // the member serves Redis clients only on the loopback interface of its own host
		}
		if !listen.Addr().IsUnspecified() {
			host = listen.Addr().String()
		}
		all = append(all, resp.Node{ID: m.ID, Host: host, Port: int(listen.Port())})
	}
	return all
}

func (n *Node) newAdminServer(deps serverDeps, parts backendParts) *admin.Server {
	c := &n.config
	config := admin.Config{
		Metrics:     c.Registry,
		Cluster:     n.members,
		ClusterName: c.Cluster,
		Redis:       parts.inRedis,
		Ring:        adminRing{n.backend, n.health},
		Connections: n.pool,
		Limits:      n.limits,
		Limiter:     n.core,
		Keyring:     n.members,
		Reports:     reports{n},
		Usage:       n.usage,
		Billing:     n.backend.Billing(),
		Events:      n.activity.events,
		Traffic:     n.activity.traffic,
		Counts:      n.core.Counts,
		Tokens:      c.Tokens,
		Audit:       c.Audit,
	}
	if n.envoy != nil {
		config.Envoy = n.envoy
	}
	return admin.NewServer(admin.Handler(config), deps.otherTLS, n.log)
}

// An adminRing gives the admin API the partitions of the backend, but the readiness of the whole node.
type adminRing struct {
	admin.Ring
	health *health.Checker
}

func (r adminRing) NotReady() string { return r.health.NotReady() }
