package embedded

import (
	"context"
	"crypto/tls"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/refusals"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/admin"
	"github.com/tokenring/tokenring/transport/connlimit"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/grpcapi"
	"github.com/tokenring/tokenring/transport/httpapi"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
	"github.com/tokenring/tokenring/transport/peer"
	"github.com/tokenring/tokenring/transport/resp"
)

// A decider knows which node decides for which key. Gossip tells it which nodes there are.
type decider interface {
	admin.Ring
	SetView(members.View)
	NotReady() string
	Unheard() []string
	Start()
	Leave(context.Context) error
	Goodbye(context.Context) error
	closer
}

// New builds a node. Nothing of it runs before Start. If New fails, the caller has to close the ports.
//
// ID and Ports.Peer are required. Other zero values stand for those of DefaultConfig, except that Cluster, Replicas,
// TrustedProxies and TrustedCallers count as they are. New returns a [*ConfigError] for settings with which no node
// can work, and logs a warning for the others that Validate refuses.
func New(c Config) (n *Node, err error) {
	c = c.completed()
	found := c.problems(tcpAddr(c.Ports.Admin))
	if c.Ports.Peer == nil {
		found.add(fatal, "Ports.Peer", "it is nil", "a TCP listener for other nodes")
	}
	if err := found.from(fatal); err != nil {
		return nil, err
	}
	c.warn(found)
	if c.Replicas != 0 {
		c.Replicas = 1
	}
	// The parts register their metrics with MustRegister, and a registry cannot list the names that are taken.
	if conflict := panicOf(func() { n, err = assemble(c) }); conflict != nil {
		return nil, &ConfigError{Field: "Registry", Problem: "build the node with it: " + conflict.Error(), Want: wantRegistry}
	}
	return n, err
}

func assemble(c Config) (*Node, error) {
	n := &Node{config: c, events: &report.Events{}, recorder: report.New(c.Registry), stop: func() {}, viewChanged: make(chan struct{}, 1)}
	n.stopWriting = func() {}
	n.log = slog.New(n.events.Handler(c.Logger.Handler()))
	n.volatile = n.newVolatile()
	boot := 1 + rand.Uint64N(1<<63)
	refused := refusals.New(c.Registry, n.log)
	n.buckets = bucket.New(bucket.Config{
		Shards:   ring.Partitions,
		MaxKeys:  c.MaxKeys,
		MaxBytes: stateBytes(c.MaxMemory),
		Elastic:  true,
		IdleTTL:  c.IdleTTL,
		Passive:  true,
		MaxGap:   replication.MaxGap,
	})
	registerProcess(c.Registry, c.Version, n.buckets)
	if err := n.connectRedis(); err != nil {
		return nil, err
	}
	nodeTLS := tlsBetweenNodes(&c)
	pool := peer.PoolConfig{ID: c.ID, Boot: boot, TLS: nodeTLS, AcceptPlain: c.AcceptPlain, Refused: refused, Timeout: c.ForwardTimeout}
	peers := peer.ServerConfig{ID: c.ID, Boot: boot, TLS: nodeTLS, AcceptPlain: c.AcceptPlain, Refused: refused}
	core := n.coreConfig(boot)
	if c.Backend == BackendRedis {
		core.Store, core.Redis = core.Redis, nil
		n.cluster.decider = &sharedStore{onState: n.onState}
	} else {
		k := n.newKeeper(boot)
		core.Holders = k
		pool.Teller = teller{k, n}
		peers.Hearer = k
		n.cluster.decider = k
		n.keeper = k
	}
	n.cluster.members, n.cluster.unreadyAlone = func() *members.Members { return n.members }, c.UnreadyAlone
	n.cluster.belowMinNodes = new(atomic.Bool)

	n.pool = peer.NewPool(pool)
	n.activity = n.newActivity(boot)
	core.Peers, core.Observer = n.pool, n.activity
	n.node = node.New(core)
	n.limits = n.newLimits()
	peers.Decider = n.node
	peers.Origin = func() members.Origin { return n.members.Origin() }
	peers.Reached = func() { n.members.Reached() }
	peers.Report = reports{n}.Report
	peers.Turn = n.grantTurn
	peers.Query = n.activity.survey.Serve
	n.usage, peers.Usage = n.newUsage(boot)
	n.peers = peer.NewServer(peers)
	n.cluster.mesh = peer.EnableRelay(n.pool, n.peers, n.log)
	if c.Data != nil {
		var err error
		if n.addresses, err = openAddressBook(c.Data); err != nil {
			return nil, dataError(err)
		}
	}
	n.members = n.newMembers(boot, refused)
	n.versions = &versionGate{members: n.members, log: n.log, needed: c.Limits.Needs()}
	registerMembership(c.Registry, n.members, n.cluster.mesh.BrokenLinks)
	c.Registry.MustRegister(slowCollector(n.cluster.mesh.SlowMembers))
	registerGaps(c.Registry, n.usage)
	n.files = newFileWatch(c.Registry, n.log)
	n.buildServers()
	n.capacity = n.newCapacity()
	if err := n.restore(); err != nil {
		return nil, dataError(err)
	}
	return n, nil
}

func (n *Node) coreConfig(boot uint64) node.Config {
	c := &n.config
	core := node.Config{
		ID:           c.ID,
		Boot:         boot,
		Store:        node.Memory(n.buckets),
		Budget:       c.ForwardTimeout,
		Limits:       c.Limits,
		InlinePolicy: c.OnFailure,
		MaxKeys:      c.MaxKeys,
		MaxBytes:     localBytes(c.MaxMemory),
		Clock:        n.buckets.Clock(),
		Metrics:      c.Registry,
		Logger:       n.log,
	}
	if n.redis != nil {
		core.Redis = node.Guard(n.redis, c.ForwardTimeout)
	}
	return core
}

func (n *Node) newKeeper(boot uint64) *replication.Keeper {
	c := &n.config
	return replication.New(replication.Config{
		ID:       c.ID,
		Boot:     boot,
		Replicas: c.Replicas,
		Zone:     c.Zone,
		MinNodes: c.MinNodes,
		Keeps:    c.Data != nil,
		Snapshot: c.Snapshot,
		Disk:     c.Data,
		Limits:   func() *limits.Set { return n.node.Limits() },
		Unbilled: func() []bucket.Omission { return n.node.Unbilled() },
		Buckets:  n.buckets,
		OnState:  n.onState,
		Metrics:  c.Registry,
		Logger:   n.log,
	})
}

func (n *Node) newLimits() *limits.Registry {
	c := &n.config
	return limits.NewRegistry(limits.RegistryConfig{
		Node:      c.ID,
		Read:      c.Limits,
		OnFailure: c.OnFailure,
		Keep:      c.CheckRule,
		OnChange:  n.onLimits,
		Tell:      func(messages [][]byte) { n.members.Tell(messages) },
		Older:     func(version int) []string { return n.members.Older(version) },
		Require:   func(version int) { n.versions.setEdits(version) },
		Turn:      n.takeTurn,
		Isolated:  n.isIsolated,
		Now:       n.editTime,
		Logger:    n.log,
	})
}

func (n *Node) newMembers(boot uint64, refused *refusals.Log) *members.Members {
	c := &n.config
	config := members.Config{
		ID:          c.ID,
		Boot:        boot,
		Cluster:     c.Cluster,
		Fingerprint: ring.Fingerprint(),
		Bind:        c.Gossip,
		Advertise:   c.Advertise,
		PeerPort:    c.Ports.Peer.Addr().(*net.TCPAddr).Port,
		RESP:        addrOf(c.Ports.RESP),
		Zone:        c.Zone,
		Seeds:       c.Join,
		Remembered:  n.addresses.members(),
		Prober:      n.pool,
		Relay:       n.cluster.mesh,
		Shared:      n.limits,
		Keyring:     c.Keyring,
		Proven:      c.PeerCerts != nil,
		Reach:       c.Backend == BackendCluster,
		AcceptPlain: c.AcceptPlain,
		Refused:     refused,
		OnView:      n.onView,
		Logger:      n.log,
	}
	if c.RESPPlacement == PlacementSlot {
		config.BySlot, config.RESPAdvertise = true, c.RESPAdvertise
	}
	return members.New(config)
}

func tlsBetweenNodes(c *Config) *tls.Config {
	if c.PeerCerts == nil {
		return nil
	}
	return c.PeerCerts.Between()
}

func tlsForClients(c *Config) *tls.Config {
	if c.ClientCerts == nil {
		return nil
	}
	return handshake.NotingNames(c.ClientCerts.ForClients())
}

// buildServers builds the servers for clients and operators.
func (n *Node) buildServers() {
	c := &n.config
	who, secured := c.resolver(c.Registry, n.log), tlsForClients(c)
	overGRPC := secured
	if c.PlainHTTP {
		secured = nil
	}
	queue := fairqueue.ForBatches(c.Registry)
	isEnvoy := func(peer netip.Addr) bool { return n.envoy != nil && n.envoy.Expects(peer) }
	clientPorts := []*net.Listener{&c.Ports.HTTP, &c.Ports.GRPC, &c.Ports.RESP}
	for _, port := range clientPorts {
		*port = nonblock.Listen(*port)
	}
	conns, streams := c.Ports.limitConns(c.MaxConns, who, isEnvoy, c.Registry, n.log)
	for i, port := range []handshake.Port{{Name: "http", TLS: secured}, {Name: "grpc", TLS: overGRPC}, {Name: "resp", TLS: secured}} {
		*clientPorts[i] = n.forClients(n.holdUntilInformed(*clientPorts[i]), port, who)
	}
	c.Ports.Admin = n.activity.handshakes.Listen(c.Ports.Admin, handshake.Port{Name: "admin", TLS: secured, PlainOnLoopback: true})
	n.buildEnvoy(who, queue, conns)
	http := httpapi.Config{
		Limiter:       n.node,
		Leases:        n.node,
		Identity:      who,
		Queue:         queue,
		Identify:      n.node.Identify,
		MissingHeader: n.reportMissingHeader(),
		PlanFrom:      n.node.PlanFrom,
		Reserves:      n.node.Reserves,
		Defined:       func(limit string) bool { return n.node.Limits().Resolve(limit, "") != nil },
		MaxSleepers:   min(c.MaxSleepers, max(1, c.MaxConns/2)), // each holds a connection
		Metrics:       c.Registry,
		Ready:         n.cluster.NotReady,
		Warning:       reports{n}.Warning,
		TLS:           secured,
		IdleTimeout:   c.KeepAlive,
		Logger:        n.log,
	}
	grpc := grpcapi.Config{
		Node:        c.ID,
		Limiter:     n.node,
		Leases:      n.node,
		Identity:    who,
		Queue:       queue,
		Streams:     streams,
		CallTimeout: 5*time.Second + 2*c.ForwardTimeout,
		TLS:         overGRPC,
		MaxAge:      c.MaxConnAge,
		MaxAgeGrace: c.MaxAgeGrace,
		Logger:      n.log,
	}
	operators := admin.Config{
		Metrics:     c.Registry,
		Cluster:     n.members,
		ClusterName: c.Cluster,
		Redis:       c.Backend == BackendRedis,
		Ring:        n.cluster,
		Connections: n.pool,
		Limits:      n.limits,
		Limiter:     n.node,
		Keyring:     n.members,
		Reports:     reports{n},
		Usage:       n.usage,
		Events:      n.activity.events,
		Traffic:     n.activity.traffic,
		Counts:      n.node.Counts,
		Tokens:      c.Tokens,
		Audit:       c.Audit,
	}
	http.TracerProvider, grpc.TracerProvider = c.TracerProvider, c.TracerProvider
	if n.envoy != nil {
		http.Envoy, operators.Envoy = n.envoy, n.envoy
		grpc.Guest = &grpcapi.Guest{Name: envoy.Name, Health: "ratelimit", Register: n.envoy.Register, Decode: envoy.Decode}
	}
	n.http, n.grpc = httpapi.New(http), grpcapi.New(grpc)
	redis := resp.Config{
		Limiter: n.node, Leases: n.node, Identity: who, Queue: queue, TLS: secured, IdleTimeout: c.KeepAlive, Logger: n.log,
		Audit: c.Audit, ID: c.ID, Advertise: c.RESPAdvertise, Others: func() []resp.Node { return respNodes(n.members.View()) },
	}
	if c.RESPPlacement == PlacementSlot {
		redis.Owners = n.owners
	}
	n.resp = resp.New(redis)
	n.admin = admin.NewServer(admin.Handler(operators), secured, n.log)
	if c.Ports.Metrics != nil {
		n.metrics = admin.NewServer(admin.MetricsOnly(c.Registry, c.MetricsPath), secured, n.log)
	}
}

// buildEnvoy builds Envoy's rate limit service, if it is on. conns is nil without a gRPC port.
func (n *Node) buildEnvoy(who *identity.Resolver, queue *fairqueue.Queue, conns *connlimit.Limiter) {
	if n.config.Envoy == nil {
		return
	}
	c := *n.config.Envoy
	c.Limiter = n.node
	c.Identity = who
	c.Queue = queue
	c.Metrics = n.config.Registry
	c.Logger = n.log
	c.TracerProvider = n.config.TracerProvider
	if conns != nil {
		c.OnAdmit = conns.Vouch
	}
	c.OnRules = func() {
		n.grpc.SetReady(n.cluster.NotReady() == "")
		n.volatile.warnOf(n.envoy.Limits())
	}
	if !who.Anonymous() {
		n.log.Warn("with anonymous: false, an Envoy needs a token with the permission key, a client certificate, or an address "+
			"in an explicitly set --envoy-callers: other Envoys are refused and fail open", "envoy-callers", c.Callers)
	}
	n.envoy = envoy.New(c)
	n.buckets.Divide(n.envoy.Twins)
	n.cluster.envoy = n.envoy
}
