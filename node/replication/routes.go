package replication

import (
	"sync/atomic"

	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

// routes has the route of each partition. Every check reads one, so that takes no lock. Each has its own pointer, since
// partitions move by the thousand when a node joins, and a copy of more routes for each would be mostly garbage.
type routes [ring.Partitions]atomic.Pointer[ownership.Route]

func (r *routes) init() {
	all := make([]ownership.Route, len(r))
	for i := range all {
		all[i].Partition = i
		r[i].Store(&all[i])
	}
}

func (r *routes) of(partition int) ownership.Route { return *r[partition].Load() }

func (r *routes) set(to ownership.Route) { r[to.Partition].Store(&to) }
