package daemon

import (
	"crypto/sha256"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/embedded"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// Settings say how a node runs. They are valid, as far as that can be checked without opening a port.
type Settings struct {
	embedded.Config // its ports and certificates are set later, by config

	HTTP          string // this and the next five are listen addresses, host:port
	GRPC          string
	RESP          string // "" for none
	Admin         string
	Metrics       string // "" for none
	Peer          string
	Drain         time.Duration // how long the node keeps serving after it has handed over its buckets
	RequireSecure bool
	LogLevel      slog.Level
	LogJSON       bool

	// Paths of files, or "".
	DataDir     string
	DefaultData string
	LimitsFile  string
	EnvoyConfig string // may also be a directory
	TokensFile  string
	GossipKeys  string
	PeerCert    string
	PeerKey     string
	PeerCA      string
	TLSCert     string
	TLSKey      string
	TLSClientCA string

	EnvoyCallers []netip.Prefix // nil for loopback and private networks

	sites []site // the ports of tokenring proxy; nil for serve
	rate  string // defines the limit of the proxy in place of a limits file; "" for none

	// Only the variables of envoyproxy/ratelimit set the following fields.
	MergeDomains bool              // the files for Envoy may share a domain
	AwaitRules   bool              // without valid files for Envoy, the node starts nevertheless and waits for them
	client       *rulesClient      // gets the rules for Envoy from an xDS server; nil if they are in files
	GRPCSocket   string            // path of a Unix socket that takes the place of GRPC; "" for none
	portNames    map[string]string // by flag, what error messages call its port; if nil, they name the flag

	memoryGiven  bool              // MaxMemory was set, so the limit of the cgroup does not count
	standing     *standingWarnings // the current warnings about flags and files; nil unless the node runs
	withoutValue []string          // flags and variables that were given, but empty
	unusedData   given             // the configured data directory, if chooseData has kept DefaultData instead

	// The following fields are set only when a node starts, and not when settings are just validated.
	given                       values
	collect                     func() (values, error) // reads the flags, variables and settings file again
	hostname                    func() (string, error)
	limitsRefusal, rulesRefusal error // why the limits file or the files for Envoy cannot be used
	ruleFiles                   ruleFiles

	clients *certificates // for clients and operators; with nil they are served in plain text
	peers   *certificates // for other nodes; with nil nodes talk in plain text
	// Checksums of the files as they were read at the start. Watchers compare them to notice a change.
	limitsSum, tokensSum, keyringSum, rulesSum [sha256.Size]byte

	rules *rules.Set // for Envoy; nil if there are none yet
}

// A setting has a flag, an environment variable and a field in the settings file. All of them give it as a
// text.
type setting struct {
	name  string
	field string // the matching field of embedded.Config, if that type validates the value
	kind  string // what the value is, for the help
	value string // default
	usage string
	list  bool // entries are separated by commas, and the flag may be repeated
	set   func(*Settings, string) error
}

// switchKind is the kind of settings that are true or false. Pflag shows this kind in its own way.
const switchKind = "bool"

var settings = []setting{
	{name: "id", field: "ID", kind: "name",
		usage: "node ID, unique in the cluster; keep it stable across restarts so that the node owns the same keys again (default host" +
			" name)",
		set: func(s *Settings, v string) error { s.ID = v; return nil }},
	{name: "cluster", field: "Cluster", kind: "name", value: nodeDefaults.Cluster,
		usage: "cluster name; nodes with a different name cannot join, so give each cluster its own",
		set:   func(s *Settings, v string) error { s.Cluster = v; return nil }},

	{name: "http", kind: "address", value: ":8080",
		usage: "listen address of the HTTP API, /healthz and /readyz",
		set:   func(s *Settings, v string) error { return s.setClientPort(&s.HTTP, v) }},
	{name: "grpc", kind: "address", value: ":8081",
		usage: "listen address of the gRPC API and Envoy's rate limit service",
		set:   func(s *Settings, v string) error { return s.setClientPort(&s.GRPC, v) }},
	{name: "resp", kind: "address",
		usage: "listen address for Redis clients (RESP), such as :6379 (default none)",
		set:   func(s *Settings, v string) error { return setOptional(&s.RESP, v, SetListen) }},
	{name: "resp-advertise", field: "RESPAdvertise", kind: "address",
		usage: "host:port announced to Redis Cluster clients, such as that of a load balancer (default the addresses of all nodes)",
		set:   func(s *Settings, v string) error { s.RESPAdvertise = strings.Join(entries(v), ","); return nil }},
	{name: "resp-placement", field: "RESPPlacement", kind: "name", value: nodeDefaults.RESPPlacement,
		usage: "how CL.THROTTLE keys are assigned to nodes: hash, or slot to follow Redis Cluster's hash slots, so that its clients call" +
			" each key's owner directly; must be the same on all nodes",
		set: func(s *Settings, v string) error {
			s.RESPPlacement = v
			if v == "" { // embedded.Config would treat it as the default
				return errors.New("it is empty: expected hash or slot")
			}
			return nil
		}},
	{name: "admin", field: "Ports.Admin", kind: "address", value: "127.0.0.1:8082",
		usage: "listen address of the admin API, admin page, /metrics and pprof; a non-loopback address requires --tokens",
		set:   func(s *Settings, v string) error { return SetListen(&s.Admin, v) }},
	{name: "metrics", kind: "address",
		usage: "listen address that serves only /metrics, for Prometheus scrapers without access to the admin port (default off)",
		set:   func(s *Settings, v string) error { return setOptional(&s.Metrics, v, SetListen) }},
	{name: "gossip", kind: "address", value: nodeDefaults.Gossip,
		usage: "listen address for membership gossip, TCP and UDP",
		set:   func(s *Settings, v string) error { return SetListen(&s.Gossip, v) }},
	{name: "peer", kind: "address", value: embedded.DefaultPeer,
		usage: "listen address for forwarded checks and replication between nodes",
		set:   func(s *Settings, v string) error { return SetListen(&s.Peer, v) }},
	{name: "advertise", field: "Advertise", kind: "host",
		usage: "host or IP address, without a port, at which other nodes reach this node; set it behind NAT, and to the host's address " +
			"if a container publishes its ports (default auto-detected)",
		set: func(s *Settings, v string) error { s.Advertise = v; return nil }},
	{name: "join", field: "Join", kind: "host:port,...", list: true,
		usage: "gossip addresses of other nodes, through which this node joins the cluster; a DNS name stands for all of its addresses " +
			"(default none)",
		set: func(s *Settings, v string) error { return setJoin(&s.Join, v) }},
	{name: "unready-alone", kind: switchKind, value: "false",
		usage: "fail the readiness probe until this node has reached another node from --join (default false)",
		set:   func(s *Settings, v string) error { return setSwitch(&s.UnreadyAlone, v) }},
	{name: "zone", field: "Zone", kind: "name",
		usage: "availability zone of this node; its buckets are replicated to another zone (default none)",
		set:   func(s *Settings, v string) error { s.Zone = v; return nil }},
	{name: "min-nodes", field: "MinNodes", kind: "number", value: "0",
		usage: "number of nodes, this one included, that must be reachable; with fewer, the failure policy decides checks. Set it to a " +
			"majority, so that only one side of a network partition keeps counting (default 0, no minimum)",
		set: func(s *Settings, v string) error { return parseNumber(&s.MinNodes, v) }},

	{name: "gossip-keys", kind: "file",
		usage: "file with the keys that encrypt gossip, one per line; requires --peer-cert, --peer-key and --peer-ca (default none)",
		set:   func(s *Settings, v string) error { s.GossipKeys = v; return nil }},
	{name: "peer-cert", kind: "file",
		usage: "certificate for mTLS between nodes; reloaded on change (default none)",
		set:   func(s *Settings, v string) error { s.PeerCert = v; return nil }},
	{name: "peer-key", kind: "file",
		usage: "private key of --peer-cert (default none)",
		set:   func(s *Settings, v string) error { s.PeerKey = v; return nil }},
	{name: "peer-ca", kind: "file",
		usage: "CA certificate for mTLS between nodes; this CA must sign only node certificates (default none)",
		set:   func(s *Settings, v string) error { s.PeerCA = v; return nil }},
	{name: "require-secure", kind: switchKind, value: "false",
		usage: "refuse to start if other hosts could join without authentication, or if access tokens would be sent without TLS (default" +
			" false)",
		set: func(s *Settings, v string) error { return setSwitch(&s.RequireSecure, v) }},
	{name: "accept-plain", field: "AcceptPlain", kind: switchKind, value: "false",
		usage: "also accept nodes without gossip keys and mTLS, to enable or disable encryption in a rolling restart (default false)",
		set:   func(s *Settings, v string) error { return setSwitch(&s.AcceptPlain, v) }},

	{name: "limits", kind: "file", usage: "limits file in YAML or JSON; reloaded on change (default none)",
		set: func(s *Settings, v string) error { s.LimitsFile = v; return nil }},
	{name: "envoy-config", kind: "path",
		usage: "file or directory with rules in the envoyproxy/ratelimit format; enables Envoy's rate limit service; reloaded on " +
			"change (default none)",
		set: func(s *Settings, v string) error { s.EnvoyConfig = v; return nil }},
	{name: "backend", field: "Backend", kind: "name", value: nodeDefaults.Backend,
		usage: "storage for buckets: cluster (in the memory of the nodes) or redis",
		set:   func(s *Settings, v string) error { s.Backend = v; return nil }},
	{name: "redis-url", field: "RedisURL", kind: "url,...", list: true,
		usage: "Redis URL: redis://, rediss:// (TLS), unix:// or redis+cluster://; keys are sharded across multiple URLs (default " +
			"none)",
		set: func(s *Settings, v string) error { s.RedisURL = strings.Join(entries(v), ","); return nil }},
	{name: "on-failure", field: "OnFailure", kind: "policy", value: nodeDefaults.OnFailure.String(),
		usage: "fail open (allow), fail closed (deny), enforce a per-node share of the limit (local) or fall back to Redis (redis) " +
			"when a key's owner is unreachable; a limit can override this",
		set: func(s *Settings, v string) (err error) { s.OnFailure, err = limits.ParsePolicy(v); return err }},
	{name: "data", field: "Data", kind: "dir",
		usage: "directory in which the node saves its buckets and the limits changed by commands, so that they survive a full cluster " +
			"restart; see --snapshot for what a crash loses (default none)",
		set: func(s *Settings, v string) error { s.DataDir = v; return nil }},
	{name: "default-data", kind: "dir",
		usage: "data directory to use if --data is not set; lets a systemd unit give a default that the settings file can override " +
			"(default none)",
		set: func(s *Settings, v string) error { s.DefaultData = v; return nil }},
	{name: "snapshot", field: "Snapshot", kind: "duration", value: durationText(nodeDefaults.Snapshot),
		usage: "interval between snapshots of the buckets in --data. If all nodes crash, quotas with keep_usage, and quotas, windows and" +
			" lockouts of a day or longer, lose at most 2 s of usage; other limits lose the usage since the last snapshot",
		set: func(s *Settings, v string) error { return parseDuration(&s.Snapshot, v) }},
	{name: "protect-usage", kind: switchKind, value: "false",
		usage: "refuse the edits, limits files and resets that would erase billed usage (the usage of a quota with keep_usage), unless a command" +
			" has --discard-usage. Set it on all nodes (default false)",
		set: func(s *Settings, v string) error { return setSwitch(&s.ProtectUsage, v) }},
	{name: "forward-timeout", field: "ForwardTimeout", kind: "duration", value: durationText(nodeDefaults.ForwardTimeout),
		usage: "how long a check waits for its key's owner or for Redis. After this timeout the response is marked degraded: a key that " +
			"is exhausted or locked on its replica is denied, and --on-failure decides for other keys",
		set: func(s *Settings, v string) error { return parseDuration(&s.ForwardTimeout, v) }},
	{name: "replicas", field: "Replicas", kind: "number", value: strconv.Itoa(nodeDefaults.Replicas),
		usage: "number of replicas of each bucket on other nodes, for failover: 0 or 1",
		set:   func(s *Settings, v string) error { return parseNumber(&s.Replicas, v) }},
	{name: "max-keys", field: "MaxKeys", kind: "number", value: strconv.Itoa(nodeDefaults.MaxKeys),
		usage: "number of buckets that this node owns before new keys evict old ones, which resets their usage; the " +
			"node may exceed this number after a restart or failover, or to keep the buckets of limits with few keys",
		set: func(s *Settings, v string) error { return parseNumber(&s.MaxKeys, v) }},
	{name: "max-memory", field: "MaxMemory", kind: "size",
		usage: "memory limit of the process, such as 512MiB, or 0 for none; buckets are evicted to stay below it (default the " +
			"container's or cgroup's limit)",
		set: func(s *Settings, v string) error { s.memoryGiven = v != ""; s.MaxMemory = parseSize(v); return nil }},
	{name: "max-conns", field: "MaxConns", kind: "number", value: strconv.Itoa(nodeDefaults.MaxConns),
		usage: "maximum open connections on each of the HTTP and RESP ports; the gRPC port allows a quarter as many. One untrusted " +
			"address may use 1/10 of the value, or 1/200 over gRPC unless it is in --envoy-callers",
		set: func(s *Settings, v string) error { return parseNumber(&s.MaxConns, v) }},
	{name: "max-sleepers", field: "MaxSleepers", kind: "number", value: strconv.Itoa(nodeDefaults.MaxSleepers),
		usage: "maximum number of gateway requests with max_wait_ms that this node holds at once until their tokens have refilled; at " +
			"most half of --max-conns applies, and one key or client address may use 1/10",
		set: func(s *Settings, v string) error { return parseNumber(&s.MaxSleepers, v) }},
	{name: "idle-ttl", field: "IdleTTL", kind: "duration", value: durationText(nodeDefaults.IdleTTL),
		usage: "how long the node keeps an unused bucket of a limit with rate 0, which never refills",
		set:   func(s *Settings, v string) error { return parseDuration(&s.IdleTTL, v) }},

	{name: "trusted-proxies", kind: "prefix,...", value: prefixesText(nodeDefaults.TrustedProxies), list: true,
		usage: "CIDRs of reverse proxies, gateways, load balancers and CDNs that are trusted to identify the client, in " +
			"X-Forwarded-For and other headers",
		set: func(s *Settings, v string) error { return setPrefixes(&s.TrustedProxies, v) }},
	{name: "client-ip-header", field: "ClientIPHeader", kind: "name", value: nodeDefaults.ClientIPHeader,
		usage: "header in which trusted proxies send the client's IP address: X-Forwarded-For, Forwarded, or the single-address header " +
			"of a CDN such as CF-Connecting-IP",
		set: func(s *Settings, v string) error { s.ClientIPHeader = v; return nil }},
	{name: "proxy-protocol", kind: switchKind, value: "false",
		usage: "accept the PROXY protocol, v1 or v2, from trusted proxies (default false)",
		set:   func(s *Settings, v string) error { return setSwitch(&s.ProxyProtocol, v) }},
	{name: "keepalive-timeout", field: "KeepAlive", kind: "duration", value: durationText(nodeDefaults.KeepAlive),
		usage: "idle timeout of HTTP keep-alive connections; must exceed that of the load balancer",
		set:   func(s *Settings, v string) error { return parseDuration(&s.KeepAlive, v) }},
	{name: "trusted-callers", kind: "prefix,...", value: prefixesText(nodeDefaults.TrustedCallers), list: true,
		usage: "CIDRs of callers that may choose the key or plan of a check, define an inline limit, or refund tokens; the default " +
			"trusts only processes on this host",
		set: func(s *Settings, v string) error { return setPrefixes(&s.TrustedCallers, v) }},
	{name: "envoy-callers", kind: "prefix,...", list: true,
		usage: "CIDRs of the Envoy proxies that may call the rate limit service (default loopback and private networks)",
		set:   func(s *Settings, v string) error { return setCallers(&s.EnvoyCallers, v) }},
	{name: "trust-client-id", kind: switchKind, value: "false",
		usage: "treat every client as a trusted caller; only for networks without untrusted clients (default false)",
		set:   func(s *Settings, v string) error { return setSwitch(&s.TrustClientID, v) }},
	{name: "tls-cert", kind: "file",
		usage: "TLS certificate for the client ports and for remote access to the admin port; reloaded on change (default none)",
		set:   func(s *Settings, v string) error { s.TLSCert = v; return nil }},
	{name: "tls-key", kind: "file",
		usage: "private key of --tls-cert (default none)",
		set:   func(s *Settings, v string) error { s.TLSKey = v; return nil }},
	{name: "tls-client-ca", kind: "file",
		usage: "CA certificate for mTLS with clients; a client with a certificate from this CA is a trusted caller (default none)",
		set:   func(s *Settings, v string) error { s.TLSClientCA = v; return nil }},
	{name: "tokens", kind: "file",
		usage: "file of access tokens (bearer tokens) and their permissions: check, key, read, support or admin; reloaded on change " +
			"(default none)",
		set: func(s *Settings, v string) error { s.TokensFile = v; return nil }},
	{name: "drain", kind: "duration", value: "5s",
		usage: "graceful shutdown delay: how long a stopping node keeps serving after it has handed over its buckets, so that load " +
			"balancers can remove it",
		set: func(s *Settings, v string) error { return setDuration(&s.Drain, v, 0, noMaximum) }},

	{name: "events", field: "Events", kind: "duration", value: durationText(nodeDefaults.Events),
		usage: "how long the node keeps denials, lockouts, pauses and quota thresholds for the events command, in at most 16 MiB; 0 " +
			"turns events off",
		set: func(s *Settings, v string) error {
			err := parseDuration(&s.Events, v)
			s.NoEvents = s.Events == 0
			return err
		}},
	{name: "log-events", field: "LogEvents", kind: "type,...", list: true,
		usage: "types of events that are also logged, at every log level: denied, locked, paused or threshold (default none)",
		set:   func(s *Settings, v string) error { s.LogEvents = entries(v); return nil }},
	{name: LogLevelName, kind: "level", value: "info",
		usage: "minimum log level: debug, info, warn or error; audit lines are written at every level",
		set:   func(s *Settings, v string) error { return setLevel(&s.LogLevel, v) }},
	{name: LogFormatName, kind: "format", value: "text",
		usage: "log format: text (logfmt) or json",
		set:   func(s *Settings, v string) error { return setLogFormat(&s.LogJSON, v) }},
}

// IsSetting reports whether name is a flag of serve, or a field that only a settings file for proxy has.
func IsSetting(name string) bool {
	return name == "to" || name == sitesField || slices.ContainsFunc(settings, func(s setting) bool { return s.name == name })
}

var allSettings = slices.Concat(settings, proxySettings)

// find returns the setting with a name, or nil.
func find(name string) *setting {
	for i := range allSettings {
		if allSettings[i].name == name {
			return &allSettings[i]
		}
	}
	return nil
}

// text is the value of a flag. It keeps the text as it was given, since Load parses it together with
// variables and the settings file.
type text struct {
	value string
	kind  string
	list  bool
	given bool // the flag was given, so value is not the default
}

func (t *text) String() string { return t.value }
func (t *text) Type() string   { return t.kind }

// IsBoolFlag tells pflag whether the flag needs no value.
func (t *text) IsBoolFlag() bool { return t.kind == switchKind }

func (t *text) Set(v string) error {
	if t.list && t.given {
		v = t.value + "," + v
	}
	t.value, t.given = v, true
	return nil
}

// AddFlags defines the flags of serve.
func AddFlags(flags *pflag.FlagSet) {
	flags.SortFlags = false
	flags.Var(&text{kind: "file"}, ConfigName, "YAML configuration file; its fields are the flag names (default none)")
	addFlags(flags, settings)
}

func addFlags(flags *pflag.FlagSet, of []setting) {
	for _, s := range of {
		f := flags.VarPF(&text{value: s.value, kind: s.kind, list: s.list}, s.name, "", s.usage)
		if s.kind == switchKind {
			f.NoOptDefVal = "true"
		}
	}
}
