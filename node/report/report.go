// Package report records what a node has done in the last 15 minutes, so that the page on the admin port can
// show it. Each node records for itself, and any node asks all others for their reports.
//
//	metrics ── each 5 s ──> Recorder ── Report ──> transport/peer, transport/admin
//	log ── Handler ────────────┘
//
// The values come from the metrics of the node, so that both always agree. Steps of different nodes are matched by
// their age and not by a clock, so clocks that differ do no harm.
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
	// Step is the interval that one value of a history covers.
	Step = 5 * time.Second
	// Steps is the length of a history.
	Steps = int(15 * time.Minute / Step)
	// mostLimits is how many limits have a history in a report. It bounds the size of a report to 100 kB.
	mostLimits = 50
)

// The keys of Report.Troubles, and what each counts.
const (
	Dropped      = "dropped"      // buckets with usage that were evicted for lack of room
	Refused      = "refused"      // client connections that were refused at the connection limit
	Unidentified = "unidentified" // requests for which a trusted proxy has not sent who the client is
	UnknownLimit = "unknown"      // checks for limits that are not defined
	FileRefused  = "file"         // the changed limits file is invalid; reported until it is fixed
	EnvoyRefused = "envoy"        // the same for the rules of Envoy
	EnvoyCalls   = "envoy calls"  // calls of Envoy's service that were refused, since the caller is not permitted
	NotKept      = "not kept"     // writes to --data that have failed
)

// Lost plus the name of a limit is the key in Report.Troubles that counts its evicted buckets with usage.
const Lost = "lost "

// UnknownPlan plus the name of a limit is the key in Report.Troubles that counts its checks with an undefined plan.
const UnknownPlan = "unknown plan "

// FlagRefused plus the name of a flag (config, tokens, gossip-keys, peer-cert or tls-cert) is a key in Report.Troubles.
// It is present while a change to the flag's file, or to a related one, is rejected.
const FlagRefused = "file of "

// LacksHeadroom reports whether operators should act on a node's Load and FailoverLoad.
func LacksHeadroom(load, failoverLoad float64) bool { return load >= 0.9 || failoverLoad >= 1 }

// ErrTooOld is the error for a node whose release has no reports.
var ErrTooOld = errors.New("its version is too old to report statistics")

// A Report says what one node has done. Nodes send it to each other as JSON: newer releases may add fields.
type Report struct {
	Version    string  `json:"version"` // of the binary
	Up         int64   `json:"up_s"`    // seconds since the start of the process
	Partitions int     `json:"partitions"`
	Copied     int     `json:"copied"` // partitions of which another node has a complete replica
	Lag        float64 `json:"lag_s"`  // largest recent replication lag, in seconds
	Keys       int     `json:"keys"`   // buckets that the node owns
	Copies     int     `json:"copies"` // buckets in its replicas of other nodes' partitions
	Memory     int64   `json:"memory"` // bytes of RAM
	Cores      float64 `json:"cores"`  // processor cores in use, in the last whole step

	// How full the store is, and would be after the loss of another node. At 1 it evicts usage.
	Load         float64 `json:"load,omitempty"`
	FailoverLoad float64 `json:"failover_load,omitempty"`
	Incomplete   int     `json:"incomplete,omitempty"` // replicas on this node that have lost buckets to eviction

	WithoutZoneCopy int      `json:"without_zone_copy,omitempty"` // partitions without a complete replica in another zone
	NoReplicas      bool     `json:"no_replicas,omitempty"`       // it runs with --replicas 0
	Volatile        []string `json:"volatile,omitempty"`          // billed quotas that it runs without --data
	MinNodes        int      `json:"min_nodes,omitempty"`         // the value of --min-nodes
	// BelowMinNodes says that the node has joined, and decides nothing because of MinNodes. Warning then says so too, for
	// the page of an older release, and Unreached has only the problems of its connections.
	BelowMinNodes bool   `json:"below_min_nodes,omitempty"`
	Unreached     string `json:"unreached,omitempty"`

	// Troubles says how often something went wrong in the last five minutes, by kind.
	Troubles map[string]int `json:"troubles,omitempty"`
	// What is wrong with the connections of the node, in words, and why it is not ready. Both are mostly "".
	Warning  string `json:"warning,omitempty"`
	NotReady string `json:"not_ready,omitempty"`

	OtherFiles []string `json:"other_files,omitempty"` // members whose limits file has differed for more than a minute

	// UsageRefusal says why --protect-usage refuses the node's limits file or the definition of a limit, or is "".
	UsageRefusal string `json:"usage_refusal,omitempty"`
	// UsageAtRisk describes the billed usage that the node's limits do not keep, by the id of its gap.
	UsageAtRisk map[string]string `json:"usage_at_risk,omitempty"`

	OverTCP int `json:"over_tcp,omitempty"` // other nodes that do not respond over UDP

	BrokenLinks []BrokenLink `json:"broken_links,omitempty"` // from this node; Warning names them too
	SlowMembers []string     `json:"slow_members,omitempty"` // ids of members that keep responding late to this node, even through relays

	// Each history has Steps values, oldest first. The last one is for the current, unfinished step.
	Total   Limit            `json:"total"`            // of all limits; it has no name
	Limits  []Limit          `json:"limits"`           // the ones with most checks
	Quiet   int              `json:"quiet"`            // number of limits that had checks, but are not in Limits
	Latency [][]int          `json:"latency"`          // for each step, a histogram of decision times with the bounds node.DurationBounds
	Denied  []node.DeniedKey `json:"denied,omitempty"` // the keys that were denied most
	Events  []Event          `json:"events,omitempty"` // oldest first

	// ShadowDenied has the keys with the most shadow denials. It is nil only from a release that does not track them.
	ShadowDenied []node.DeniedKey `json:"shadow_denied"`
	// Busiest has the keys with the most checks, in a report about one limit. It is nil from a release that does not track them.
	Busiest []node.DeniedKey `json:"busiest,omitzero"`
	// Undefined has the number of checks for each undefined limit.
	Undefined map[string]int `json:"undefined,omitempty"`
	// EnvoyRules is set if the node serves Envoy without any rule.
	EnvoyRules RulesState `json:"envoy_rules,omitempty"`
	// TLS is nil only from a release that does not report it.
	TLS *TLS `json:"tls,omitempty"`
	// RefusedCallers is nil only from a release that does not track them.
	RefusedCallers []RefusedCaller `json:"refused_callers"`
	// ClockAhead is how far the machine's clock is ahead of the time that quotas use.
	ClockAhead time.Duration `json:"clock_ahead_ns,omitempty"`
}

// A RefusedCaller has sent checks that it may not send, the last of them within a minute.
type RefusedCaller struct {
	From   string `json:"from"` // its address
	API    string `json:"api"`
	Reason string `json:"reason"`
	Checks int    `json:"checks"` // refused in a row, counted up to ten
}

// A RulesState says why a node has no Envoy rules.
type RulesState string

// The values of a RulesState.
const (
	RulesMissing RulesState = "missing" // no valid configuration was loaded, so calls fail
	RulesEmpty   RulesState = "empty"   // the configuration is valid and has no rule
)

// A Limit has the history of the checks that clients sent to this node for a limit. A check of several limits
// counts under each of them, but only once in a total. Releases up to v0.2.0 report it under one limit.
type Limit struct {
	Name     string `json:"name"`
	Allowed  []int  `json:"allowed"`
	Denied   []int  `json:"denied"`
	Degraded []int  `json:"degraded"` // decided by the failure policy; also counted in Allowed or Denied
	// ShadowDenied counts the checks that only shadow mode allowed. It is nil if there were none.
	ShadowDenied []int `json:"shadow_denied,omitempty"`
	// DeniedByOther counts the checks that only another of their limits denied. It is nil if there were none.
	DeniedByOther []int `json:"denied_by_other,omitempty"`
}

// An Event is something that the node has logged.
type Event struct {
	Time  time.Time `json:"time"` // of its last occurrence, by the node's clock
	Level string    `json:"level"`
	Text  string    `json:"text"`
	About string    `json:"about,omitempty"` // further facts, such as member=node-2
	Count int       `json:"count"`           // how many there were in a row
}
