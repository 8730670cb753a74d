package embedded

import (
	"cmp"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/httpapi"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/secure"
)

// The values of Config.Backend, which says where buckets are stored.
const (
	BackendCluster = "cluster" // each bucket is in the memory of the node that owns its partition
	BackendRedis   = "redis"   // all buckets are in Redis, which the nodes share
)

// The values of Config.RESPPlacement, which says how the keys of the Redis command CL.THROTTLE are assigned to nodes.
const (
	PlacementHash = "hash" // these keys are hashed like all other keys
	PlacementSlot = "slot" // the Redis hash slot picks the owner, so that Redis Cluster clients can call it directly
)

// DefaultPeer is the address on which [Run] listens for other nodes if Config.Ports.Peer is nil.
const DefaultPeer = ":7947"

// MinMemory is the lowest valid Config.MaxMemory, in bytes. A node needs this much memory without any buckets.
const MinMemory = 64 << 20

// Config has the settings of a node. [Run] requires only ID, and gives each field that is left zero the default that
// is stated here. [New] differs for a few fields. Most fields correspond to a flag of `tokenring serve`.
type Config struct {
	// ID is the name of this node, such as its host or pod name. It is required, and must be unique in the cluster. A
	// node that restarts with the same ID owns the same keys again.
	ID string
	// Cluster is the name of the cluster. Nodes with a different name cannot join. The default is "tokenring".
	Cluster string
	// Version is the version of your binary, which the metric tokenring_build_info shows. The default is "embedded".
	Version string
	// Ports has the listeners on which the node serves. By default, Run listens for other nodes on [DefaultPeer], and
	// opens no port for clients or operators.
	Ports Ports

	// Gossip is the listen address for membership gossip over TCP and UDP, as host:port. The default is ":7946".
	Gossip string
	// Advertise is the host name or IP address, without a port, at which other nodes reach this node. By default, the
	// node detects its address.
	Advertise string
	// Join lists the gossip addresses of seed nodes, as host:port. A DNS name stands for all of its addresses. By
	// default there are no seeds, so the node starts a new cluster that others can join.
	Join []string
	// UnreadyAlone keeps the node unready until it has reached a seed. By default, a node that reaches no seed becomes
	// ready after a few seconds, and enforces the limits by itself.
	UnreadyAlone bool
	// Zone is the availability zone of this node. Its buckets are replicated to a node in another zone if there is one.
	// The default is no zone.
	Zone string
	// MinNodes is the number of members, including itself, that the node must reach in order to decide checks. With
	// fewer, failure policies answer them. The default, 0, sets no minimum.
	MinNodes int

	// Limits defines the limits, usually from [limits.Parse]. The default is a single limit named "default", with a rate
	// of 1 per second and a burst of 10.
	Limits *limits.Set
	// OnFailure is the default failure policy, which decides a check when Redis or the owner of its key is unreachable.
	// The default is [limits.Allow], which fails open. Pass the same policy to [limits.Parse], because parsed limits
	// use the policy that they were parsed with.
	OnFailure limits.Policy
	// Backend says where buckets are stored: [BackendCluster], which is the default, or [BackendRedis].
	Backend string
	// RedisURL is the URL of Redis, which BackendRedis and the failure policy [limits.Redis] require. By default, the
	// node uses no Redis.
	RedisURL string
	// ForwardTimeout is how long a check waits for the owner of its key or for Redis before the failure policy applies.
	// The default is 100 ms.
	ForwardTimeout time.Duration
	// Replicas is the number of other nodes that keep a replica of each bucket for failover: 0 or 1. The default is 1.
	// Run treats 0 as the default, so use New to turn replication off.
	Replicas int
	// MaxKeys is the number of buckets that this node may own before new keys evict old ones. It is a soft limit. The
	// default is 1,000,000.
	MaxKeys int
	// IdleTTL is how long an unused bucket with a rate of 0, which never refills, is retained. The default is one hour.
	IdleTTL time.Duration
	// MaxMemory is the memory limit of the process in bytes, and must be at least [MinMemory]. The node evicts buckets
	// to stay below it, but does not set the memory limit of the Go runtime. The default, 0, sets no limit.
	MaxMemory int64

	// Data is the directory, from [datadir.Open], in which the node persists its buckets, limit edits and events. By
	// default nothing is persisted, so a full cluster restart loses them.
	Data *datadir.Dir
	// Snapshot is the interval between snapshots of the buckets in Data. The default is 30 seconds.
	Snapshot time.Duration
	// ProtectUsage refuses the edits, limits files and resets that would lose billed usage, that of a quota with keep_usage.
	// Set it on all nodes. New then asks the seeds and Redis for such usage, for a few seconds at most. By default it is off,
	// and each such loss is a gap in the usage report.
	ProtectUsage bool

	// Events is how long the event feed retains denials, lockouts and reached quota thresholds. The default is 24 hours.
	Events time.Duration
	// NoEvents turns the event feed off. By default it is on.
	NoEvents bool
	// LogEvents lists the types of events that are also logged to Audit: "denied", "locked", "paused" or "threshold". By default,
	// none are.
	LogEvents []string

	// MaxConns is the maximum number of open connections to the HTTP port, and also to the RESP port. The gRPC port
	// accepts a quarter as many. The default is 20,000.
	MaxConns int
	// MaxSleepers is the maximum number of requests that the node keeps waiting at the same time until their tokens are
	// available, which gateways request with max_wait_ms. It is capped at half of MaxConns. The default is 5,000.
	MaxSleepers int
	// KeepAlive is how long an idle HTTP or RESP connection stays open. It should exceed the idle timeout of your load
	// balancer. The default is 620 seconds.
	KeepAlive time.Duration
	// RESPAdvertise is the host:port, such as that of a load balancer, that the node announces to Redis Cluster clients.
	// By default, it announces the addresses of all nodes.
	RESPAdvertise string
	// RESPPlacement says how the keys of the Redis command CL.THROTTLE are assigned to nodes: [PlacementHash], which is
	// the default, or [PlacementSlot]. It must be the same on all nodes.
	RESPPlacement string
	// ProxyProtocol accepts the PROXY protocol, v1 or v2, from TrustedProxies. By default it is off.
	ProxyProtocol bool
	// ClientIPHeader is the header in which trusted proxies send the client's IP address. The default is
	// "X-Forwarded-For".
	ClientIPHeader string
	// TrustedProxies lists the networks of the proxies that are trusted to identify the client. The default, for nil, is
	// the loopback addresses. An empty slice trusts no proxy.
	TrustedProxies []netip.Prefix
	// TrustedCallers lists the networks of the clients that may choose the key of a check, send a limit's parameters
	// with it, or refund tokens. The default, for nil, is the loopback addresses. An empty slice trusts no address.
	TrustedCallers []netip.Prefix
	// TrustClientID treats every client as if it were in TrustedCallers, so that it may choose its own key. That is
	// safe only in a network without untrusted clients. By default it is off.
	TrustClientID bool

	// Proxies lists the ports on which the node is the reverse proxy of an application, as `tokenring proxy` does. Close waits
	// for their running requests first. By default there are none.
	Proxies []Proxy

	// Envoy enables and configures Envoy's rate limit service. By default, the service is off.
	Envoy *envoy.Config
	// PlainHTTP restricts the TLS of ClientCerts to the gRPC port, and serves the HTTP, RESP, admin and metrics ports in
	// plain text. By default, ClientCerts applies to all of them.
	PlainHTTP bool
	// MaxConnAge is the age at which the node asks a gRPC client to reconnect. The default, 0, sets no maximum.
	MaxConnAge time.Duration
	// MaxAgeGrace is how long open calls may continue on a gRPC connection that has reached MaxConnAge. The default, 0,
	// sets no limit.
	MaxAgeGrace time.Duration
	// MetricsPath is an additional path at which Ports.Metrics serves the metrics. By default it serves only /metrics.
	MetricsPath string

	// Tokens has the bearer tokens of clients and operators, with their permissions. By default, clients need no token,
	// and other hosts can read only the metrics on the admin port.
	Tokens *identity.Tokens
	// ClientCerts enables TLS on the ports for clients and operators. By default, they are served in plain text.
	ClientCerts *secure.Certificates
	// PeerCerts enables mTLS between nodes. Set it together with Keyring. By default, nodes connect in plain text.
	PeerCerts *secure.Certificates
	// Keyring has the keys that encrypt gossip. Set it together with PeerCerts. By default, gossip is not encrypted.
	Keyring *members.Keyring
	// AcceptPlain also accepts nodes without gossip keys and mTLS, so that a rolling restart can turn encryption on or
	// off. By default, a node with Keyring and PeerCerts refuses them.
	AcceptPlain bool

	// Registry receives the metrics of the node. Each node needs its own, which must not have the Go and process
	// collectors yet. The default is a new registry.
	Registry *prometheus.Registry
	// Logger receives the log of the node. The default is [slog.Default].
	Logger *slog.Logger
	// Audit receives a line at info level for each change that an operator makes. The default is Logger.
	Audit *slog.Logger
	// TracerProvider receives an OpenTelemetry span for each call over HTTP, gRPC or [Node.Client]. Shut it down after
	// the node has stopped. By default, tracing is off.
	TracerProvider trace.TracerProvider

	// Warnings returns the program's current warnings about its own settings, which `tokenring doctor` lists as notes. It may be
	// nil, and must be safe for concurrent use.
	Warnings func() []string
}

// DefaultConfig returns the settings of `tokenring serve` without any flags, except that ID and Ports are not set.
func DefaultConfig() Config {
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}
	return Config{
		Cluster:        "tokenring",
		Gossip:         ":7946",
		OnFailure:      limits.Allow,
		Backend:        BackendCluster,
		ForwardTimeout: 100 * time.Millisecond,
		Replicas:       1,
		MaxKeys:        1_000_000,
		IdleTTL:        time.Hour,
		Snapshot:       30 * time.Second,
		Events:         24 * time.Hour,
		MaxConns:       20_000,
		MaxSleepers:    httpapi.DefaultMaxSleepers,
		KeepAlive:      620 * time.Second,
		RESPPlacement:  PlacementHash,
		ClientIPHeader: "X-Forwarded-For",
		TrustedProxies: loopback,
		TrustedCallers: slices.Clone(loopback),
	}
}

// withAllDefaults returns a copy of c in which every zero value is replaced by its default, as Run does.
func (c Config) withAllDefaults() Config {
	d := DefaultConfig()
	c.Cluster = cmp.Or(c.Cluster, d.Cluster)
	c.Replicas = cmp.Or(c.Replicas, d.Replicas)
	if c.TrustedProxies == nil {
		c.TrustedProxies = d.TrustedProxies
	}
	if c.TrustedCallers == nil {
		c.TrustedCallers = d.TrustedCallers
	}
	return c.withRequiredDefaults()
}

// withRequiredDefaults returns a copy of c with defaults only in the fields for which zero is not a usable value, as New
// does. For example, Replicas stays 0, which turns replication off.
func (c Config) withRequiredDefaults() Config {
	d := DefaultConfig()
	c.Gossip = cmp.Or(c.Gossip, d.Gossip)
	c.Backend = cmp.Or(c.Backend, d.Backend)
	c.ForwardTimeout = cmp.Or(c.ForwardTimeout, d.ForwardTimeout)
	c.MaxKeys = cmp.Or(c.MaxKeys, d.MaxKeys)
	c.IdleTTL = cmp.Or(c.IdleTTL, d.IdleTTL)
	c.Snapshot = cmp.Or(c.Snapshot, d.Snapshot)
	c.Events = cmp.Or(c.Events, d.Events)
	c.MaxConns = cmp.Or(c.MaxConns, d.MaxConns)
	c.MaxSleepers = cmp.Or(c.MaxSleepers, d.MaxSleepers)
	c.KeepAlive = cmp.Or(c.KeepAlive, d.KeepAlive)
	c.ClientIPHeader = cmp.Or(c.ClientIPHeader, d.ClientIPHeader)
	c.Version = cmp.Or(c.Version, "embedded")
	c.Limits = cmp.Or(c.Limits, limits.Default(c.OnFailure))
	c.Registry = cmp.Or(c.Registry, prometheus.NewRegistry())
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.Audit = cmp.Or(c.Audit, c.Logger)
	return c
}
