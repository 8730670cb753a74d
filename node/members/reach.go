package members

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A node advertises an address at which others should reach it, and may be wrong: a container only knows its
// address on its own machine, and a machine may have several. Others then hear of the node through its seeds,
// but never reach it. This file finds and reports such nodes.

// Gossip finds a member dead that no node reaches. As it goes on exchanging states with others, it is listed
// again within this time.
const relisted = 2 * exchangeEvery

// isListed reports whether a member that does not answer is still listed, or will be again.
func (e entry) isListed() bool { return e.State != Dead || time.Since(e.diedAt) < relisted }

// isUnreached reports whether a member has been silent for too long to have just stopped. If this node itself
// answers at the address of the member, it need not wait: the address is wrong.
func (e entry) isUnreached(self uint64) bool {
	return e.proof != proven && !e.stranger && !e.firstAsked.IsZero() &&
		(e.resident.Boot == self || time.Since(e.firstAsked) > unreachedAfter)
}

func (r *record) isUnreached(boot uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.others {
		if e.Boot == boot {
			return e.isUnreached(r.self.Boot)
		}
	}
	return false
}

// resetProof has a member probed again that no longer answers on its peer port. Gossip may not notice: a
// firewall may block that port alone.
func (r *record) resetProof(boot uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, e := range r.others {
		if e.Boot == boot && e.State != Dead && e.proof == proven {
			e.probeState = probeState{firstAsked: time.Now(), answered: true, returned: e.returned}
			r.others[name] = e
			r.poke()
		}
	}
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
	if m.record.markReached() {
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
		switch {
		case e.stranger:
		case e.proof == proven && e.State != Dead:
			return false
		case e.proof != proven && e.isListed() && (e.State != Joining || e.guest || !e.diedAt.IsZero() || e.Peer == r.self.Peer):
			isolated = true
		}
	}
	return isolated
}

// unreached says for each member that has been silent for long what is wrong, ordered by id.
func (r *record) unreached() (all []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.others {
		if e.ID == r.self.ID {
			continue // an earlier run of this node: see clearOrFail
		}
		// A dead member that has answered before has just stopped.
		if (e.State != Dead || !e.answered && e.isListed()) && e.isUnreached(r.self.Boot) {
			all = append(all, e.unreachable(r.self))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (e entry) unreachable(self meta) string {
	advice := "start " + e.ID + " with --advertise and an address at which other nodes reach it"
	switch {
	case e.Peer == self.Peer:
		return fmt.Sprintf("%s says that it is at %s, as this node does: start both with --advertise and an address at which other nodes reach them", e.ID, e.Peer)
	case e.resident.Boot == self.Boot:
		return fmt.Sprintf("%s says that it is at %s, which is this node: %s", e.ID, e.Peer, advice)
	case e.resident.Boot != 0:
		return fmt.Sprintf("%s says that it is at %s, where %s answers: %s", e.ID, e.Peer, e.resident.ID, advice)
	case e.verdict == Gone:
		return fmt.Sprintf("%s says that it is at %s, where connections are refused: let nodes reach this port, or %s", e.ID, e.Peer, advice)
	}
	return fmt.Sprintf("%s says that it is at %s, where nothing answers: let nodes reach this port, or %s", e.ID, e.Peer, advice)
}

// Unreached says what is wrong with each member that does not answer where it should, and how to mend it.
func (m *Members) Unreached() []string {
	if m.addressless.Load() {
		return []string{errNoAddress.Error()}
	}
	return m.record.unreached()
}

func (m *Members) logUnreached() {
	const about = "members that are not reached"
	if unreached := strings.Join(m.Unreached(), "; "); unreached == "" {
		if m.remarks.forget(about) {
			m.config.Logger.Info("all members are reached where they say they are")
		}
	} else if m.remarks.isNew(about, unreached) {
		m.config.Logger.Warn("members cannot be reached where they say they are, so their callers and those of this node do not share limits",
			"members", unreached)
	}
}
