package httpapi

import (
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/envoy"
)

// This package finds these methods by type assertion, so a renamed one would turn its feature off without an error.
var (
	_ refunder     = (*node.Node)(nil)
	_ envoyTruster = (*envoy.Service)(nil)
)
