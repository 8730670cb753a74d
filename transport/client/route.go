package client

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/ring"
)

// A node that does not own a key forwards the check to the owner, which doubles its cost. So the client calls the owner
// directly if it can. Responses name the owner, and the header of a stream names the node at its other end. The client
// connects only to the configured addresses. It falls back to round-robin for keys that it has not seen, and for owners
// to which it has no connection, as behind a load balancer.
//
// Direct routing sends all checks of a hot key to one node. If that node responds much more slowly than round-robin
// calls do, the client returns to round-robin.

// routes is an immutable snapshot of which node owns each partition of the keys. All checks of a call use the same snapshot.
type routes struct {
	owners      [ring.Partitions]*link // nil if the owner is unknown or has no link
	colocations map[string]string      // the colocate_with of each limit whose last response had one
}

// mostColocations bounds routes.colocations, which would otherwise keep the entries of deleted limits for ever.
const mostColocations = 4096

// placementOf returns the name that is hashed with a key to find its partition: the limit's colocate_with, or else its own name.
func (r *routes) placementOf(limit string) string {
	if r == nil {
		return limit
	}
	return cmp.Or(r.colocations[limit], limit)
}

// hasOneOwner reports whether all buckets of a check are known to be in one partition.
func (r *routes) hasOneOwner(c *Check) bool {
	for i := 1; i < len(c.Limits); i++ {
		if c.keyAt(i) != c.keyAt(0) || r.placementOf(c.Limits[i]) != r.placementOf(c.Limits[0]) {
			return false
		}
	}
	return true
}

// A router chooses the node for a check. If the nodes partition keys differently from this client, routes are often
// wrong, but the checks are still forwarded and decided.
type router struct {
	latest atomic.Pointer[routes]
	mu     sync.Mutex    // held to replace latest
	calls  atomic.Uint64 // counts the calls whose owner was known
	turns  pace          // latency of round-robin calls
}

// explores makes one call in this many use the routing mode (direct to the owner, or round-robin) that is not
// preferred at the moment, so that the latency of both stays known.
const explores = 64

// A pace is an exponentially weighted moving average of latency, in nanoseconds.
type pace struct{ atomic.Int64 }

// learn adds a sample. One of two concurrent samples may be lost, which does no harm.
func (p *pace) learn(took time.Duration) {
	old := p.Load()
	if old == 0 {
		old = int64(took)
	}
	p.Store(old + (int64(took)-old)/32)
}

// routeOf returns the link to the owner of the check's first bucket, or nil if that is unknown.
func (r *routes) routeOf(c *Check) *link {
	key := c.keyAt(0)
	if r == nil || key == "" { // an empty key means this service's address, which only the nodes know
		return nil
	}
	return r.owners[ring.Partition(r.placementOf(c.limitAt(0)), key)]
}

// linkOf returns l, the link to an owner, if the call should go there directly, or nil for round-robin.
func (c *Client) linkOf(l *link) *link {
	if l == nil || l.retired.Load() || l.slow.Load() || !l.well() {
		return nil
	}
	slow := l.direct.Load() > 2*c.router.turns.Load()+int64(time.Millisecond)
	if explore := c.router.calls.Add(1)%explores == 0; slow != explore {
		return nil
	}
	return l
}

// learn records the node that has decided a check as the owner of the key's partition, so that later checks go there
// directly. It skips a response that involves no bucket, which only names the node that was called.
func (c *Client) learn(a *Answer, asked *link) {
	links := c.allLinks()
	if len(links) == 1 || a.Err != nil {
		return
	}
	now, placement := c.router.latest.Load(), cmp.Or(a.colocateWith, a.Limit)
	if now.placementOf(a.Limit) != placement {
		c.router.edit(func(r *routes) { r.setColocation(a.Limit, a.colocateWith) })
	}
	if a.Degraded || !a.hasBucket() || a.Key == "" {
		return
	}
	partition := ring.Partition(placement, a.Key)
	var known *link
	if now != nil {
		known = now.owners[partition]
	}
	if known != nil && known.leadsTo(a.Node) {
		return
	}
	var next *link
	if asked.leadsTo(a.Node) {
		next = asked
	} else if at := slices.IndexFunc(links, func(l *link) bool { return l.leadsTo(a.Node) }); at >= 0 {
		next = links[at]
	}
	if next != known {
		c.router.edit(func(r *routes) { r.owners[partition] = next })
	}
}

// edit replaces the routes with a changed copy.
func (r *router) edit(change func(*routes)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := new(routes)
	if now := r.latest.Load(); now != nil {
		*next = *now
	}
	change(next)
	r.latest.Store(next)
}

// setColocation records the colocate_with of a limit, which may be "". It copies the map, since older routes share it.
func (r *routes) setColocation(limit, with string) {
	next := map[string]string{}
	maps.Copy(next, r.colocations)
	delete(next, limit)
	if with != "" {
		makeRoom(next, mostColocations)
		next[limit] = with
	}
	r.colocations = next
}

// makeRoom deletes random entries of a map until it has fewer than most.
func makeRoom[K comparable, V any](m map[K]V, most int) {
	for key := range m {
		if len(m) < most {
			return
		}
		delete(m, key)
	}
}

// leadsTo reports whether the stream of a link ends at this node. It is false before the first answer.
func (l *link) leadsTo(node string) bool {
	at := l.node.Load()
	return at != nil && *at == node && !l.retired.Load()
}

// meet notes which node is at the other end of a stream.
func (l *link) meet(header metadata.MD) {
	if names := header.Get(tokenringv1.NodeHeader); len(names) == 1 {
		l.node.Store(&names[0])
	}
}

// A group has the indexes of those checks of a call that go to the same node.
type group struct {
	first *link // the node to try first, or nil for round-robin
	open  []int // checks without an answer so far

	lost      []int // checks whose response was lost, so a node may have applied them
	abandoned []abandoned
}

// isDivided reports whether the checks of a call may be split among their owners. They may not if a check spans several
// partitions, since checks of the same bucket could then be reordered.
func (c *Client) isDivided(now *routes, checks []Check, open []int) bool {
	if now == nil || len(open) == 1 || len(c.allLinks()) == 1 {
		return false
	}
	return !slices.ContainsFunc(open, func(at int) bool { return !now.hasOneOwner(&checks[at]) })
}

// groups divides the checks of a call by the nodes that decide for them. Checks of one bucket stay together, and so
// stay in their order.
func (c *Client) groups(now *routes, checks []Check, open []int) []group {
	var all []group
	for _, at := range open {
		route := now.routeOf(&checks[at])
		i := slices.IndexFunc(all, func(g group) bool { return g.first == route })
		if i < 0 {
			i, all = len(all), append(all, group{first: route})
		}
		all[i].open = append(all[i].open, at)
	}
	for i := range all {
		all[i].first = c.linkOf(all[i].first)
	}
	return all
}
