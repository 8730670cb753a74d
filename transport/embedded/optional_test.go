package embedded

import (
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/internal/relay"
	"github.com/tokenring/tokenring/transport/peer"
)

// The parts of a node find these methods by type assertion, so a renamed one would turn its feature off without an error.
var (
	_ node.Deduplicator = (*peer.Pool)(nil)
	_ members.Paged     = (*limits.Registry)(nil)
	_ relay.Witness     = (*clusterBackend)(nil)
)
