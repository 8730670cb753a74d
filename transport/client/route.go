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

// A node that does not decide for a key has to ask the one that does, which costs as much again as the check
// itself. So the client asks the node that decides, as far as it knows that. It learns it from answers, which
// name the node that decided, and from streams, which name the node at their other end. It opens no connection
// that it was not told to open. If all connections go through one load balancer, or the node that decides has
// none, the nodes take turns, as they do for keys that the client has not seen yet.
//
// All checks for a busy key go to one node in this way, and it has to read all of them. If its answers come much
// later than those of nodes in turn, they take turns again.

// routes is what the client knows about owners. It never changes, so all checks of a call use the same one.
type routes struct {
	owners      [ring.Partitions]*link // nil if the client does not know the way
	colocations map[string]string      // the colocate_with of each limit whose last response had one
}

// mostColocations bounds routes.colocations, from which no response removes a limit that was deleted.
const mostColocations = 4096

// placementOf returns the name that, together with a key, gives the partition of a limit's bucket.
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

// A router knows which way to send a check. Nodes may divide keys into partitions in another way than this
// program. The routes are then often wrong, and the checks are decided all the same.
type router struct {
	latest atomic.Pointer[routes]
	mu     sync.Mutex    // held to replace latest
	calls  atomic.Uint64 // that could have taken a route
	turns  pace          // of nodes that were asked in turn
}

// explores is how many calls go the better way before one goes the other way, to see whether that is still
// slower.
const explores = 64

// A pace is the time that answers take, in nanoseconds. The newest ones count most.
type pace struct{ atomic.Int64 }

// learn adds one answer. Of two that come at the same moment one may be lost, which does no harm.
func (p *pace) learn(took time.Duration) {
	old := p.Load()
	if old == 0 {
		old = int64(took)
	}
	p.Store(old + (int64(took)-old)/32)
}

// routeOf returns the way to the node that decides for a check. Of several limits the first one counts.
func (r *routes) routeOf(c *Check) *link {
	key := c.keyAt(0)
	if r == nil || key == "" { // the nodes know the address of this service, and it does not
		return nil
	}
	return r.owners[ring.Partition(r.placementOf(c.limitAt(0)), key)]
}

// linkOf returns the link of a route if it is the better way, and nil if nodes should take turns.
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

// learn notes which node has decided. Answers without a bucket name the node that was asked.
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

// A group has those checks of a call that go the same way: their places in the call.
type group struct {
	first *link // that is asked first; with nil the nodes take turns
	open  []int // they have no answer yet

	lost      []int // a node may have applied them
	abandoned []abandoned
}

// isDivided reports whether the checks of a call may go different ways. If one has buckets in several partitions, the
// checks of these buckets could then not stay in their order.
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
