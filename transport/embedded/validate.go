package embedded

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"reflect"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/redisstore"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/admin"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/events"
)

// A ConfigError says what is wrong with one field of a Config.
type ConfigError struct {
	Field   string // the name of the field, such as "MaxKeys" or "Ports.Admin"
	Problem string // what is wrong with its value
	Want    string // which values are valid, or "" if Problem already says so

	severity severity
	cause    error // the underlying error, if there is one
}

// Message returns the text of the error without the name of the field.
func (e *ConfigError) Message() string {
	if e.Want == "" {
		return e.Problem
	}
	return e.Problem + ": expected " + e.Want
}

// Error returns the name of the field, followed by Message.
func (e *ConfigError) Error() string { return e.Field + ": " + e.Message() }

// Unwrap returns the underlying error, or nil.
func (e *ConfigError) Unwrap() error { return e.cause }

// dataError reports that the data directory cannot be used.
func dataError(err error) error { return &ConfigError{Field: "Data", Problem: err.Error(), cause: err} }

// A severity says which functions reject a wrong setting. The others only log a warning, because a program that
// started with that setting in an earlier release must still start.
type severity int

const (
	tolerated severity = iota // only Validate and tokenring serve reject the setting
	invalid                   // Run rejects it too
	fatal                     // New rejects it too, because the node could not work
)

// Validate returns a [*ConfigError] for each setting that `tokenring serve` would reject. Zero values mean the
// defaults, as in Run. New and Run tolerate some of these settings, and log a warning.
func (c *Config) Validate() error {
	full := c.withAllDefaults()
	return full.ValidateExactly(tcpAddr(c.Ports.Admin))
}

// ValidateExactly is like Validate, but does not replace zero values with defaults. Use it for a Config that is based on
// [DefaultConfig]. The ports need not be open yet: adminAddr is the listen address of the admin port, or "" for none.
func (c *Config) ValidateExactly(adminAddr string) error {
	return c.findProblems(adminAddr).atLeast(tolerated)
}

// CheckRule returns an error if a node with these settings cannot enforce a rule, because the rule needs a Redis that
// is not configured, or a feature that is not supported in Redis.
func (c *Config) CheckRule(r *limits.Rule) error {
	storedInRedis := c.Backend == BackendRedis
	fallsBackToRedis := r.OnFailure == limits.Redis
	switch {
	case fallsBackToRedis && storedInRedis:
		return errors.New("on_failure: redis cannot be the fallback of --backend redis: expected allow, deny or local")
	case fallsBackToRedis && c.RedisURL == "":
		return errors.New("on_failure: redis needs --redis-url")
	case !fallsBackToRedis && !storedInRedis:
		return nil
	}
	for l := range r.Limits() {
		if err := redisstore.Supports(l); err != nil {
			return err
		}
	}
	return nil
}

// tcpAddr returns the address of a TCP listener, or "" if l is nil or another kind of listener.
func tcpAddr(l net.Listener) string {
	// Addr panics if l holds a typed nil pointer, and New must return an error instead.
	if l == nil || panicOf(func() { _ = l.Addr().(*net.TCPAddr).Port }) != nil {
		return ""
	}
	return l.Addr().String()
}

// problems collects the wrong settings of a Config.
type problems []*ConfigError

// findProblems applies all validation rules. adminAddr is the listen address of the admin port, or "" for none.
func (c *Config) findProblems(adminAddr string) problems {
	var p problems
	p.checkObjects(c)
	if len(p) > 0 {
		return p // the remaining validation would panic on the unusable objects that were found
	}
	p.checkNames(c)
	p.checkAddresses(c)
	p.checkNumbers(c)
	p.checkEvents(c)
	p.checkProxies(c)
	p.checkBackend(c)
	p.checkRules(c)
	p.checkSecurity(c, adminAddr)
	return p
}

// atLeast joins the problems of the given severity or higher into one error. It returns nil if there are none.
func (p problems) atLeast(least severity) error {
	var all []error
	for _, e := range p {
		if e.severity >= least {
			all = append(all, e)
		}
	}
	return errors.Join(all...)
}

func (p *problems) add(s severity, field, problem, want string) {
	*p = append(*p, &ConfigError{Field: field, Problem: problem, Want: want, severity: s})
}

// panicOf calls f and returns its panic as an error, or nil if it does not panic.
func panicOf(f func()) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("%v", v)
		}
	}()
	f()
	return nil
}

// checkObjects finds objects in the Config that would cause a panic later, mostly because they were not created by
// their constructor.
func (p *problems) checkObjects(c *Config) {
	checkConstructed(p, "Logger", c.Logger, "slog.New")
	checkConstructed(p, "Audit", c.Audit, "slog.New")
	checkConstructed(p, "Keyring", c.Keyring, "members.ParseKeyring")
	checkConstructed(p, "Data", c.Data, "datadir.Open")
	for _, part := range []struct {
		field, want string
		set         bool
		use         func()
	}{
		{"Tokens", "those of identity.ParseTokens", c.Tokens != nil, func() { c.Tokens.Count() }},
		{"PeerCerts", "those of secure.NewNode", c.PeerCerts != nil, func() { c.PeerCerts.Ending() }},
		{"ClientCerts", "those of secure.New", c.ClientCerts != nil, func() { c.ClientCerts.Ending() }},
		{"MetricsPath", "a path such as /metrics", c.Ports.Metrics != nil, func() { admin.MetricsOnly(c.Registry, c.MetricsPath) }},
		{"Ports.Peer", "a TCP listener", c.Ports.Peer != nil, func() { _ = c.Ports.Peer.Addr().(*net.TCPAddr).Port }},
		{"Ports.RESP", "an open listener", c.Ports.RESP != nil, func() { addrOf(c.Ports.RESP) }},
		{"Registry", wantRegistry, c.Registry != nil, func() { p.checkRegistry(c) }},
	} {
		if part.set && panicOf(part.use) != nil {
			p.add(fatal, part.field, "it cannot be used", part.want)
		}
	}
}

// checkConstructed adds a problem if v points to a zero value instead of a result of its constructor.
func checkConstructed[T any](p *problems, field string, v *T, constructor string) {
	if v != nil && reflect.ValueOf(v).Elem().IsZero() {
		p.add(fatal, field, "it is empty", "one from "+constructor)
	}
}

const wantRegistry = "one from prometheus.NewRegistry for each node"

// checkRegistry rejects a registry that already has the Go collector, such as the registry of another node or the
// default registry of Prometheus.
func (p *problems) checkRegistry(c *Config) {
	process := collectors.NewGoCollector()
	if c.Registry.Register(process) != nil {
		p.add(fatal, "Registry", "it has metrics of the process already", wantRegistry)
		return
	}
	c.Registry.Unregister(process)
}

func (p *problems) checkNames(c *Config) {
	const name = limits.NamesAllowed
	switch {
	case c.ID == "":
		p.add(fatal, "ID", `"" is not a name`, name)
	case !limits.ValidName(c.ID):
		p.add(invalid, "ID", fmt.Sprintf("%q is not a name", c.ID), name)
	case c.ID == limits.InlineName || c.ID == limits.UnknownName:
		p.add(invalid, "ID", fmt.Sprintf("%q is reserved", c.ID), "another name")
	}
	if !limits.ValidName(c.Cluster) {
		p.add(invalid, "Cluster", fmt.Sprintf("%q is not a name", c.Cluster), name)
	}
	if c.Zone != "" && !limits.ValidName(c.Zone) {
		p.add(fatal, "Zone", fmt.Sprintf("%q is not a name", c.Zone), name)
	}
	if err := input.HeaderName(c.ClientIPHeader); err != nil {
		p.add(tolerated, "ClientIPHeader", err.Error(), "")
	}
}

func (p *problems) checkAddresses(c *Config) {
	if _, port, _ := net.SplitHostPort(c.Gossip); !input.ValidPort(port, 0) {
		p.add(invalid, "Gossip", fmt.Sprintf("%q is not an address", c.Gossip), "host:port or :port, port 0 to 65535")
	}
	for _, seed := range c.Join {
		if input.ValidServer(seed) {
			continue
		}
		s := tolerated
		if host, port, _ := net.SplitHostPort(seed); host == "" || port == "" {
			s = invalid
		}
		p.add(s, "Join", fmt.Sprintf("%q is not a seed", seed), "host:port, port 1 to 65535")
	}
	const host = "an IP address or a name that others can reach, without a port"
	ip, _ := netip.ParseAddr(c.Advertise) // a host name leaves ip zero
	if _, _, err := net.SplitHostPort(c.Advertise); err == nil {
		p.add(invalid, "Advertise", fmt.Sprintf("%q has a port", c.Advertise), host)
	} else if c.Advertise != "" && (!input.ValidHost(c.Advertise) || ip.IsUnspecified()) {
		p.add(tolerated, "Advertise", fmt.Sprintf("%q is not a host", c.Advertise), host)
	}
	if c.RESPAdvertise != "" && !input.ValidServer(c.RESPAdvertise) {
		p.add(tolerated, "RESPAdvertise", fmt.Sprintf("%q is not a server", c.RESPAdvertise), "host:port")
	}
}

func (p *problems) checkNumbers(c *Config) {
	const count, positive = "1 to 2147483647", "one such as 100ms, 5s or 1h, above 0"
	checkRange(p, tolerated, "Replicas", c.Replicas, 0, 1, "0 to 1")
	checkRange(p, fatal, "MinNodes", c.MinNodes, 0, ring.MaxMembers, fmt.Sprintf("1 to %d, or 0 for no minimum", ring.MaxMembers))
	checkRange(p, fatal, "MaxKeys", c.MaxKeys, 1, math.MaxInt32, count)
	if c.MaxMemory != 0 {
		checkRange(p, fatal, "MaxMemory", c.MaxMemory, MinMemory, math.MaxInt64, "a number with up to two decimals and a unit, such as 512MiB or 1.5GiB, at least 64MiB; or 0 for no bound")
	}
	checkRange(p, invalid, "MaxConns", c.MaxConns, 1, math.MaxInt32, count)
	checkRange(p, fatal, "MaxSleepers", c.MaxSleepers, 1, math.MaxInt32, count)
	checkRange(p, invalid, "ForwardTimeout", c.ForwardTimeout, 1, time.Minute, positive+", at most 1m0s")
	checkRange(p, invalid, "IdleTTL", c.IdleTTL, 1, math.MaxInt64, positive)
	checkRange(p, invalid, "KeepAlive", c.KeepAlive, 1, math.MaxInt64, positive)
	ifNegative := invalid
	if c.Data != nil {
		ifNegative = fatal
	}
	checkRange(p, ifNegative, "Snapshot", c.Snapshot, time.Second, math.MaxInt64, "one such as 30s or 5m, at least 1s")
}

// maxEventRetention is the highest valid Config.Events.
const maxEventRetention = 30 * 24 * time.Hour

func (p *problems) checkEvents(c *Config) {
	if !c.NoEvents {
		checkRange(p, fatal, "Events", c.Events, time.Second, maxEventRetention, "one such as 24h or 7d, from 1s to 30d, or 0 for no events")
	}
	for _, name := range c.LogEvents {
		if kind, err := events.ParseType(name); err != nil {
			p.add(fatal, "LogEvents", fmt.Sprintf("%.40q is not a type of event", name), "some of denied, locked, paused and threshold")
		} else if kind == events.Denied && c.NoEvents {
			p.add(fatal, "LogEvents", "denials cannot be folded while events are off", "only locked and threshold")
		}
	}
}

// checkRange adds a problem if v is outside the range from least to most, inclusive. The problem has the severity
// ifNegative if v is below 0, and the lowest severity otherwise.
func checkRange[T int | int64 | time.Duration](p *problems, ifNegative severity, field string, v, least, most T, want string) {
	switch {
	case v < 0:
		p.add(ifNegative, field, fmt.Sprintf("%v is below 0", v), want)
	case v < least || v > most:
		p.add(tolerated, field, fmt.Sprintf("%v is out of range", v), want)
	}
}

func (p *problems) checkBackend(c *Config) {
	switch {
	case c.Backend != BackendCluster && c.Backend != BackendRedis:
		p.add(invalid, "Backend", fmt.Sprintf("%q is unknown", c.Backend), BackendCluster+" or "+BackendRedis)
	case c.Backend == BackendRedis && c.RedisURL == "":
		p.add(fatal, "Backend", "redis needs RedisURL", "")
	}
	if c.Backend == BackendRedis && c.MinNodes > 0 {
		p.add(fatal, "MinNodes", "it does not apply to Backend redis, where Redis decides and nodes own no keys", "")
	}
	switch c.RESPPlacement {
	case "", PlacementHash:
	case PlacementSlot:
		if c.Backend == BackendRedis {
			p.add(fatal, "RESPPlacement", "slot does not apply to Backend redis, where Redis decides and nodes own no keys", "")
		}
	default:
		p.add(fatal, "RESPPlacement", fmt.Sprintf("%q is unknown", c.RESPPlacement), PlacementHash+" or "+PlacementSlot)
	}
	if c.RedisURL != "" {
		// Creating a store parses the URL without connecting. Its errors omit the URL, which may contain a password.
		store, err := redisstore.New(redisstore.Config{URL: c.RedisURL})
		if err == nil {
			err = store.Close(context.Background())
		}
		if err != nil {
			p.add(fatal, "RedisURL", err.Error(), "")
		}
	}
}

// checkRules checks that the backend supports the failure policy and the limits.
func (p *problems) checkRules(c *Config) {
	if _, err := limits.ParsePolicy(c.OnFailure.String()); err != nil {
		p.add(tolerated, "OnFailure", err.Error(), "")
	} else if err := c.CheckRule(&limits.Rule{OnFailure: c.OnFailure, Unlimited: true}); err != nil {
		p.add(invalid, "OnFailure", flagsToFields.Replace(err.Error()), "")
	}
	if c.Limits == nil {
		return
	}
	for e := range c.Limits.Entries() {
		if err := c.CheckRule(c.Limits.Resolve(e.Limit, e.Key)); err != nil {
			p.add(invalid, "Limits", e.Limit+": "+flagsToFields.Replace(err.Error()), "")
			return
		}
	}
}

// flagsToFields rewrites the errors of CheckRule, which name command-line flags, so that they name Config fields.
var flagsToFields = strings.NewReplacer("--redis-url", "RedisURL", "--backend", "Backend")

func (p *problems) checkSecurity(c *Config, adminAddr string) {
	switch {
	case c.Keyring != nil && c.PeerCerts == nil:
		p.add(tolerated, "Keyring", "it does not protect the peer port", "PeerCerts too")
	case c.Keyring == nil && c.PeerCerts != nil:
		p.add(tolerated, "PeerCerts", "they do not protect the gossip port", "Keyring too")
	case c.Keyring == nil && c.AcceptPlain:
		p.add(tolerated, "AcceptPlain", "this node itself has no keys", "Keyring and PeerCerts too")
	}
	if input.Exposed(adminAddr) && (c.Tokens == nil || !c.Tokens.Grant(identity.MayRead)) {
		p.add(tolerated, "Ports.Admin", "other machines can reach this port", "Tokens with an admin or read token, or an address on 127.0.0.1")
	}
}

// logWarnings logs the settings that Validate rejects but New tolerates.
func (c *Config) logWarnings(found problems) {
	log := c.Logger
	for _, p := range found {
		log.Warn("the node starts with a setting that tokenring serve refuses", "error", p)
		if p.Field == "Ports.Admin" {
			log.Warn("the admin port refuses other machines, since no token has the admin or read permission")
		}
	}
}

// anyHostCanJoin reports whether other hosts can reach the gossip or peer port and join without authentication.
func (c *Config) anyHostCanJoin() bool {
	return c.Keyring == nil && (input.Exposed(c.Gossip) || input.Exposed(tcpAddr(c.Ports.Peer)))
}

// matchesEveryAddress reports whether p is 0.0.0.0/0 or ::/0.
func matchesEveryAddress(p netip.Prefix) bool { return p.Bits() == 0 }
