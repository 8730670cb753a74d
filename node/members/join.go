package members

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
)

// clearOrFail clears a joining node to become active once it is not isolated, or ends this node if another running one has its id.
func (m *Members) clearOrFail(ctx context.Context) {
	// Read met first: an exchange of states notes the rivals at the same time, so none is missing then.
	met := m.record.hasMet()
	self := m.record.me()
	waiting := false
	for _, other := range m.record.rivals() {
		if yields(other, self) {
			continue
		}
		_, verdict := m.config.Prober.Probe(ctx, other)
		waiting = waiting || verdict != Gone
		if other.State != Leaving && verdict == Alive {
			m.fail(fmt.Errorf("id %q is taken by a running node at %s: every node needs an --id of its own", self.ID, other.Peer))
			return
		}
	}
	if self.State != Joining || waiting || !met {
		return
	}
	if m.sharing.isInformed() && m.record.belongs() {
		m.record.clear()
	}
}

// goAlone lets a node that has reached no seed begin a cluster of its own. If a seed answers but has other
// gossip keys, it does not, and returns false.
func (m *Members) goAlone() bool {
	if seed := m.record.shutOutBy(); seed != "" {
		if m.remarks.isNew(seed, "other keys") {
			m.config.Logger.Error("a seed has other --gossip-keys than this node, or one of them has none, so this node cannot join and is not ready: give both the same. It keeps trying",
				"seed", seed)
		}
		return false
	}
	m.config.Logger.Warn("no seed was reached, so this node goes on alone and keeps trying: until it has met the others, callers get each limit here once more. Check --join, and that its port is open between the nodes",
		"after", aloneAfter, "seeds", m.search.failures())
	m.record.goAlone()
	return true
}

// meet notes that this node has met the cluster, since no seed is missing. If it has gone on alone and knows no other node, it
// is the whole cluster.
func (r *record) meet() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.met {
		r.met = true
		r.poke()
	}
	if r.alone && len(r.others) == 0 {
		r.alone = false
		r.self.Guest = false
		r.poke()
	}
}

func (r *record) hasMet() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.met
}

// goAlone lets this node go on without the others, as a guest.
func (r *record) goAlone() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.met = true
	r.alone = true
	r.self.Guest = true
	r.poke()
}

func (r *record) isAlone() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.alone
}

func (r *record) shutOut(by string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shutOutSeed = by
}

func (r *record) shutOutBy() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.shutOutSeed
}

func (r *record) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cleared = true
}

// exchangedAt returns when this node first exchanged states with another one, or the zero time.
func (r *record) exchangedAt() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.firstExchange
}

// isolated reports whether a joining node knows other members and reaches none of them. It then waits, since
// beside them it would give out each limit once more. Members that are joining too do not count, as they
// decide nothing yet, unless one advertises this node's own address: it will never hear of this node. One
// that gossip has found dead counts: it may be running where this node does not reach it. The caller holds
// the lock.
func (r *record) isolated() bool {
	if !r.needsReach {
		return false
	}
	isolated := false
	for _, e := range r.others {
		mayBeDeciding := e.State != Joining || e.guest || !e.diedAt.IsZero()
		hasOurAddress := e.Peer == r.self.Peer
		switch {
		case e.stranger:
		case e.proof == proven && e.State != Dead:
			return false
		case e.proof != proven && e.isListed() && (mayBeDeciding || hasOurAddress):
			isolated = true
		}
	}
	return isolated
}

// A node that went on alone is active and holds every partition. If it then meets others that cannot reach
// it, they would wait for ever for these partitions. So it is a guest until another node has connected to it.
// A guest says in gossip that it is joining, with a flag that older programs do not know, and other nodes
// leave it out of their View until it has answered a probe.

// doubtItself makes a node a guest that becomes active without ever having been reached, although it knows
// other members. They may have stood still, so that it took them for dead, and may never reach it.
func (r *record) doubtItself() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.self.State == Joining && !r.reached && len(r.others) > 0 {
		r.self.Guest = true
	}
}

// Reached notes that another node has connected to this node's peer port.
func (m *Members) Reached() {
	wasUnconfirmed := m.record.markReached()
	if wasUnconfirmed {
		m.record.poke()
	}
}

func (r *record) markReached() (first bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first = r.self.Guest
	r.self.Guest = false
	r.reached = true
	return first
}

// Guest reports whether this node went on alone, and no other node has connected to it yet.
func (m *Members) Guest() bool { return m.record.isGuest() }

func (r *record) isGuest() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.self.Guest
}

// yields reports whether, of two boots with one id, the other one has to end. The boot whose state is behind
// ends or, in the same state, the greater one.
func yields(other, self Member) bool {
	if other.State != self.State {
		return other.State < self.State
	}
	return other.Boot > self.Boot
}

// beginRound and endRound enclose a round of exchanges of states. After it, of the boots that others listed
// under this node's id, only those of this round still count.
func (r *record) beginRound() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.heard = map[uint64]Member{}
}

func (r *record) endRound() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.namesakes) > len(r.heard) {
		r.poke()
	}
	r.namesakes = maps.Clone(r.heard)
}

// rivals returns the other boots with this node's id that may still be running.
func (r *record) rivals() []Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := maps.Clone(r.namesakes)
	for _, e := range r.others {
		if e.ID != r.self.ID {
			continue
		}
		delete(all, e.Boot)
		if e.State != Dead {
			all[e.Boot] = e.Member
		}
	}
	return slices.Collect(maps.Values(all))
}
