package ownership

import "time"

// Leave starts a graceful shutdown, in which this node hands over all its partitions. Drained reports when that is
// done.
func (m *Machine) Leave(now time.Duration) []Effect {
	m.now = max(m.now, now)
	if m.self.State < Leaving {
		m.self.State = Leaving
		for i := range m.parts {
			if m.parts[i].role == Claiming {
				m.abortClaim(i) // a pending takeover by this node would block those of other nodes
			}
		}
		m.placementStale = true
		m.broadcast(Announce{Members: m.memberList()})
	}
	return m.finish()
}

// Drained reports whether a leaving node may exit: it owns no partition that another node could take, has no replica
// that another node still needs, and has no buckets left to send for merging.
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

// hasStrandedUsage reports whether this node has usage of a partition that other nodes may lack, and that would be lost
// if it exited now.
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

// Stranded returns the partitions for which a leaving node has usage that the rest of the cluster lacks, and the ids of
// the members with which it has lost contact. It returns nothing if the whole cluster is shutting down, unless the node
// has lost half of the members or more: those may still be running on the other side of a network partition.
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

// AllStop reports whether this node is leaving, and no member remains to which it could hand its partitions over.
func (m *Machine) AllStop() bool {
	return m.self.State >= Leaving && len(m.placed) == 0 && !m.joinersExist()
}

// joinersExist reports whether another node is joining, and so is about to become active.
func (m *Machine) joinersExist() bool {
	for _, x := range m.members {
		if x.State == Joining && !x.offline {
			return true
		}
	}
	return false
}

// networkSides estimates the two sides of a possible network partition. lostIDs are the active members that seem to
// have failed, but may still be running. ownSide counts this node, and the members that have sent it a message since
// the last message from any lost member.
func (m *Machine) networkSides() (lostIDs []string, ownSide int) {
	newestByID := map[string]*member{} // the most recently seen incarnation of each node
	for _, x := range m.members {
		if x.ID != m.self.ID && (newestByID[x.ID] == nil || x.lastSeen > newestByID[x.ID].lastSeen) {
			newestByID[x.ID] = x
		}
	}
	var lastContact time.Duration
	for _, id := range sortedKeys(newestByID) {
		// A member whose port refuses connections may be running too, since a firewall may be refusing them.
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
