package ownership

import (
	"slices"
	"time"
)

// Leave makes this node hand over everything that it holds. Drained tells when that is done.
func (m *Machine) Leave(now time.Duration) []Effect {
	m.now = max(m.now, now)
	if m.self.State < Leaving {
		m.self.State = Leaving
		for i := range m.parts {
			if m.parts[i].role == Claiming {
				m.giveUp(i) // otherwise no other node could claim it
			}
		}
		m.moved = true
		m.broadcast(Announce{Members: m.list()})
	}
	return m.finish()
}

// Drained reports whether a leaving node may end: it holds nothing that another node could take, keeps no
// replica that another node still needs, and has no stash to send.
func (m *Machine) Drained() bool {
	if m.self.State < Leaving {
		return false
	}
	if len(m.placed) == 0 {
		return !m.joinersExist()
	}
	for i := range m.parts {
		if p := &m.parts[i]; (p.role.holds() || p.keep || p.hasStash()) && !(m.below && m.secured(i)) {
			return false
		}
	}
	return true
}

// Goodbye returns the last message of a leaving node.
func (m *Machine) Goodbye() Goodbye {
	for i := range m.parts {
		if p := &m.parts[i]; p.role.holds() || p.hasStash() {
			return Goodbye{Unfinished: true}
		}
	}
	return Goodbye{}
}

// Stranded returns the partitions of which a leaving node has usage that the rest of the cluster lacks. When the whole
// cluster stops, there is no such rest. A member that has only fallen silent may still be running.
func (m *Machine) Stranded() (parts []int) {
	if m.self.State < Leaving || len(m.placed) == 0 && !m.joinersExist() && !m.hasSilentMember() {
		return nil
	}
	for i := range m.parts {
		if p := &m.parts[i]; (p.role.holds() || p.hasStash()) && !(m.below && m.secured(i)) {
			parts = append(parts, i)
		}
	}
	return parts
}

// joinersExist reports whether a node is about to become active.
func (m *Machine) joinersExist() bool {
	for _, x := range m.members {
		if x.State == Joining && !x.out {
			return true
		}
	}
	return false
}

// hasSilentMember reports whether an active member is out only because it is silent, and no later boot has its id.
func (m *Machine) hasSilentMember() bool {
	for _, x := range m.members {
		restarted := func(boot uint64) bool { return m.members[boot].ID == x.ID && m.members[boot].heard > x.heard }
		if x.out && x.silent && !x.gone && x.State == Active && x.ID != m.self.ID && !slices.ContainsFunc(m.order, restarted) {
			return true
		}
	}
	return false
}
