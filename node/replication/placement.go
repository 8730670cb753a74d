package replication

import (
	"slices"
	"sync"

	"github.com/tokenring/tokenring/ring"
)

// placementFunc returns the function for ownership.Config.Place. For each partition, that gives the id of its owner
// among the members, and of its owner if the member named without were gone.
func placementFunc(p *ring.Placer, partitions int) func([]string, string) (owners, successors []string) {
	owners := ownersFunc(p, partitions)
	return func(members []string, without string) ([]string, []string) {
		return owners(members), owners(slices.DeleteFunc(slices.Clone(members), func(id string) bool { return id == without }))
	}
}

func ownersFunc(p *ring.Placer, partitions int) func([]string) []string {
	return func(members []string) []string { return ownersOf(recentPlacements.place(p, members), partitions) }
}

func ownersOf(p *ring.Placement, partitions int) []string {
	all := make([]string, partitions)
	for i := range all {
		if at := p.Owner(i); at >= 0 {
			all[i] = p.Members()[at]
		}
	}
	return all
}

// A placementCache has the latest placements. Each takes a millisecond or more to compute and depends only on its members,
// and restarts and failovers return to the same few sets of members.
type placementCache struct {
	mu   sync.Mutex
	all  [64]*ring.Placement // 8 KB each
	next int                 // position of the oldest
}

// recentPlacements is shared by the nodes of a process, of which a simulation starts thousands.
var recentPlacements placementCache

// place returns p.Place(members), from the cache if possible.
func (c *placementCache) place(p *ring.Placer, members []string) *ring.Placement {
	members = slices.Sorted(slices.Values(members))
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, known := range c.all {
		if known != nil && slices.Equal(known.Members(), members) {
			return known
		}
	}
	placed := p.Place(members)
	c.all[c.next], c.next = placed, (c.next+1)%len(c.all)
	return placed
}
