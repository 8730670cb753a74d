package resp

import (
	"slices"
	"sync"
)

// maxCachedMaps bounds the cache to about 2 MB for a small cluster. Clients need different replies only if they differ in
// the subcommand, the protocol version or the address at which they have reached this node.
const maxCachedMaps = 8

// A mapCache keeps encoded slot maps that name the owners. Such a map has thousands of ranges, and cluster clients request
// it on connecting and then periodically.
//
// Nothing has to invalidate it: each request is compared with everything that a cached reply was built from.
type mapCache struct {
	mu      sync.Mutex  // guards the rest, and is held while a reply is built, so that concurrent clients build it once
	owners  []string    // the partition owners from which the cached replies were built
	replies []cachedMap // oldest first
}

type cachedMap struct {
	mapRequest
	encoded []byte // never modified
}

// A mapRequest has everything that the encoded slot map depends on, beside the owners and the server's fixed settings.
type mapRequest struct {
	subcommand string // SLOTS, SHARDS or NODES
	resp3      bool
	nodes      []Node // as reachableNodes returns them
}

func (r *mapRequest) equal(other *mapRequest) bool {
	return r.subcommand == other.subcommand && r.resp3 == other.resp3 && slices.Equal(r.nodes, other.nodes)
}

// get returns the reply for a request and the current owners, and calls encode if it has none. The caller must not modify
// the result.
func (c *mapCache) get(r mapRequest, owners []string, encode func() []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Equal(c.owners, owners) {
		c.owners = slices.Clone(owners) // Config.Owners may reuse its slice
		c.replies = nil
	}
	for i := range c.replies {
		if c.replies[i].equal(&r) {
			return c.replies[i].encoded
		}
	}
	if len(c.replies) == maxCachedMaps {
		copy(c.replies, c.replies[1:])
		c.replies = c.replies[:maxCachedMaps-1]
	}
	encoded := encode()
	c.replies = append(c.replies, cachedMap{r, encoded})
	return encoded
}
