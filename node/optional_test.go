package node_test

import (
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/redisstore"
)

// This package finds these methods by type assertion, so a renamed one would turn its feature off without an error.
var (
	_ node.CompleteHolders = (*replication.Keeper)(nil)
	_ node.Deduplicator    = (*redisstore.Store)(nil)
)
