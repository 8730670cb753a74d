// Package rules reads and matches rate limits in the format of envoyproxy/ratelimit, the reference server of
// Envoy's rate limit service.
//
//	file ─ Parse ─┐
//	              ├─> Domain ─ New ─> Set ─ Match ─> Rule
//	xDS ─ xds.go ─┘
//
// A caller asks about a descriptor: a list of entries, each with a key and a value. The rules of a domain are a
// tree, and each entry leads one level down. Only the rule at the last entry counts.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package rules

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/tokenring/tokenring/node/limits"
)

// A Unit is the time after which all tokens of a rule come back. The numbers are those of Envoy's protocol.
type Unit int32

// The units. A month has 30 days and a year 365, unless the service is told to follow the calendar.
const (
	NoUnit Unit = iota
	Second
	Minute
	Hour
	Day
	Month
	Year
	Week
)

var units = [...]string{"unknown", "second", "minute", "hour", "day", "month", "year", "week"}

// String returns the name of a unit in lower case, as files have it.
func (u Unit) String() string {
	if u < 0 || int(u) >= len(units) {
		return fmt.Sprintf("unit %d", int32(u))
	}
	return units[u]
}

// ParseUnit returns the unit with a name, in upper or lower case, and whether there is one.
func ParseUnit(name string) (Unit, bool) {
	for u := Second; u <= Week; u++ {
		if strings.EqualFold(name, units[u]) {
			return u, true
		}
	}
	return NoUnit, false
}

// A Domain has the rules of one domain as an operator has written them.
type Domain struct {
	Source      string // the file or the server that they come from, for errors
	Line        int    // line of the domain's name in the file; 0 if there is none
	Name        string
	Descriptors []Descriptor
	Warnings    []limits.Fault // about what is valid, but probably a mistake
}

// A Descriptor is one rule as it was written, with the rules below it.
type Descriptor struct {
	Line  int // in the file, from 1 on; 0 if there is none
	Key   string
	Value string // may contain *; "" stands for every value
	Limit *Limit // nil if nothing is limited here
	// ShareThreshold lets all values that the wildcard matches share their tokens.
	ShareThreshold bool
	Shadow         bool             // a denial is counted, but the request goes on
	Quota          bool             // the request is denied only if all such limits deny it
	Metadata       *structpb.Struct // is passed on to Envoy; may be nil
	Descriptors    []Descriptor
}

// A Limit is how much a rule allows.
type Limit struct {
	Requests  uint32 // in each unit; 0 denies everything
	Unit      Unit   // NoUnit if the limit is unlimited
	Unlimited bool
	Name      string   // may be ""
	Replaces  []string // names of other limits that are ignored when a request matches this one
}

// An Entry is one part of the descriptor that a caller asks about.
type Entry struct{ Key, Value string }

// A Rule is a limit in force.
type Rule struct {
	Limit
	Domain string
	// Path names the rule in lists and metrics, such as shop.user_vip or shop.tenant.method_POST: the domain,
	// and for each level its key and its value.
	Path string
	// Patterns has one element per level: the wildcard of a descriptor with share_threshold, or "" if each value has its
	// own bucket. It is nil if no level has share_threshold.
	Patterns []string
	Shadow   bool
	Quota    bool
	Metadata *structpb.Struct
}
