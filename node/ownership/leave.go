package ownership

import "time"

// Leave makes this node hand over everything that it holds. Drained tells when that is done.
func (m *Machine) Leave(now time.Duration) []Effect {
	m.now = max(m.now, now)
	if m.self.State < Leaving {
		m.self.State = Leaving
		for i := range m.parts {
			if m.parts[i].role == Claiming {
				m.abortClaim(i) // otherwise no other node could claim it
			}
		}
		m.placementStale = true
		m.broadcast(Announce{Members: m.memberList()})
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
		replicaNeeded := m.parts[i].awaitsDrop && !(m.belowMin && m.isSafeElsewhere(i))
		if m.hasStrandedUsage(i) || replicaNeeded {
			return false
		}
	}
	return true
}

// strands reports whether the end of this node would take usage of a partition with it that other nodes may lack.
func (m *Machine) hasStrandedUsage(i int) bool {
	p := &m.parts[i]
	hasUsage := p.role.owns() || p.hasStash() || p.mayBeAhead
	return hasUsage && !(m.belowMin && m.isSafeElsewhere(i))
}

// Goodbye returns the last message of a leaving node.
func (m *Machine) Goodbye() Goodbye {
	for i := range m.parts {
		if p := &m.parts[i]; p.role.owns() || p.hasStash() {
			return Goodbye{Unfinished: true}
		}
	}
	return Goodbye{}
}

// Stranded returns the partitions of which a leaving node has usage that the rest of the cluster lacks, and the ids of the
// members that it has lost. It returns nothing if the whole cluster stops, unless the node has lost half of the members or
// more: those may still be running on the other side of a network partition.
func (m *Machine) Stranded() (parts []int, silent []string) {
	silent, side := m.networkSides()
	wholeClusterStops := m.AllStop() && len(silent) < side
	if m.self.State < Leaving || wholeClusterStops {
		return nil, nil
	}
	for i := range m.parts {
		if m.hasStrandedUsage(i) {
			parts = append(parts, i)
		}
	}
	return parts, silent
}

// AllStop reports whether this node is leaving, and no member stays that it could hand over to.
func (m *Machine) AllStop() bool {
	return m.self.State >= Leaving && len(m.placed) == 0 && !m.joinersExist()
}

// joinersExist reports whether a node is about to become active.
func (m *Machine) joinersExist() bool {
	for _, x := range m.members {
		if x.State == Joining && !x.offline {
			return true
		}
	}
	return false
}

// sides returns the ids of the active members that are out, and may still be running. It also returns the size of this node's
// side: itself, and the members that it has heard after the last message from any of those.
func (m *Machine) networkSides() (lostIDs []string, ownSide int) {
	newestByID := map[string]*member{} // by id, the boot that was heard last
	for _, x := range m.members {
		if x.ID != m.self.ID && (newestByID[x.ID] == nil || x.lastSeen > newestByID[x.ID].lastSeen) {
			newestByID[x.ID] = x
		}
	}
	var lastContact time.Duration
	for _, id := range sortedKeys(newestByID) {
		// A member whose port refuses connections counts too, since a firewall may be refusing them.
		if x := newestByID[id]; x.offline && x.State == Active {
			lostIDs, lastContact = append(lostIDs, id), max(lastContact, x.lastSeen)
		}
	}
	ownSide = 1
	for _, x := range newestByID {
		if x.lastSeen > lastContact {
			ownSide++
		}
	}
	return lostIDs, ownSide
}
