package client

import (
	"github.com/tokenring/tokenring/transport/grpcapi"
)

// This package finds these methods by type assertion, so a renamed one would turn its feature off without an error.
var (
	_ leaser = (*grpcapi.Server)(nil)
)
