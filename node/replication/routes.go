package replication

import (
	"sync/atomic"

	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

// routes says where the checks of each partition go. Every check reads it, so reading takes no lock. Partitions with equal
// destinations point to the same value, which therefore stays in the CPU cache.
type routes struct {
	byPartition [ring.Partitions]atomic.Pointer[destination]
	recent      map[destination]*destination // guarded by the keeper's lock
}

// A destination is a route without its partition.
type destination struct {
	to    uint64
	epoch ownership.Epoch
}

// maxRecentDestinations bounds routes.recent, which would otherwise keep growing as partitions change owners.
const maxRecentDestinations = 256

func (r *routes) init() {
	r.recent = map[destination]*destination{}
	for i := range r.byPartition {
		r.set(ownership.Route{Partition: i})
	}
}

func (r *routes) of(partition int) ownership.Route {
	d := r.byPartition[partition].Load()
	return ownership.Route{Partition: partition, To: d.to, Epoch: d.epoch}
}

func (r *routes) set(route ownership.Route) {
	if len(r.recent) == maxRecentDestinations {
		clear(r.recent)
	}
	d := destination{route.To, route.Epoch}
	if r.recent[d] == nil {
		r.recent[d] = new(d)
	}
	r.byPartition[route.Partition].Store(r.recent[d])
}
