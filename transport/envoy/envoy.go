// Package envoy answers Envoy's rate limit service, by which gateways that are built on Envoy ask whether a request
// may continue. It answers as envoyproxy/ratelimit does, the reference server, and needs no Redis.
//
//	RateLimitRequest ─ match ─> rules ─ ask ─> node.Check ... ─> answer ─> RateLimitResponse
//
// A request has one or more descriptors, and each has at most one rule. The limits are quotas: all tokens come back
// when the second, minute or day ends.
//
// The reference server charges each descriptor even if another one denies the request. Here the descriptors form one all-or-nothing
// (joint) check, so a denied request takes nothing. Two kinds are charged independently: descriptors with a hits_addend, which is
// usually a cost that was already spent, and rules in shadow or quota mode, which cannot deny a request on their own.
//
// Envoy waits 20 ms for an answer unless told otherwise. So a check gets half of the time that the caller
// has left, and the failure policy answers after that.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package envoy

import (
	"cmp"
	"crypto/tls"
	"iter"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/envoy/rules"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	refusals "github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/internal/tracing"
	"github.com/tokenring/tokenring/transport/request"
)

// Config says how a Service answers. Most names follow the environment variables of envoyproxy/ratelimit.
type Config struct {
	// Callers are the networks whose calls are answered. If nil, these are loopback and private networks, unless tokens
	// are required. A client certificate or a token with the permission "key" admits a caller from any network.
	Callers []netip.Prefix
	// OwnNetworks count as private networks if Callers is nil. Pods can have global IPv6 addresses.
	OwnNetworks []netip.Prefix
	// Certified returns an error if a client certificate does not authorize gRPC calls. If it is set, Callers does not apply to gRPC.
	Certified func(tls.ConnectionState) error

	ResponseHeaders Headers // rate limit headers that Envoy adds to its response to the client
	RequestHeaders  Headers // rate limit headers that Envoy adds to the request to the backend
	PerUnit         bool    // adds headers for each unit too, such as RateLimit-Limit-Minutes
	Metadata        bool    // sends the checked descriptors to Envoy as dynamic metadata

	Shadow        bool    // no request is denied
	Quota         bool    // sets quota_mode on all rules: see rules.Descriptor.Quota
	CalendarMonth bool    // months are those of the calendar in UTC, not 30 days
	NearRatio     float64 // fraction of a limit above which hits count as near the limit; 0.8 by default
	// UnreadyWithoutRules makes the node report that it is not ready until the rules of at least one domain are loaded.
	UnreadyWithoutRules bool

	// The fields below are not user settings. The node that runs the service fills them in.
	Limiter  Limiter
	Identity *identity.Resolver
	Queue    *fairqueue.Queue      // where large requests wait for their turn; may be nil
	OnRules  func()                // is called after the rules have changed
	OnAdmit  func(remote net.Addr) // is called for each admitted gRPC call, with the peer of its connection
	Metrics  prometheus.Registerer
	Logger   *slog.Logger

	TracerProvider trace.TracerProvider // nil if tracing is off

	// Refusals records refused callers. Only package embedded sets it.
	Refusals *refusals.Monitor
}

// Headers are the names of the headers that describe a limit. The zero value adds none.
type Headers struct{ Limit, Remaining, Reset string }

// A Service answers the calls of Envoy. Its methods may be called concurrently.
type Service struct {
	config  Config
	gate    *admission.Gate
	tracer  *tracing.Tracer // nil if tracing is off
	callers admission.EnvoyCallers
	rules   atomic.Pointer[ruleSet] // nil until SetRules
	metrics *metrics
}

// A ruleSet has the rules, and the Tokenring limit (terms) derived from each.
type ruleSet struct {
	*rules.Set
	terms  map[*rules.Rule]*terms
	byName map[string]*terms // the limited rules that have their own name in metrics
	// twins numbers the rules that have the same bucket name and limit, so that the store can tell them apart: see Service.Twins.
	twins map[twinID]map[*rules.Rule]int
}

type twinID struct {
	bucket string
	limit  bucket.Limit
}

// New returns a service without rules. It refuses all calls until SetRules.
func New(c Config) *Service {
	c.NearRatio = cmp.Or(c.NearRatio, 0.8)
	if c.Identity == nil {
		c.Identity = identity.New(identity.Config{})
	}
	if c.OnRules == nil {
		c.OnRules = func() {}
	}
	if c.OnAdmit == nil {
		c.OnAdmit = func(net.Addr) {}
	}
	if c.Metrics == nil {
		c.Metrics = prometheus.NewRegistry()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	tracer := tracing.New(c.TracerProvider)
	return &Service{
		config: c, tracer: tracer, metrics: newMetrics(c.Metrics),
		callers: admission.EnvoyCallers{Networks: c.Callers, Own: c.OwnNetworks, Certified: c.Certified},
		gate: admission.New(admission.Config{
			Limiter: admission.ForEnvoy(c.Limiter), Identity: c.Identity, Refusals: c.Refusals, Queue: c.Queue, Logger: c.Logger, Tracer: tracer,
		}),
	}
}

// SetRules replaces the rules. Buckets keep their usage. It must not be called concurrently with itself.
func (s *Service) SetRules(set *rules.Set) {
	next := &ruleSet{set, map[*rules.Rule]*terms{}, map[string]*terms{}, map[twinID]map[*rules.Rule]int{}}
	names := map[string]*hitCounts{}
	for r := range set.Rules() {
		t := s.termsOf(r, 0)
		t.name = nameOf(r)
		if names[t.name] == nil && len(names) >= mostNames {
			t.name = otherRules
		}
		if names[t.name] == nil {
			names[t.name] = s.metrics.countsOf(t.name)
		}
		t.counts = names[t.name]
		next.terms[r] = t
		id := twinID{t.bucket, t.limit}
		if next.twins[id] == nil {
			next.twins[id] = map[*rules.Rule]int{}
		}
		next.twins[id][r] = len(next.twins[id])
		if t.name != otherRules && !r.Unlimited {
			next.byName[t.name] = t
		}
	}
	s.config.Limiter.SetOthers(slices.Sorted(maps.Keys(names)))
	s.metrics.keep(names)
	s.rules.Store(next)
	s.config.OnRules()
}

// CheckOf returns a check of the bucket that a rule has for a key, for the admin API. limit is the rule's display name.
// It reports whether there is such a rule, and returns an error if the rule does not limit this key.
func (s *Service) CheckOf(limit, key string, cost int64) (node.Check, bool, error) {
	set := s.rules.Load()
	if set == nil || set.byName[limit] == nil {
		return node.Check{}, false, nil
	}
	t := set.byName[limit]
	if !strings.HasPrefix(key, bucket.DigestPrefix) {
		domain, entries := parseKey(key)
		rule := set.Match(domain, entries)
		if rule == nil || set.terms[rule].name != limit {
			return node.Check{}, true, request.Invalid("key: %s is not limited by %s: expected the domain and the entries of a descriptor, "+
				"such as 'shop user=ann'", request.Quote(key), limit)
		}
		key = string(appendKey(nil, domain, entries, rule.Patterns))
	}
	return node.Check{Inline: true, Rule: t.limit, Bucket: t.bucket, Limit: limit, Key: key, Cost: cost}, true, nil
}

// Twins is a bucket.Divider. It tells rules with identical parameters apart, so that a flood of keys under one rule
// does not evict the buckets of another.
func (s *Service) Twins(name string, l bucket.Limit) func(key string) int {
	set := s.rules.Load()
	if set == nil || len(set.twins[twinID{name, l}]) < 2 {
		return nil
	}
	numbers := set.twins[twinID{name, l}]
	return func(key string) int { return numbers[set.Match(parseKey(key))] }
}

// RuleOf returns the display name of the rule that limits a key, or "envoy" if that is not known.
func (s *Service) RuleOf(key string) string {
	if set := s.rules.Load(); set != nil {
		if rule := set.Match(parseKey(key)); rule != nil {
			return set.terms[rule].name
		}
	}
	return "envoy"
}

// Limits yields the display name and the limit of each rule.
func (s *Service) Limits() iter.Seq2[string, bucket.Limit] {
	return func(yield func(string, bucket.Limit) bool) {
		if set := s.rules.Load(); set != nil {
			for _, name := range slices.Sorted(maps.Keys(set.byName)) {
				if !yield(name, set.byName[name].limit) {
					return
				}
			}
		}
	}
}

// CountRules returns the number of rules, and whether SetRules was called.
func (s *Service) CountRules() (count int, loaded bool) {
	if set := s.rules.Load(); set != nil {
		return len(set.terms), true
	}
	return 0, false
}

// NotReady returns why the node should get no calls, or "".
func (s *Service) NotReady() string {
	switch set := s.rules.Load(); {
	case !s.config.UnreadyWithoutRules:
	case set == nil:
		return "there are no valid rate limits for Envoy yet"
	case set.Domains() == 0:
		return "the rate limits for Envoy have no domain"
	}
	return ""
}
