package embedded

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"time"

	"github.com/tokenring/tokenring/internal/protocol"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/internal/turns"
)

// turnTimeout leaves time for a limits file with a million overrides that is being applied.
const turnTimeout = time.Minute

// takeTurn is limits.RegistryConfig.Turn. Nodes of older releases grant no turns, and take none.
func (n *Node) takeTurn(scope limits.ID) (messages [][]byte, end func(), err error) {
	n.awaitMembers()
	var arbiters []turns.Arbiter
	all := slices.Clone(n.members.View())
	sort.Slice(all, func(i, j int) bool {
		a, b := &all[i], &all[j]
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Boot, b.Boot)) < 0
	})
	for _, m := range all {
		switch {
		case m.Self:
			arbiters = append(arbiters, func(ctx context.Context, scope limits.ID) ([]byte, func(), error) {
				end, err := n.turns.Wait(ctx, scope)
				return nil, end, err
			})
		case m.State != members.Dead && m.Protocol >= protocol.EditTurns:
			arbiters = append(arbiters, func(ctx context.Context, scope limits.ID) ([]byte, func(), error) { return n.pool.Turn(ctx, m, scope) })
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), turnTimeout)
	defer cancel()
	return turns.Take(ctx, scope, arbiters)
}

// awaitMembers delays a command while the node joins. Until then, it would change entries that the others have long replaced. The
// edits of a node that cannot join are provisional: see isIsolated.
func (n *Node) awaitMembers() {
	const longest = 10 * time.Second
	for begin := time.Now(); n.started.Load() && n.members.State() == members.Joining && time.Since(begin) < longest; {
		time.Sleep(5 * time.Millisecond)
	}
}

// isIsolated is limits.RegistryConfig.Isolated. Edits before Start are not provisional: a program that defines its limits with them
// has to replace those of its last version.
func (n *Node) isIsolated() bool {
	return n.started.Load() && (n.members.State() == members.Joining || n.isolated.Load())
}

// followIsolation ends the isolation only when the view has another member. A seed responds earlier, but until then no turn brings
// the edits of the cluster.
func (n *Node) followIsolation(v members.View) {
	if slices.ContainsFunc(v, func(m members.Member) bool { return !m.Self && m.State != members.Dead }) {
		n.isolated.Store(false)
	} else if v.Self().Alone {
		n.isolated.Store(true)
	}
}

// editTime is limits.RegistryConfig.Now. Until the node is ready, the clock of its buckets may still show the time on its disk.
func (n *Node) editTime() time.Time {
	if n.Ready() != "" {
		return time.Now()
	}
	return n.buckets.Clock().Now()
}

// grantTurn is the turns.Arbiter of this node, for other nodes.
func (n *Node) grantTurn(ctx context.Context, scope limits.ID) (edits []byte, end func(), err error) {
	if end, err = n.turns.Wait(ctx, scope); err != nil {
		return nil, nil, err
	}
	return n.limits.EditsOf(scope), end, nil
}

// tendLimits forgets expired layers and compares the limits files of the members, until ctx ends.
func (n *Node) tendLimits(ctx context.Context) {
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			n.limits.Expire()
			n.supplier.dropUnused()
			n.members.SetLimitsFile(max(n.limits.FileDigest(), 1))
			n.files.compare(n.members.View(), now)
		}
	}
}
