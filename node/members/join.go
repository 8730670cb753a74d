package members

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
)

// clearOrFail clears a joining node to become active once it is not isolated, or ends this node if another running one has its id.
func (m *Members) checkActivation(ctx context.Context) {
	// Read met first: an exchange of states notes the rivals at the same time, so none is missing then.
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
			m.fail(fmt.Errorf("id %q is taken by a running node at %s: every node needs an --id of its own", self.ID, other.Peer))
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

// goAlone lets a node that has reached no seed begin a cluster of its own. If a seed answers but has other
// gossip keys, it does not, and returns false.
func (m *Members) startIsolated() bool {
	if seed := m.table.keyMismatch(); seed != "" {
		if m.logged.isNew(seed, "other keys") {
			m.config.Logger.Error("a seed has other --gossip-keys than this node, or one of them has none, so this node cannot join and is not ready: give both the same. It keeps trying",
				"seed", seed)
		}
		return false
	}
	m.config.Logger.Warn("no seed was reached, so this node goes on alone and keeps trying: until it has met the others, callers get each limit here once more. Check --join, and that its port is open between the nodes",
		"after", seedTimeout, "seeds", m.seeds.failures())
	m.table.markIsolated()
	return true
}

// meet notes that this node has met the cluster, since no seed is missing. If it has gone on alone and knows no other node, it
// is the whole cluster.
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

// goAlone lets this node go on without the others, as a guest.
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

// exchangedAt returns when this node first exchanged states with another one, or the zero time.
func (t *memberTable) firstPushPullAt() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.firstPushPull
}

// isolated reports whether a joining node knows other members and reaches none of them. It then waits, since
// beside them it would give out each limit once more. Members that are joining too do not count, as they
// decide nothing yet, unless one advertises this node's own address: it will never hear of this node. One
// that gossip has found dead counts: it may be running where this node does not reach it. The caller holds
// the lock.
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

// A node that went on alone is active and holds every partition. If it then meets others that cannot reach
// it, they would wait for ever for these partitions. So it is a guest until another node has connected to it.
// A guest says in gossip that it is joining, with a flag that older programs do not know, and other nodes
// leave it out of their View until it has answered a probe.

// doubtItself makes a node a guest that becomes active without ever having been reached, although it knows
// other members. They may have stood still, so that it took them for dead, and may never reach it.
func (t *memberTable) markUnconfirmedIfNeverReached() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.self.State == Joining && !t.hadInboundConn && len(t.others) > 0 {
		t.self.Unconfirmed = true
	}
}

// Reached notes that another node has connected to this node's peer port.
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

// Guest reports whether this node went on alone, and no other node has connected to it yet.
func (m *Members) Guest() bool { return m.table.isUnconfirmed() }

func (t *memberTable) isUnconfirmed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.self.Unconfirmed
}

// yields reports whether, of two boots with one id, the other one has to end. The boot whose state is behind
// ends or, in the same state, the greater one.
func otherMustStop(other, self Member) bool {
	if other.State != self.State {
		return other.State < self.State
	}
	return other.Boot > self.Boot
}

// beginRound and endRound enclose a round of exchanges of states. After it, of the boots that others listed
// under this node's id, only those of this round still count.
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

// rivals returns the other boots with this node's id that may still be running.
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
