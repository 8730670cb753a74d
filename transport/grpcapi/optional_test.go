package grpcapi

import (
	"github.com/tokenring/tokenring/node"
)

// This package finds these methods by type assertion, so a renamed one would turn its feature off without an error.
var (
	_ colocator = (*node.Node)(nil)
)
