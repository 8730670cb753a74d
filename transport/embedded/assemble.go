package embedded

import (
	"context"
	"crypto/tls"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/refusals"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/embedded/internal/addressbook"
	"github.com/tokenring/tokenring/transport/embedded/internal/capacity"
	"github.com/tokenring/tokenring/transport/embedded/internal/edits"
	"github.com/tokenring/tokenring/transport/embedded/internal/health"
	"github.com/tokenring/tokenring/transport/embedded/internal/limitsfile"
	"github.com/tokenring/tokenring/transport/embedded/internal/persist"
	"github.com/tokenring/tokenring/transport/embedded/internal/versiongate"
	"github.com/tokenring/tokenring/transport/embedded/internal/volatile"
	"github.com/tokenring/tokenring/transport/peer"
	"github.com/tokenring/tokenring/transport/resp"
)

// New builds a node without starting it: call [Node.Start] next. If New fails, the caller must close Config.Ports.
//
// Config.ID and Config.Ports.Peer are required. Other zero values mean the defaults, except in Cluster, Replicas,
// TrustedProxies and TrustedCallers, which New uses as they are. New returns a [*ConfigError] for settings with which
// the node cannot work, and logs a warning for other settings that [Config.Validate] rejects.
func New(c Config) (n *Node, err error) {
	c = c.withRequiredDefaults()
	found := c.findProblems(tcpAddr(c.Ports.Admin))
	if c.Ports.Peer == nil {
		found.add(fatal, "Ports.Peer", "it is nil", "a TCP listener for other nodes")
	}
	if err := found.atLeast(fatal); err != nil {
		return nil, err
	}
	c.logWarnings(found)
	if err := c.restoreKeyring(); err != nil {
		return nil, dataError(err)
	}
	if c.Replicas != 0 {
		c.Replicas = 1
	}
	// The parts register their metrics with MustRegister, which panics if a name is taken. A registry cannot list its
	// names, so the conflict cannot be detected in advance.
	conflict := panicOf(func() { n, err = assemble(c) })
	if conflict != nil {
		return nil, &ConfigError{Field: "Registry", Problem: "build the node with it: " + conflict.Error(), Want: wantRegistry}
	}
	return n, err
}

// restoreKeyring loads the gossip keys of the last rotation. It must precede any contact with the cluster.
func (c *Config) restoreKeyring() error {
	if c.Keyring == nil || c.Data == nil {
		return nil
	}
	log, err := c.Data.Log(datadir.KeyringLog)
	if err != nil {
		return err
	}
	return c.Keyring.Restore(log)
}

// assemble builds and connects the parts of a node. Many parts depend on each other. Where one needs a part that is
// built later, it gets a closure that reads the field of Node when it is called.
func assemble(c Config) (*Node, error) {
	n := &Node{config: c, recentLogs: &report.Events{}, recorder: report.New(c.Registry), stopTasks: func() {}}
	n.log = slog.New(n.recentLogs.Handler(c.Logger.Handler()))
	n.setupFindings().Log(n.log)
	incarnation := 1 + rand.Uint64N(1<<63) // distinguishes this run of the node from others with the same ID
	refused := refusals.New(c.Registry, n.log)

	n.buckets = bucket.New(bucket.Config{
		Shards:   ring.Partitions,
		MaxKeys:  c.MaxKeys,
		MaxBytes: storeBytes(c.MaxMemory),
		Elastic:  true,
		IdleTTL:  c.IdleTTL,
		Passive:  true,
		MaxGap:   replication.MaxGap,
	})
	registerProcessMetrics(c.Registry, c.Version, n.buckets)
	backend, parts, err := newBackend(n, incarnation)
	if err != nil {
		return nil, err
	}
	n.backend = backend
	n.volatile = parts.volatile

	peerTLS := c.peerTLS()
	n.pool = peer.NewPool(peer.PoolConfig{
		ID:          c.ID,
		Boot:        incarnation,
		Teller:      parts.replicationSender,
		TLS:         peerTLS,
		AcceptPlain: c.AcceptPlain,
		Refused:     refused,
		Timeout:     c.ForwardTimeout,
	})
	n.activity = n.newActivity(incarnation)
	n.core = n.newCore(incarnation, parts)
	n.limits = n.newLimits()
	var usageReader peer.UsageReader
	n.usage, usageReader = backend.newUsageLister(usage.Config{Limits: n.limits.Set, Now: n.buckets.Clock().Now, Edits: backend.Billing()})
	n.peerServer = peer.NewServer(peer.ServerConfig{
		ID:          c.ID,
		Boot:        incarnation,
		Decider:     n.core,
		Hearer:      parts.replicationReceiver,
		TLS:         peerTLS,
		AcceptPlain: c.AcceptPlain,
		Refused:     refused,
		Origin:      func() members.Origin { return n.members.Origin() },
		Reached:     func() { n.members.Reached() },
		Report:      reports{n}.Report,
		Usage:       usageReader,
		Query:       n.activity.survey.Serve,
		Turn: func(ctx context.Context, scope limits.ID) ([]byte, func(), error) {
			return n.edits.GrantTurn(ctx, scope)
		},
	})
	n.mesh = peer.EnableRelay(n.pool, n.peerServer, n.log)

	if c.Data != nil {
		n.addresses, err = addressbook.Open(c.Data)
		if err != nil {
			return nil, dataError(err)
		}
	}
	n.members = n.newMembers(incarnation, refused)
	n.edits = edits.New(n.members, n.pool, n.limits)
	n.versionGate = versiongate.New(n.members, c.Limits.Needs(), n.log)
	n.health = health.New(health.Config{
		Backend: backend, Members: n.members, Links: n.mesh, EnvoyNotReady: n.envoyNotReady, UnreadyAlone: c.UnreadyAlone,
	})
	n.health.RegisterMetrics(c.Registry)
	registerGapMetric(c.Registry, n.usage)
	n.fileServer = limitsfile.NewServer(n.activity.survey, n.limits, backend.Billing())
	n.fileDrift = limitsfile.NewDriftDetector(c.Registry, n.log)

	n.buildServers(parts)
	n.capacity = capacity.New(capacity.Config{
		Store: n.buckets, MaxMemory: c.MaxMemory, LimitName: n.evictedLimitName, Metrics: c.Registry, Logger: n.log,
	})

	if c.Data != nil {
		n.disk = persist.New(persist.Config{
			Dir:              c.Data,
			SnapshotInterval: c.Snapshot,
			Buckets:          parts.persistence,
			Limits:           n.limits,
			Events:           n.activity.events,
			Metrics:          c.Registry,
			Logger:           n.log,
		})
	}
	n.connectBilling()
	if err := n.restore(); err != nil {
		return nil, err
	}
	return n, nil
}

// newCore builds the part that resolves, routes and decides checks.
func (n *Node) newCore(incarnation uint64, parts backendParts) *node.Node {
	c := &n.config
	return node.New(node.Config{
		ID:           c.ID,
		Boot:         incarnation,
		Store:        parts.store,
		Holders:      parts.owners,
		Peers:        n.pool,
		Redis:        parts.redisFallback,
		Observer:     n.activity,
		Witness:      n.backend.Billing(),
		Budget:       c.ForwardTimeout,
		Limits:       c.Limits,
		InlinePolicy: c.OnFailure,
		MaxKeys:      c.MaxKeys,
		MaxBytes:     localPolicyBytes(c.MaxMemory),
		Clock:        n.buckets.Clock(),
		Metrics:      c.Registry,
		Logger:       n.log,
	})
}

func (n *Node) newLimits() *limits.Registry {
	c := &n.config
	return limits.NewRegistry(limits.RegistryConfig{
		Node:         c.ID,
		Read:         c.Limits,
		OnFailure:    c.OnFailure,
		Keep:         c.CheckRule,
		OnChange:     n.onLimits,
		Tell:         func(messages [][]byte) { n.members.Tell(messages) },
		Older:        func(version int) []string { return n.members.Older(version) },
		Require:      func(version int) { n.versionGate.RequireForEdits(version) },
		Turn:         func(scope limits.ID) ([][]byte, func(), error) { return n.edits.TakeTurn(scope) },
		Isolated:     func() bool { return n.edits.Isolated() },
		Now:          n.editTime,
		Logger:       n.log,
		InRedis:      c.Backend == BackendRedis,
		Usage:        n.backend.Billing(),
		ProtectUsage: c.ProtectUsage,
	})
}

func (n *Node) newMembers(incarnation uint64, refused *refusals.Log) *members.Members {
	c := &n.config
	config := members.Config{
		ID:          c.ID,
		Boot:        incarnation,
		Cluster:     c.Cluster,
		Fingerprint: ring.Fingerprint(),
		Bind:        c.Gossip,
		Advertise:   c.Advertise,
		PeerPort:    c.Ports.Peer.Addr().(*net.TCPAddr).Port,
		RESP:        addrOf(c.Ports.RESP),
		Zone:        c.Zone,
		Seeds:       c.Join,
		Remembered:  n.addresses.Members(),
		Prober:      n.pool,
		Relay:       n.mesh,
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
		config.BySlot = true
		config.RESPAdvertise = c.RESPAdvertise
	}
	return members.New(config)
}

// peerTLS returns the TLS settings for connections between nodes, or nil for plain text.
func (c *Config) peerTLS() *tls.Config {
	if c.PeerCerts == nil {
		return nil
	}
	return c.PeerCerts.Between()
}

// storeBytes returns how much of Config.MaxMemory the bucket store may use, or 0 for no limit. The rest is left for the
// garbage collector, for requests, and for changes that are queued for replication.
func storeBytes(maxMemory int64) int64 {
	if maxMemory == 0 {
		return 0
	}
	return max((maxMemory-MinMemory)/5*3, max(maxMemory, MinMemory)/8)
}

// localPolicyBytes returns how much of Config.MaxMemory the failure policy "local" may use for the buckets with which
// this node decides checks while their owner is unreachable.
func localPolicyBytes(maxMemory int64) int64 { return storeBytes(maxMemory) / 16 }

// onLimits passes a new set of limits to the parts that depend on it.
func (n *Node) onLimits(set *limits.Set) {
	n.core.SetLimits(set)
	n.activity.events.FollowLimits()
	n.backend.OnLimits(set)
	n.versionGate.SetNeeded(set.Needs())
	n.volatile.WarnAbout(volatile.LimitsOf(set))
	n.recommendProtection(set)
}

// onView passes a new member list from gossip to the parts that depend on it.
func (n *Node) onView(v members.View) {
	n.edits.SetView(v)
	n.core.SetProtocol(n.members.Protocol())
	n.pool.SetMembers(v)
	n.backend.SetView(v)
	n.activity.survey.SetView(v)
	n.addresses.Notify()
	n.updateGRPCHealth()
}

// onState passes a new state of the backend to the parts that depend on it. The state says whether this node has
// finished joining, and which other nodes it should be connected to.
func (n *Node) onState(s replication.State) {
	if s.Active {
		if n.redis != nil {
			n.redis.Informed()
		}
		n.members.Activate()
	}
	var peers []node.Peer
	for _, m := range s.Peers {
		// A node that started without reaching any seed (a "guest") opens no connection until another node has
		// connected to it. Otherwise the others could learn that it owns partitions, but be unable to forward checks to
		// it.
		if m.Addr != "" && !n.members.Guest() {
			peers = append(peers, node.Peer{ID: m.ID, Boot: m.Boot, Addr: m.Addr})
		}
	}
	// The connection pool is updated first, so that it is already connecting to a new node when the first check is
	// routed there.
	n.pool.SetPeers(peers)
	n.core.SetPeers(peers, s.Nodes)
	n.core.SetBelowMinNodes(s.BelowMinNodes, s.HealthyNodes)
	n.health.SetBelowMinNodes(s.BelowMinNodes)
	n.buckets.ExpectReplicas(n.config.Replicas > 0 && s.Nodes > 1)
	n.capacity.SetNodes(s.Nodes)
	n.updateGRPCHealth()
}

// updateGRPCHealth makes the gRPC health service report whether the node is ready.
func (n *Node) updateGRPCHealth() { n.grpc.SetReady(n.Ready() == "") }

// envoyNotReady returns why Envoy's rate limit service is not ready, or "" if it is ready or disabled.
func (n *Node) envoyNotReady() string {
	if n.envoy == nil {
		return ""
	}
	return n.envoy.NotReady()
}

// editTime returns the current time for dating and expiring limit edits. Once the node is ready, it reads the bucket
// store's clock, which the cluster corrects for clock skew. Before then it reads the system clock, because the store's
// clock may still show a time restored from disk.
func (n *Node) editTime() time.Time {
	if n.Ready() != "" {
		return time.Now()
	}
	return n.buckets.Clock().Now()
}

// evictedLimitName returns the name under which operators know the limit of some evicted buckets. The store uses
// internal names for inline limits (whose parameters come with each check), for the Redis command CL.THROTTLE and for
// Envoy rules.
func (n *Node) evictedLimitName(l bucket.Loss) (name string, ok bool) {
	switch {
	case limits.ValidName(l.Name):
		return l.Name, true
	case strings.HasPrefix(l.Name, node.InlineLimit+" "):
		return node.InlineLimit, true
	case resp.IsDatabase(l.Name):
		return "CL.THROTTLE", true
	case n.envoy != nil && l.Name != "":
		return n.envoy.RuleOf(l.Key), true
	}
	return "", false
}
