package ownership

import "time"

// Hear handles a message from the member with the boot ID from. Messages before that member's Hello are ignored.
func (m *Machine) Hear(now time.Duration, from uint64, message Message) []Effect {
	m.now = max(m.now, now)
	if h, ok := message.(Hello); ok {
		m.handleHello(from, h)
		return m.finish()
	}
	x := m.members[from]
	if x == nil || !x.inbound {
		return m.finish()
	}
	x.lastSeen = m.now
	switch msg := message.(type) {
	case Announce:
		m.learnMembers(msg.Members)
		m.handleAnnounce(x, msg.Held)
	case Handover:
		m.learnMembers(msg.Members)
		x.lastProgressAt = m.now
		m.handleHandover(x, msg)
	case Accepted:
		for _, h := range msg.Parts {
			if m.parts[h.Partition].awaitsResponse(from, h.Epoch) {
				m.finishHandover(h.Partition, Given)
				m.reconcile(h.Partition)
			}
		}
	case Refused:
		m.handleRefused(from, msg)
	case Ask:
		m.learnMembers(msg.Members)
		m.handleClaim(x, msg)
	case Answer:
		m.learnMembers(msg.Members)
		m.handleClaimResponse(x, msg)
	case Fetch:
		m.handleFetch(x, msg)
	case Drop:
		m.handleDrop(x, msg)
	case Goodbye:
		x.State, x.drained = Left, !msg.Unfinished
		m.placementStale = true
	}
	return m.finish()
}

// Hears reports whether this node accepts messages from a member: its stream is open, and its Hello has arrived.
func (m *Machine) Hears(boot uint64) bool {
	x := m.members[boot]
	return x != nil && x.inbound
}

func (m *Machine) learnMembers(members []Member) {
	for _, named := range members {
		m.learnMember(named)
	}
}

// handleHello handles the first message of a new stream, which has the sender's view of members and partitions.
func (m *Machine) handleHello(from uint64, h Hello) {
	m.learnMembers(h.Members)
	x := m.members[from]
	if x == nil || x.State == Left {
		return
	}
	if x.offline {
		m.emit(Dial{})
	}
	x.inbound = true
	x.gone = false
	x.offline = false
	x.timedOut = false
	x.lastSeen = m.now
	m.placementStale = true
	for i, e := range h.Last[:min(len(h.Last), len(m.parts))] {
		m.observeEpoch(i, e)
	}
	if m.self.State == Joining && len(h.Held) > 0 {
		m.rejoined = true
	}
	m.handleAnnounce(x, h.Held)
	for i := range m.parts {
		// The handover or its response may have been lost with the old stream, so offer it again.
		if p := &m.parts[i]; p.role == Frozen && p.nextOwner == from {
			p.offered = false
		}
	}
	m.resendClaims(from)
}

// handleAnnounce records which partitions another member owns, and resolves conflicts with this node's own roles.
func (m *Machine) handleAnnounce(x *member, owned []Holding) {
	for _, h := range owned {
		i, p := h.Partition, &m.parts[h.Partition]
		switch {
		case p.role == Frozen && p.nextOwner != 0 && h.Epoch.After(p.epoch):
			// The next owner may have accepted the partition and passed it on. It then already has this node's usage,
			// so there is nothing to merge. Wait for its response to the handover.
		case p.role.owns() && h.Epoch.After(p.epoch):
			m.stepDown(i, h.Epoch)
		case p.role.owns() && p.epoch.After(h.Epoch):
			m.assertOwnership(i, x)
		case p.role == Claiming && !p.latest.After(h.Epoch):
			m.abortClaim(i)
		case !p.role.owns() && p.latest.After(h.Epoch):
			p.contested = true
			if m.isOwnerOffline(p.latest) && m.canSendTo(x.Boot) {
				m.helloPending = true
			}
		}
		m.observeEpoch(i, h.Epoch)
		m.reconcile(i)
	}
}

// handleHandover accepts or refuses each partition of a handover. An offer that arrives again gets the same response as
// before.
func (m *Machine) handleHandover(x *member, h Handover) {
	for n, part := range h.Parts {
		i := part.Partition
		switch {
		case m.acceptsHandover(x, part, h.From[n]):
			m.becomeOwner(i, part.Epoch, Received)
			if m.belowMin {
				m.pause(i)
			}
			x.accepted[i] = part.Epoch
			m.accepts[x.Boot] = append(m.accepts[x.Boot], part)
			if m.config.Replicas > 0 && m.canSendTo(x.Boot) {
				m.startReplica(i, 0, x.Boot, false)
			}
			m.reconcile(i)
		case !part.Epoch.After(x.accepted[i]):
			m.accepts[x.Boot] = append(m.accepts[x.Boot], part)
			m.restartReplica(i, x.Boot)
		default:
			x.refused[i] = part.Epoch
			if p := &m.parts[i]; p.role.owns() && p.epoch.After(h.From[n]) {
				m.send(x.Boot, Announce{Members: m.memberList(), Held: []Holding{{i, p.epoch}}})
			}
			m.refuses[x.Boot] = append(m.refuses[x.Boot], part)
		}
	}
}

// restartReplica replicates a partition to its former owner from scratch. That node learns only now that its handover
// was accepted. Until then it ignored both replicated changes and Drop messages for the partition.
func (m *Machine) restartReplica(i int, former uint64) {
	p := &m.parts[i]
	if at := p.replicaAt(former); at >= 0 {
		m.stopReplica(i, at)
	}
	p.dropSent = false
	m.reconcile(i)
}

// acceptsHandover reports whether this node takes over a partition that a member offers. It returns false for an offer
// that it has already responded to; handleHandover then repeats the response.
func (m *Machine) acceptsHandover(x *member, part Holding, from Epoch) bool {
	i, p := part.Partition, &m.parts[part.Partition]
	switch {
	case !part.Epoch.After(x.accepted[i]), !part.Epoch.After(x.refused[i]):
		return false
	case part.Epoch.Counter <= p.latest.Counter, p.latest.After(from):
		// This node knows a newer epoch, so TakesCopy has ignored the sender's last changes. The sender will learn of
		// that epoch from its owner or, if that owner has failed, in the vote on the next one.
		return false
	case m.belowMin && x.State < Leaving:
		// This node reaches too few members to decide checks, so the partition is better left with the sender.
		return false
	}
	hasAllBuckets := p.version.Complete && p.version.Epoch == from
	return m.self.State < Leaving && !m.stalled && hasAllBuckets
}

// handleRefused handles the refusal of a handover. This node resumes deciding checks for the partition, unless it has
// learned of a newer owner.
func (m *Machine) handleRefused(from uint64, r Refused) {
	for _, h := range r.Parts {
		p := &m.parts[h.Partition]
		if p.awaitsResponse(from, h.Epoch) {
			if m.hasNewerOwner(p, p.epoch) {
				m.stepDown(h.Partition, p.latest)
				continue
			}
			role := Holds
			if m.stalled || m.belowMin {
				role = Paused
			}
			m.setRole(h.Partition, role, p.epoch, Resumed)
			p.retryAt = m.now + resendInterval
			// The receiver may have refused because its replica is missing changes, so rebuild that replica. Keep it if
			// the receiver is leaving too, since it may be the last one.
			if at := p.replicaAt(from); at >= 0 && m.members[from].State < Leaving {
				m.stopReplica(h.Partition, at)
			}
			m.reconcile(h.Partition)
		}
	}
}

// handleDrop drops the local replicas of partitions at their owner's request.
func (m *Machine) handleDrop(x *member, d Drop) {
	m.handleAnnounce(x, d.Parts)
	for _, h := range d.Parts {
		p := &m.parts[h.Partition]
		if p.role.owns() || p.version.Epoch.After(h.Epoch) {
			continue
		}
		if p.latest == h.Epoch {
			p.replicaBoot = d.Replica
		}
		if p.mayBeAhead || !m.retainsReplicas() {
			m.retireReplica(h.Partition)
			m.sendStash(h.Partition)
		}
		if m.retainsReplicas() {
			p.awaitsDrop = false
			continue
		}
		if p.hasReplica() {
			m.emit(Forget{h.Partition})
		}
		p.version = Version{}
		p.source = 0
		p.journaled = false
		p.awaitsDrop = false
		p.mayBeAhead = false
	}
}
