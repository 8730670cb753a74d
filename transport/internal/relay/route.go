package relay

import (
	"context"
	"fmt"
	"slices"
	"time"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// A route lists the incarnations of the nodes from an origin to a destination. It never changes.
type route []uint64

// longestRoute bounds the hops of a route, and so the size of a message. A longer tunnel would not open within openTime anyway.
const longestRoute = 128

// next returns the node after this one, or 0 if the route ends here. from is the neighbor that has sent the route.
func (r route) next(from, self uint64) (uint64, error) {
	at := slices.Index(r, self)
	switch {
	case len(r) > longestRoute || slices.Contains(r, 0) || len(slices.Compact(slices.Sorted(slices.Values(r)))) < len(r):
		return 0, fmt.Errorf("%w: its route must name up to %d different nodes", ErrProtocol, longestRoute)
	case at < 1 || r[at-1] != from:
		return 0, fmt.Errorf("%w: its route must lead from the sender to this node", ErrProtocol)
	case at == len(r)-1:
		return 0, nil
	}
	return r[at+1], nil
}

func (r route) reversed() route {
	r = slices.Clone(r)
	slices.Reverse(r)
	return r
}

// relays returns the nodes between the origin and the destination.
func (r route) relays() []uint64 {
	if len(r) < 2 {
		return nil
	}
	return r[1 : len(r)-1]
}

// surveyTime is how long route discovery waits for other nodes to list their neighbors.
const surveyTime = time.Second

// A survey is one round of route discovery: a breadth-first search that asks each node for its neighbors.
type survey struct {
	id      uint64
	begun   time.Time        // zero if the next lookup must start a new search
	routes  map[uint64]route // by destination
	pending map[uint64]bool  // nodes whose answer is missing
	leaving []route          // routes to nodes that are about to exit, which are queried last
	changed chan struct{}    // closed and replaced when any of this changes
}

// forget drops all routes, since links have changed.
func (s *survey) forget() {
	*s = survey{id: s.id + 1, changed: s.changed}
	s.notify()
}

func (s *survey) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// routeTo returns a route to a node, or nil if there is none or ctx has ended.
func (m *Mesh) routeTo(ctx context.Context, boot uint64) route {
	for waited := false; ctx.Err() == nil; waited = true {
		m.mu.Lock()
		r, left := m.lookUp(boot, !waited)
		changed := m.survey.changed
		m.mu.Unlock()
		if r != nil || left <= 0 {
			return r
		}
		select {
		case <-changed:
		case <-time.After(left):
		case <-ctx.Done():
		}
	}
	return nil
}

// lookUp returns a known route to a node, or else how much longer route discovery may take. If again is set, it restarts
// a discovery that has not found the node. The caller holds Mesh.mu.
func (m *Mesh) lookUp(boot uint64, again bool) (r route, left time.Duration) {
	s := &m.survey
	if m.members[boot].link() != nil {
		return route{m.config.Boot, boot}, 0
	}
	// Throttle repeated searches: each sends a message to every node, and all nodes keep looking for a dead member for minutes.
	pause := heartbeatEvery * time.Duration(1+len(m.members)/8)
	age := time.Since(s.begun)
	finished := len(s.pending) == 0 || age > surveyTime
	repeat := again && s.routes[boot] == nil && age > pause && finished
	if s.begun.IsZero() || repeat {
		s.forget()
		s.begun = time.Now()
		s.routes = map[uint64]route{m.config.Boot: {m.config.Boot}}
		s.pending = map[uint64]bool{}
		m.extend(route{m.config.Boot}, m.neighbors())
	}
	if len(s.pending) == 0 {
		return s.routes[boot], 0
	}
	return s.routes[boot], surveyTime - time.Since(s.begun)
}

// neighbors returns the response to a route query: the members to which this node has a link. The caller holds Mesh.mu.
func (m *Mesh) neighbors() *peerv1.Relay {
	answer := &peerv1.Relay{Kind: peerv1.Relay_NEIGHBORS}
	for boot, x := range m.members {
		if l := x.link(); l != nil && l.relays {
			answer.Relays = append(answer.Relays, boot)
		} else if l != nil {
			answer.Leaves = append(answer.Leaves, boot)
		}
	}
	return answer
}

// surveyed handles the response to a route query. The caller holds Mesh.mu.
func (m *Mesh) surveyed(answer *peerv1.Relay) {
	if s, from := &m.survey, answer.Route[0]; answer.Id == s.id && s.pending[from] {
		delete(s.pending, from)
		m.extend(s.routes[from], answer)
		s.notify()
	}
}

// extend is one step of the breadth-first route search. It extends base to each neighbor of its last node, and queries
// the newly found nodes for their own neighbors. The caller holds Mesh.mu.
func (m *Mesh) extend(base route, neighbors *peerv1.Relay) {
	s := &m.survey
	query := func(r route) {
		s.pending[r[len(r)-1]] = true
		m.send(r[1], &peerv1.Relay{Kind: peerv1.Relay_QUERY, Id: s.id, Route: r})
	}
	for i, boot := range slices.Concat(neighbors.Relays, neighbors.Leaves) {
		if s.routes[boot] != nil || boot == 0 || len(base) == longestRoute {
			continue
		}
		r := append(slices.Clone(base), boot)
		s.routes[boot] = r
		switch x := m.members[boot]; {
		case x == nil, i >= len(neighbors.Relays):
		case x.Leaving:
			s.leaving = append(s.leaving, r)
		default:
			query(r)
		}
	}
	if len(s.pending) == 0 {
		for _, r := range s.leaving {
			query(r)
		}
		s.leaving = nil
	}
}
