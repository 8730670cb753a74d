// Package edits connects the commands that edit limits at runtime with the rest of the cluster.
//
// Before a command changes a limit, it takes a turn: a cluster-wide lock on that limit or override, so that concurrent
// commands see each other's results. Package turns implements the lock, and this package chooses the members to request
// it from. It also tracks whether the node has yet to reach its cluster. Until it has, its edits lose to conflicting
// edits that it has not seen.
package edits

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/transport/internal/turns"
)

const (
	// turnTimeout is how long a command that edits limits waits for the cluster-wide edit lock. It is long because the
	// command that has the lock may be applying a limits file with a million overrides.
	turnTimeout = time.Minute
	// joinTimeout is how long a command that edits limits waits for this node to finish joining the cluster.
	joinTimeout = 10 * time.Second
)

// Members is the part of the cluster membership that a Coordinator reads.
type Members interface {
	View() members.View
	State() members.State // returns the state of this node
}

// Peers requests the lock that serializes edits of limits from another node, whose Coordinator responds with GrantTurn.
type Peers interface {
	Turn(ctx context.Context, of members.Member, scope limits.ID) (edits []byte, end func(), err error)
}

// Limits encodes the edits that this node has for a limit or an override. [limits.Registry] implements it.
type Limits interface {
	EditsOf(limits.ID) []byte
}

// A Coordinator acquires and grants, for one node, the cluster-wide locks that serialize edits of limits. It is safe
// for concurrent use.
type Coordinator struct {
	members Members
	peers   Peers
	limits  Limits
	queue   turns.Queue // the edits of limits, from any node, that have or await this node's part of the cluster-wide lock

	gossipStarted atomic.Bool
	isolated      atomic.Bool // the node started without reaching a seed, and has seen no other member since
}

// New returns the Coordinator of a node whose gossip has not started yet.
func New(m Members, p Peers, l Limits) *Coordinator {
	return &Coordinator{members: m, peers: p, limits: l}
}

// GossipStarted records that the node has begun to join its cluster.
func (c *Coordinator) GossipStarted() { c.gossipStarted.Store(true) }

// SetView updates, from a new member list, whether the node has yet to reach its cluster. It has reached it only when
// the list has another live member. A seed's response comes earlier but is not enough, since TakeTurn gets the
// cluster's latest edits of limits from the listed members.
func (c *Coordinator) SetView(v members.View) {
	isLivePeer := func(m members.Member) bool { return !m.Self && m.State != members.Dead }
	if slices.ContainsFunc(v, isLivePeer) {
		c.isolated.Store(false)
	} else if v.Self().Alone {
		c.isolated.Store(true)
	}
}

// Isolated reports whether the node has yet to reach its cluster. It implements [limits.RegistryConfig].Isolated.
//
// It is false before gossip starts. A program may define its limits with edits before it starts the node, and those
// must replace the edits of the program's previous version. If Isolated were true, they would lose to them.
func (c *Coordinator) Isolated() bool {
	return c.gossipStarted.Load() && (c.members.State() == members.Joining || c.isolated.Load())
}

// TakeTurn acquires the cluster-wide edit lock for a limit or an override, and returns the latest edits that other
// members have for it. Calling end releases the lock. It implements [limits.RegistryConfig].Turn.
func (c *Coordinator) TakeTurn(scope limits.ID) (messages [][]byte, end func(), err error) {
	c.waitUntilJoined()
	arbiters := c.arbiters()
	ctx, cancel := context.WithTimeout(context.Background(), turnTimeout)
	defer cancel()
	return turns.Take(ctx, scope, arbiters)
}

// GrantTurn gives this node's part of the cluster-wide edit lock to a command on another node. It returns this node's
// edits of scope, the limit or override that the command will change. Calling end releases the lock.
func (c *Coordinator) GrantTurn(ctx context.Context, scope limits.ID) (edits []byte, end func(), err error) {
	end, err = c.queue.Wait(ctx, scope)
	if err != nil {
		return nil, nil, err
	}
	return c.limits.EditsOf(scope), end, nil
}

// waitUntilJoined delays a command that edits limits while the node is joining, because the command could otherwise
// build on limits that the cluster has long since replaced. After joinTimeout the command proceeds, but its edits lose
// to conflicting ones in the cluster (see Isolated).
func (c *Coordinator) waitUntilJoined() {
	began := time.Now()
	for c.gossipStarted.Load() && c.members.State() == members.Joining && time.Since(began) < joinTimeout {
		time.Sleep(5 * time.Millisecond)
	}
}

// arbiters returns one function per live member, which requests that member's part of the cluster-wide edit lock. All
// nodes use the same order, which prevents deadlocks. Members of older releases are left out, because they neither
// grant nor take the lock.
func (c *Coordinator) arbiters() (arbiters []turns.Arbiter) {
	all := slices.Clone(c.members.View())
	slices.SortFunc(all, func(a, b members.Member) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Boot, b.Boot))
	})
	for _, m := range all {
		switch {
		case m.Self:
			arbiters = append(arbiters, func(ctx context.Context, scope limits.ID) ([]byte, func(), error) {
				end, err := c.queue.Wait(ctx, scope)
				return nil, end, err
			})
		case m.State != members.Dead && m.Protocol >= protocol.EditTurns:
			arbiters = append(arbiters, func(ctx context.Context, scope limits.ID) ([]byte, func(), error) {
				return c.peers.Turn(ctx, m, scope)
			})
		}
	}
	return arbiters
}
