// Package report records what a node has done in the last 15 minutes, so that the page on the admin port can
// show it. Each node records for itself, and any node asks all others for their reports.
//
//	metrics ── each 5 s ──> Recorder ── Report ──> transport/peer, transport/admin
//	log ── Handler ────────────┘
//
// The values come from the node's metrics, so the page and the metrics agree. Samples of different nodes are aligned by
// their age and not by timestamps, so the nodes' clocks need not agree.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package report

import (
	"errors"
	"time"

	"github.com/tokenring/tokenring/node"
)

const (
	// Step is the sampling interval: each value in a report's time series (histories) covers this long.
	Step = 5 * time.Second
	// Steps is the number of values in each time series.
	Steps = int(15 * time.Minute / Step)
	// mostLimits is how many of the busiest limits get their own time series in a report. It bounds a report to 100 kB.
	mostLimits = 50
)

// The keys of Report.Troubles, and what each counts.
const (
	Dropped      = "dropped"      // buckets with usage that were evicted for lack of room
	Refused      = "refused"      // client connections that were refused at the connection limit
	Unidentified = "unidentified" // requests for which a trusted proxy has not sent who the client is
	UnknownLimit = "unknown"      // checks for limits that are not defined
	FileRefused  = "file"         // the changed limits file is invalid; reported until it is fixed
	EnvoyRefused = "envoy"        // the changed Envoy rate limit configuration is invalid; reported until it is fixed
	EnvoyCalls   = "envoy calls"  // calls to the Envoy rate limit service from callers that are not permitted
	NotKept      = "not kept"     // failed writes to the data directory (--data)
)

// Lost is a prefix of keys in Report.Troubles. A limit's name follows, and the value counts its buckets evicted with usage.
const Lost = "lost "

// UnknownPlan is a prefix of keys in Report.Troubles. A limit's name follows, and the value counts checks with an undefined plan.
const UnknownPlan = "unknown plan "

// IgnoredIdentify is a prefix of keys in Report.Troubles. A limit's name follows, and the value counts checks by address in spite of identify.
const IgnoredIdentify = "ignored identify "

// FlagRefused is a prefix of keys in Report.Troubles. The name of a flag follows: config, tokens, gossip-keys, peer-cert or
// tls-cert. The key is present while the node rejects a change to that flag's file, or to a file that is loaded with it.
const FlagRefused = "file of "

// LacksHeadroom reports whether a node's bucket store is nearly full, or would be full if another node failed. See Report.Load.
func LacksHeadroom(load, failoverLoad float64) bool { return load >= 0.9 || failoverLoad >= 1 }

// ErrTooOld is the error for a node whose release has no reports.
var ErrTooOld = errors.New("its version is too old to report statistics")

// A Report says what one node has done. Nodes send it to each other as JSON: newer releases may add fields.
type Report struct {
	Version    string  `json:"version"` // release of the node's binary
	Up         int64   `json:"up_s"`    // seconds since the start of the process
	Partitions int     `json:"partitions"`
	Copied     int     `json:"copied"` // how many of the node's partitions have a complete replica on another node
	Lag        float64 `json:"lag_s"`  // largest recent replication lag, in seconds
	Keys       int     `json:"keys"`   // buckets that the node owns
	Copies     int     `json:"copies"` // buckets that the node holds as replicas for other nodes
	Memory     int64   `json:"memory"` // bytes of RAM
	Cores      float64 `json:"cores"`  // average number of CPU cores in use during the last complete Step

	// Load is the used fraction of the bucket store's capacity, and FailoverLoad is what it would be if another node
	// failed. At 1 the store evicts buckets, and their usage is lost.
	Load         float64 `json:"load,omitempty"`
	FailoverLoad float64 `json:"failover_load,omitempty"`
	Incomplete   int     `json:"incomplete,omitempty"` // replicas on this node that have lost buckets to eviction

	WithoutZoneCopy int      `json:"without_zone_copy,omitempty"` // partitions without a complete replica in another zone
	NoReplicas      bool     `json:"no_replicas,omitempty"`       // set if the node runs with --replicas 0
	Volatile        []string `json:"volatile,omitempty"`          // billed quotas whose usage is only in memory, for lack of --data
	MinNodes        int      `json:"min_nodes,omitempty"`         // the value of --min-nodes
	// BelowMinNodes is set if the node has joined, but decides no checks because it sees fewer than MinNodes nodes. Warning then
	// says so too, since the admin page of an older release ignores this field. Unreached then has only the connection problems.
	BelowMinNodes bool   `json:"below_min_nodes,omitempty"`
	Unreached     string `json:"unreached,omitempty"`

	// Troubles says how often something went wrong in the last five minutes, by kind.
	Troubles map[string]int `json:"troubles,omitempty"`
	// Warning describes problems with the node's connections, and NotReady says why it is not ready. Both are "" on a healthy node.
	Warning  string `json:"warning,omitempty"`
	NotReady string `json:"not_ready,omitempty"`

	OtherFiles []string `json:"other_files,omitempty"` // members whose limits file has differed from this node's for over a minute

	// UsageRefusal says why --protect-usage refuses the node's limits file or the definition of a limit, or is "".
	UsageRefusal string `json:"usage_refusal,omitempty"`
	// UsageAtRisk describes the billed usage that may be lost because the node's current limits no longer retain it.
	// Each key is the id under which usage reports list that loss (a gap).
	UsageAtRisk map[string]string `json:"usage_at_risk,omitempty"`

	OverTCP int `json:"over_tcp,omitempty"` // number of members that respond to gossip probes over TCP, but not over UDP

	BrokenLinks []BrokenLink `json:"broken_links,omitempty"` // members' ports that this node cannot reach well; also in Warning
	SlowMembers []string     `json:"slow_members,omitempty"` // ids of members that keep responding late to this node, even through relays

	// Each time series below has Steps values, one per Step, oldest first. The last one is for the current, unfinished interval.
	Total   Limit            `json:"total"`            // the checks of all limits together; its Name is ""
	Limits  []Limit          `json:"limits"`           // the limits with the most checks, busiest first
	Quiet   int              `json:"quiet"`            // number of limits that had checks, but are not in Limits
	Latency [][]int          `json:"latency"`          // for each step, a histogram of decision times with the bounds node.DurationBounds
	Denied  []node.DeniedKey `json:"denied,omitempty"` // the keys that were denied most
	Events  []Event          `json:"events,omitempty"` // oldest first

	// ShadowDenied has the keys that limits in shadow mode (a dry run) would have denied most often. It is nil only if
	// the node's release does not track them.
	ShadowDenied []node.DeniedKey `json:"shadow_denied"`
	// Busiest has the keys with the most checks, in a report about one limit. It is nil from a release that does not track them.
	Busiest []node.DeniedKey `json:"busiest,omitzero"`
	// Undefined has the number of checks for each undefined limit.
	Undefined map[string]int `json:"undefined,omitempty"`
	// EnvoyRules says why the node's Envoy rate limit service has no rules. It is "" if there are rules, or the service is off.
	EnvoyRules RulesState `json:"envoy_rules,omitempty"`
	// TLS has the node's certificate expiries and failed handshakes. It is nil only if the node's release does not report them.
	TLS *TLS `json:"tls,omitempty"`
	// RefusedCallers has the clients that recently sent checks without permission. It is nil only from an older release.
	RefusedCallers []RefusedCaller `json:"refused_callers"`
	// ClockAhead is how far the machine's clock is ahead of the corrected time by which the node determines quota periods.
	ClockAhead time.Duration `json:"clock_ahead_ns,omitempty"`
}

// A RefusedCaller is a client whose checks were refused for lack of permission, most recently within the last minute.
// It can also be an untrusted proxy, of whose checks only the client addresses were refused.
type RefusedCaller struct {
	From   string `json:"from"` // the client's address
	API    string `json:"api"`
	Reason string `json:"reason"`
	Checks int    `json:"checks"` // number of consecutive refused checks, capped at ten
}

// A RulesState says why a node has no Envoy rules.
type RulesState string

// The values of a RulesState.
const (
	RulesMissing RulesState = "missing" // no valid configuration was loaded, so calls fail
	RulesEmpty   RulesState = "empty"   // the configuration is valid and has no rule
)

// A Limit has the number of checks per Step that clients sent to this node for one limit. A check of several limits counts
// under each of them, but only once in Report.Total. Releases up to v0.2.0 count such a check under only one of its limits.
type Limit struct {
	Name     string `json:"name"`
	Allowed  []int  `json:"allowed"`
	Denied   []int  `json:"denied"`
	Degraded []int  `json:"degraded"` // checks that the failure policy decided instead of the key's owner; also in Allowed or Denied
	// ShadowDenied counts the checks that would have been denied without shadow mode (a dry run). It is nil if there were none.
	ShadowDenied []int `json:"shadow_denied,omitempty"`
	// DeniedByOther counts the checks of several limits that another limit denied, but not this one. It is nil if there were none.
	DeniedByOther []int `json:"denied_by_other,omitempty"`
}

// An Event is something that the node has logged.
type Event struct {
	Time  time.Time `json:"time"` // when the event was last logged, by the node's clock
	Level string    `json:"level"`
	Text  string    `json:"text"`
	About string    `json:"about,omitempty"` // the attributes of the log record, such as member=node-2
	Count int       `json:"count"`           // how many times in a row the event was logged
}
