// Package edits connects the commands that edit limits at runtime with the rest of the cluster.
//
// Before a command changes a limit, it takes a turn: a cluster-wide lock on that limit or override, so that concurrent
// commands see each other's results. Package turns implements the lock, and this package chooses the members to
// request it from. It also tracks whether the node is isolated from its cluster, in which case the node's edits yield
// to edits that it has not seen.
package edits

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/internal/protocol"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/internal/turns"
)

const (
	// turnTimeout is how long a command waits for the lock. It is long because the command that has the lock may be
	// applying a limits file with a million overrides.
	turnTimeout = time.Minute
	// joinTimeout is how long a command waits for this node to finish joining the cluster.
	joinTimeout = 10 * time.Second
)

// Members is the part of the cluster membership that a Coordinator reads.
type Members interface {
	View() members.View
	State() members.State // returns the state of this node
}

// Peers requests the edit lock from another node, whose Coordinator responds with GrantTurn.
type Peers interface {
	Turn(ctx context.Context, of members.Member, scope limits.ID) (edits []byte, end func(), err error)
}

// Limits encodes the edits that this node has for a limit or an override. [limits.Registry] implements it.
type Limits interface {
	EditsOf(limits.ID) []byte
}

// A Coordinator takes and grants edit locks for one node. It is safe for concurrent use.
type Coordinator struct {
	members Members
	peers   Peers
	limits  Limits
	queue   turns.Queue // the commands, from any node, that have or await this node's lock

	gossipStarted atomic.Bool
	isolated      atomic.Bool // the node started without reaching a seed, and has seen no other member since
}

// New returns the Coordinator of a node whose gossip has not started yet.
func New(m Members, p Peers, l Limits) *Coordinator {
	return &Coordinator{members: m, peers: p, limits: l}
}

// GossipStarted records that the node has begun to join its cluster.
func (c *Coordinator) GossipStarted() { c.gossipStarted.Store(true) }

// SetView updates the isolation from a new member list. Isolation ends only when the list has another live member. A
// seed responds earlier than that, but until then TakeTurn has no member from which to get the cluster's edits.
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
// must replace the edits of the program's previous version rather than yield to them.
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

// GrantTurn gives this node's edit lock to a command on another node, and returns this node's edits of the scope.
func (c *Coordinator) GrantTurn(ctx context.Context, scope limits.ID) (edits []byte, end func(), err error) {
	end, err = c.queue.Wait(ctx, scope)
	if err != nil {
		return nil, nil, err
	}
	return c.limits.EditsOf(scope), end, nil
}

// waitUntilJoined delays a command while the node is joining, because the command could otherwise build on limits that
// the cluster has long since replaced. After joinTimeout the command proceeds, and Isolated applies to its edits.
func (c *Coordinator) waitUntilJoined() {
	began := time.Now()
	for c.gossipStarted.Load() && c.members.State() == members.Joining && time.Since(began) < joinTimeout {
		time.Sleep(5 * time.Millisecond)
	}
}

// arbiters returns a function for each live member that requests the lock from it. All nodes use the same order, which
// prevents deadlocks. Members of older releases are left out, because they neither grant nor take the lock.
func (c *Coordinator) arbiters() (arbiters []turns.Arbiter) {
	all := slices.Clone(c.members.View())
	sort.Slice(all, func(i, j int) bool {
		a, b := &all[i], &all[j]
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Boot, b.Boot)) < 0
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
