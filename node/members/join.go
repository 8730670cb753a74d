package members

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
)

// checkActivation allows a joining node to become active once it has found its cluster, has received the shared data
// and has authenticated its peers. If another running node has this node's id and takes precedence, it reports a fatal
// error instead.
func (m *Members) checkActivation(ctx context.Context) {
	// Read whether the cluster has been found before reading which other nodes use this node's id. A member list from a
	// peer updates both under one lock, so once the cluster is found, the second read misses none of them.
	discovered := m.table.hasDiscovered()
	self := m.table.selfMember()
	waiting := false
	for _, other := range m.table.duplicateIncarnations() {
		if otherMustStop(other, self) {
			continue
		}
		_, verdict := m.config.Prober.Probe(ctx, other)
		waiting = waiting || verdict != Gone
		if other.State != Leaving && verdict == Alive {
			m.fail(fmt.Errorf("id %q is taken by a running node at %s: every node needs a unique --id", self.ID, other.Peer))
			return
		}
	}
	if self.State != Joining || waiting || !discovered {
		return
	}
	if m.syncer.isSynced() && m.table.isAuthenticated() {
		m.table.allowActivation()
	}
}

// startIsolated lets a node that has reached no seed form a cluster of its own. It returns false and does nothing if a
// seed is reachable but has different gossip keys.
func (m *Members) startIsolated() bool {
	if seed := m.table.keyMismatch(); seed != "" {
		if m.logged.isNew(seed, "other keys") {
			m.config.Logger.Error("this node cannot join and is not ready, because its --gossip-keys differ from those of a seed, "+
				"or only one of the two has keys. Give both nodes the same keys. This node keeps trying to join",
				"seed", seed)
		}
		return false
	}
	m.config.Logger.Warn("cannot reach other nodes, so this node counts alone, and clients can exceed their limits. It keeps trying to join. "+
		"Check the addresses in --join, and that the gossip port is open between the nodes",
		"after", seedTimeout, "seeds", m.seeds.failures())
	m.table.markIsolated()
	return true
}

// markDiscovered records that the search for the cluster is complete, because no seed is left to contact. If this node
// started without reaching a seed and knows no other node, it is the whole cluster. It then no longer counts as
// isolated, and stops waiting for a peer to connect to it.
func (t *memberTable) markDiscovered() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.discovered {
		t.discovered = true
		t.notifyChanged()
	}
	if t.isolated && len(t.others) == 0 {
		t.isolated = false
		t.self.Unconfirmed = false
		t.notifyChanged()
	}
}

func (t *memberTable) hasDiscovered() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.discovered
}

// markIsolated lets this node proceed without having reached a seed. It also sets Unconfirmed, so that the node gossips
// its state as Joining until another node has proved it reachable by connecting to it.
func (t *memberTable) markIsolated() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.discovered = true
	t.isolated = true
	t.self.Unconfirmed = true
	t.notifyChanged()
}

func (t *memberTable) isIsolated() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isolated
}

func (t *memberTable) setKeyMismatch(addr string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.keyMismatchAddr = addr
}

func (t *memberTable) keyMismatch() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.keyMismatchAddr
}

func (t *memberTable) allowActivation() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mayActivate = true
}

// firstPushPullAt returns when this node first exchanged member lists with another node, or the zero time.
func (t *memberTable) firstPushPullAt() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.firstPushPull
}

// reachesNoMember reports whether this node knows of other members but can reach none of them. A joining node must then
// wait: if it became active beside them, callers would get each limit twice.
//
// Members that are still joining are ignored, since they decide no checks yet. There are three exceptions. A member
// that no peer has connected to yet (unconfirmed) may be active although it reports itself as joining. A member that
// gossip has ever declared dead may be running where this node cannot reach it. A member that advertises this node's
// own address will never learn of this node.
//
// The caller holds the lock.
func (t *memberTable) reachesNoMember() bool {
	if !t.requireReachable {
		return false
	}
	unreachable := false
	for _, e := range t.others {
		mayBeDeciding := e.State != Joining || e.unconfirmed || !e.diedAt.IsZero()
		hasOurAddress := e.Peer == t.self.Peer
		switch {
		case e.authFailed:
		case e.status == verified && e.State != Dead:
			return false
		case e.status != verified && e.isListed() && (mayBeDeciding || hasOurAddress):
			unreachable = true
		}
	}
	return unreachable
}

// A node that started without reaching a seed is active and owns every partition. If it later joins nodes that cannot
// connect to it, they would wait forever for those partitions. Such a node is therefore "unconfirmed" until another
// node has connected to it. It gossips its state as Joining, together with a flag that older releases ignore, and other
// nodes leave it out of their View until it has responded to a probe.

// markUnconfirmedIfNeverReached makes this node keep gossiping its state as Joining if it is about to become active and
// knows of other members, but none of them has ever connected to it. They may have been declared dead only because
// their processes were suspended, and may be unable to reach this node when they resume.
func (t *memberTable) markUnconfirmedIfNeverReached() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.self.State == Joining && !t.hadInboundConn && len(t.others) > 0 {
		t.self.Unconfirmed = true
	}
}

// Reached records that another node has connected to this node's peer port.
func (m *Members) Reached() {
	wasUnconfirmed := m.table.markInboundConn()
	if wasUnconfirmed {
		m.table.notifyChanged()
	}
}

func (t *memberTable) markInboundConn() (wasUnconfirmed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	wasUnconfirmed = t.self.Unconfirmed
	t.self.Unconfirmed = false
	t.hadInboundConn = true
	return wasUnconfirmed
}

// Guest reports whether it is still unproven that other nodes can reach this one: it started without reaching a seed,
// or became active although no known member had connected to it, and no node has connected to it since.
func (m *Members) Guest() bool { return m.table.isUnconfirmed() }

func (t *memberTable) isUnconfirmed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.self.Unconfirmed
}

// otherMustStop reports whether, of two running incarnations with the same id, other is the one that must exit. That is the
// one in the earlier state (joining before active) or, if the states are equal, the one with the greater incarnation number.
func otherMustStop(other, self Member) bool {
	if other.State != self.State {
		return other.State < self.State
	}
	return other.Boot > self.Boot
}

// beginRound and endRound enclose a round of member list exchanges with other nodes. endRound forgets any other
// incarnation with this node's id that was in none of the lists received, since it has stopped.
func (t *memberTable) beginRound() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.roundDuplicates = map[uint64]Member{}
}

func (t *memberTable) endRound() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.duplicates) > len(t.roundDuplicates) {
		t.notifyChanged()
	}
	t.duplicates = maps.Clone(t.roundDuplicates)
}

// duplicateIncarnations returns the other incarnations with this node's id that may still be running.
func (t *memberTable) duplicateIncarnations() []Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := maps.Clone(t.duplicates)
	for _, e := range t.others {
		if e.ID != t.self.ID {
			continue
		}
		delete(all, e.Boot)
		if e.State != Dead {
			all[e.Boot] = e.Member
		}
	}
	return slices.Collect(maps.Values(all))
}
