// Package embedded builds a whole node of Tokenring, a rate limiter, from its parts, and runs it. The command
// tokenring serve is this package with settings from flags, environment variables and files.
//
//	Config ── New ──> Node ── Start ──> answers ── Leave ──> others hold its partitions ── Close
//	                   │
//	                   ├ members, replication         which nodes there are, and who holds which partition
//	                   ├ node, bucket, redisstore     decide checks
//	                   ├ peer                         answers other nodes
//	                   └ httpapi, grpcapi, admin      answer clients and operators
//
// The package itself reads no flags, environment variables or files, and never ends the process.
package embedded

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/redisstore"
	"github.com/tokenring/tokenring/transport/admin"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/grpcapi"
	"github.com/tokenring/tokenring/transport/httpapi"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/turns"
	"github.com/tokenring/tokenring/transport/peer"
	"github.com/tokenring/tokenring/transport/resp"
	"github.com/tokenring/tokenring/transport/secure"
)

// The values of Config.Backend: where a node keeps its buckets.
const (
	BackendCluster = "cluster" // in the memory of the node that holds their partition
	BackendRedis   = "redis"   // in Redis, which all nodes share
)

// The values of Config.RESPPlacement: how the keys of CL.THROTTLE are spread over the nodes.
const (
	PlacementHash = "hash" // as all other keys
	PlacementSlot = "slot" // by their Redis hash slot, so that Redis Cluster clients can call the owner
)

const (
	// closeTimeout bounds each of the two halves of Close.
	closeTimeout = 5 * time.Second
	// goodbyeTime is the part of the first half that slow clients cannot use up.
	goodbyeTime = time.Second
	// handoverTimeout is how long a leaving node waits for others to take over its partitions.
	handoverTimeout = 10 * time.Second
)

// Config has the settings of a node. `tokenring serve --help` explains them: its flags have the same names.
// [DefaultConfig] has the defaults, and [Config.Validate] the rules.
type Config struct {
	ID      string
	Cluster string
	Version string // of the program, for the metrics
	Ports   Ports

	Gossip       string   // listen address, host:port
	Advertise    string   // host at which other nodes reach this one; with "" the node looks for it
	Join         []string // gossip addresses of the seeds, host:port
	UnreadyAlone bool
	Zone         string // availability zone; replicas go to other zones
	MinNodes     int    // the node decides nothing while it reaches fewer members, itself included; 0 for no minimum

	Limits         *limits.Set
	OnFailure      limits.Policy
	Backend        string // BackendCluster or BackendRedis
	RedisURL       string // "" if there is no Redis
	ForwardTimeout time.Duration
	Replicas       int
	MaxKeys        int
	IdleTTL        time.Duration
	// MaxMemory is how many bytes the process may take, at least MinMemory, or 0 for no bound. The node sizes its state by it.
	// Go's own memory limit is left to the caller.
	MaxMemory int64

	Data     *datadir.Dir  // where the node keeps its state; with nil, it ends with the process
	Snapshot time.Duration // how often the buckets are written there

	Events    time.Duration // for how long denials, lockouts and thresholds stay in the feed
	NoEvents  bool          // the node keeps none
	LogEvents []string      // the types of events that are also written to Audit

	MaxConns       int           // open HTTP connections; the limits for gRPC follow from it
	MaxSleepers    int           // requests of gateways that wait at once; at most half of MaxConns applies
	KeepAlive      time.Duration // how long an idle HTTP connection stays open
	RESPAdvertise  string        // host:port that clients of Redis Cluster get in place of the addresses of all nodes
	RESPPlacement  string        // PlacementHash, for which "" stands, or PlacementSlot; the same on all nodes
	ProxyProtocol  bool
	ClientIPHeader string
	TrustedProxies []netip.Prefix
	TrustedCallers []netip.Prefix
	TrustClientID  bool

	Envoy       *envoy.Config // with nil, Envoy's rate limit service is off
	PlainHTTP   bool          // only the gRPC port has TLS, although there are ClientCerts
	MaxConnAge  time.Duration // after this, clients over gRPC are asked to connect again; 0 for never
	MaxAgeGrace time.Duration // how long their open calls may then take; 0 for as long as they like
	MetricsPath string        // another path than /metrics at which the metrics port serves them; "" for none

	Tokens      *identity.Tokens     // with nil, clients need no token
	ClientCerts *secure.Certificates // with nil, clients and operators are served in plain text
	PeerCerts   *secure.Certificates // with nil, nodes talk to each other in plain text
	Keyring     *members.Keyring     // with nil, gossip is not encrypted
	AcceptPlain bool

	Registry *prometheus.Registry
	Logger   *slog.Logger
	Audit    *slog.Logger // gets a line at the level info for each change that an operator makes; with nil, Logger does
	// TracerProvider receives an OpenTelemetry span for each call over HTTP, gRPC or [Node.Client]. If nil, tracing is
	// off. The caller shuts it down after the node.
	TracerProvider trace.TracerProvider
}

// CheckRule returns an error if the node cannot apply a rule, because its backend or its Redis does not
// support it.
func (c *Config) CheckRule(r *limits.Rule) error {
	inRedis := c.Backend == BackendRedis
	if r.OnFailure == limits.Redis {
		switch {
		case inRedis:
			return errors.New("on_failure: redis cannot be the fallback of --backend redis: expected allow, deny or local")
		case c.RedisURL == "":
			return errors.New("on_failure: redis needs --redis-url")
		}
	} else if !inRedis {
		return nil
	}
	for l := range r.Limits() {
		if err := redisstore.Supports(l); err != nil {
			return err
		}
	}
	return nil
}

// A Node is one running member of a cluster, with all its parts.
type Node struct {
	config  Config
	log     *slog.Logger
	buckets *bucket.Store
	redis   *redisstore.Store // nil without Config.RedisURL
	evicted prometheus.Gauge  // how many keys Redis has dropped for lack of memory
	cluster readiness         // which node decides for which key, and whether this one is ready
	limits  *limits.Registry
	node    *node.Node
	pool    *peer.Pool
	peers   *peer.Server
	members *members.Members
	http    *httpapi.Server
	grpc    *grpcapi.Server
	resp    *resp.Server
	envoy   *envoy.Service // nil without Config.Envoy
	admin   *admin.Server
	metrics *admin.Server       // nil without Ports.Metrics
	keeper  *replication.Keeper // nil if the buckets are in Redis
	data    *dataMetrics        // nil without Config.Data

	redisGaps *redisGaps // nil unless the buckets are in Redis

	addresses   *addressBook  // nil without Config.Data
	viewChanged chan struct{} // holds one: the address book may be out of date

	turns    turns.Queue
	files    *fileWatch
	supplier *fileSupplier
	versions *versionGate
	capacity *capacity
	volatile *volatile
	recorder *report.Recorder
	events   *report.Events
	usage    *usage.Lister
	activity *activity

	stop        context.CancelFunc // ends the background tasks, as soon as the node leaves
	stopWriting context.CancelFunc // ends those that write to Config.Data, when it closes
	background  sync.WaitGroup
	started     atomic.Bool // gossip runs
	isolated    atomic.Bool // it has gone on without its seeds, and has had no other member since
	closed      sync.Once
	err         error // result of the first Close
}

// Limits returns the limits that the node decides by.
func (n *Node) Limits() *limits.Registry { return n.limits }

// Envoy returns the service for Envoy, or nil without Config.Envoy.
func (n *Node) Envoy() *envoy.Service { return n.envoy }

// GossipAddr returns the gossip address that the node advertises. It is known after Start.
func (n *Node) GossipAddr() string { return n.members.Gossip() }

// Failed returns a channel that gets an error if the node cannot go on, for example because another running
// node has its id.
func (n *Node) Failed() <-chan error { return n.members.Failed() }

// Start starts all parts. The peer port is served before gossip starts, so that this node answers as soon as
// other nodes hear of it. ctx bounds the search for the address to advertise.
func (n *Node) Start(ctx context.Context) error {
	ports := &n.config.Ports
	if n.config.Data != nil {
		n.startWriting()
	}
	n.recorder.Start()
	n.buckets.Start()
	if n.redis != nil {
		n.redis.Start()
	}
	n.node.Start()
	n.cluster.Start()
	n.supplyFile()
	n.peers.Start(ports.Peer)
	if ports.Metrics != nil {
		n.metrics.Start(ports.Metrics)
	}
	if ports.HTTP != nil {
		n.http.Start(ports.HTTP)
	}
	if ports.GRPC != nil {
		n.grpc.Start(ports.GRPC)
	}
	if ports.RESP != nil {
		n.resp.Start(ports.RESP)
	}
	if err := n.members.Start(ctx); err != nil {
		return fmt.Errorf("start gossip: %w", err)
	}
	n.started.Store(true)
	// Edits of limits on the admin port are sent to the other members, so gossip has to run before.
	if ports.Admin != nil {
		n.admin.Start(ports.Admin)
	}
	untilLeave, stop := context.WithCancel(context.Background())
	n.stop = stop
	n.background.Go(func() { n.logReadiness(untilLeave) })
	n.background.Go(func() { n.versions.run(untilLeave) })
	n.background.Go(func() { n.tendLimits(untilLeave) })
	n.background.Go(func() { n.capacity.run(untilLeave) })
	n.background.Go(func() { n.activity.events.Run(untilLeave) })
	n.background.Go(func() { n.activity.traffic.Run(untilLeave) })
	n.volatile.warnOf(limitsOf(n.limits.Set()))
	if n.config.AcceptPlain {
		n.background.Go(func() { warnOfPlainNodes(untilLeave, n.config.Logger) })
	}
	if n.redis != nil {
		n.background.Go(func() { watchMemory(untilLeave, n.redis, n.evicted, n.log) })
	}
	if n.config.Backend == BackendRedis {
		n.background.Go(func() { n.followLimits(untilLeave) })
		n.redisGaps.start()
	}
	if n.config.Data != nil {
		n.background.Go(func() { n.keepAddresses(untilLeave) })
	}
	return nil
}

// Leave hands the partitions of this node over to other nodes. The node goes on answering until Close, since
// load balancers need time to notice that it is not ready. Its HTTP responses end their connections, so that callers move.
func (n *Node) Leave(ctx context.Context) {
	n.stop()
	n.http.Drain()
	n.admin.Drain()
	n.members.Leaving()
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	if err := n.cluster.Leave(ctx); err != nil {
		n.log.Warn("leaving before everything was handed over: "+
			"other nodes go on from their copies, and buckets without a copy start full", "after", handoverTimeout)
		return
	}
	n.warnOfLastStop()
}

type closer interface{ Close(context.Context) error }

// Close stops all parts: first the ports of clients, and later the one of other nodes. It may be called
// twice. It returns an error if usage has not reached the nodes that go on, or the data directory.
func (n *Node) Close(ctx context.Context) error {
	n.closed.Do(func() { n.err = n.close(ctx) })
	return n.err
}

func (n *Node) close(ctx context.Context) error {
	n.stop()
	errs := []error{n.closeClientPorts(ctx)}
	// As long as the peer port is open, other nodes assume that this one may still decide. So it is closed
	// only after the last client has its answer.
	rest := []closer{n.members, n.pool, n.peers, lastSnapshot{n}, n.cluster, n.node, n.buckets, n.recorder}
	if n.redis != nil {
		rest = append(rest, n.redis)
	}
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	for _, c := range rest {
		errs = append(errs, c.Close(ctx))
	}
	if n.metrics != nil {
		if err := n.metrics.Close(ctx); err != nil { // a slow client does not make the shutdown a failure
			n.log.Warn("connections to the metrics port were closed before their last requests had an answer", "error", err)
		}
	}
	return errors.Join(errs...)
}

// closeClientPorts stops serving clients and operators, and then tells the other nodes that this one ends. It returns
// what they lack.
func (n *Node) closeClientPorts(ctx context.Context) (lost error) {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	forClients, cancel := context.WithTimeout(ctx, closeTimeout-goodbyeTime)
	defer cancel()
	var closing sync.WaitGroup
	for _, server := range []closer{n.http, n.grpc, n.resp, n.admin} {
		closing.Go(func() {
			if err := server.Close(forClients); err != nil {
				n.log.Warn("connections of clients were closed before their last requests had an answer", "error", err)
			}
		})
	}
	closing.Wait()
	if left, orphaned := n.node.Settle(forClients), n.node.Orphaned(); left > orphaned {
		lost = fmt.Errorf("%d owed charges, refunds or releases are dropped, since their owners are unreachable or Redis does not accept them", left)
	} else if left > 0 {
		n.log.Warn("charges, refunds or releases may not count, since their owners failed before they confirmed them", "operations", left)
	}
	if n.keeper != nil {
		n.keeper.Redrain(forClients)
	}
	if n.redisGaps != nil {
		n.redisGaps.stop(ctx)
	}
	lost = errors.Join(lost, n.notHandedOver())
	if err := n.cluster.Goodbye(ctx); errors.Is(err, replication.ErrNotSaved) || errors.Is(err, replication.ErrInDoubt) {
		lost = errors.Join(lost, err)
	} else if err != nil {
		n.log.Warn("not all other nodes could be told that this node ends: they will notice it within seconds", "error", err)
	}
	return lost
}

// notHandedOver returns an error if this node has left, and still has usage that other nodes need.
func (n *Node) notHandedOver() error {
	if n.keeper == nil {
		return nil
	}
	buckets, silent := n.keeper.Stranded()
	if buckets == 0 {
		return nil
	}
	why, then := "the other nodes did not take them in time", "Usage that was not replicated is lost"
	if len(silent) > 0 {
		why = "it cannot reach " + input.Cut(strings.Join(silent, ", "), 200)
	}
	if n.config.Data != nil {
		then = "Start it again with the same --data to merge their usage"
	}
	return fmt.Errorf("this node has not handed over %d buckets, since %s. %s", buckets, why, then)
}
