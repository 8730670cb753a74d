package admin

import (
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/envoy"
)

// This package finds these methods by type assertion, so a renamed one would turn its feature off without an error.
var (
	_ keyLister  = (*usage.Lister)(nil)
	_ gapStore   = (*usage.Lister)(nil)
	_ envoyIndex = (*envoy.Service)(nil)
)
