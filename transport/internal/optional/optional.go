// Package optional has the interfaces that admin.Config.Reports may implement in addition. Their methods are not in
// admin.Reports, since a new method would break the implementations of that released interface. They are declared here,
// and not with their consumer, so that the compiler can check the implementation in package embedded.
package optional

import (
	"context"

	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

type (
	// A LinkReporter lists the pairs of nodes that cannot reach each other directly.
	LinkReporter interface{ BrokenLinks() []report.BrokenLink }
	// A SlowReporter lists the ids of the members that respond late.
	SlowReporter interface{ SlowMembers() []string }
	// A MinNodesReporter reports whether the node reaches fewer members than --min-nodes.
	MinNodesReporter interface{ BelowMinNodes() bool }
	// A WarningReporter describes a problem that does not make the node unready, or returns "".
	WarningReporter interface{ Warning() string }
	// An AccessReporter says how commands on the node's host can send checks.
	AccessReporter interface{ Access() Access }
	// A SetupSurveyor fetches the configuration of all nodes.
	SetupSurveyor interface {
		Setups(context.Context) survey.Result[checkup.Setup]
	}
)

// Reports has all optional methods.
type Reports interface {
	LinkReporter
	SlowReporter
	MinNodesReporter
	WarningReporter
	SetupSurveyor
	AccessReporter
}

// An Access is the response to GET /v1/access.
type Access struct {
	HTTP  Endpoint `json:"http"`
	GRPC  Endpoint `json:"grpc"`
	Token string   `json:"token,omitempty"` // "" if the node has no tokens
}

// An Endpoint is a port for callers.
type Endpoint struct {
	Addr        string `json:"addr,omitempty"`        // its listen address, or "" if it is closed
	Certificate []byte `json:"certificate,omitempty"` // in DER, or nil without TLS
}
