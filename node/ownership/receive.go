package ownership

import "time"

// Hear takes a message from a boot. None counts before its Hello.
func (m *Machine) Hear(now time.Duration, from uint64, message Message) []Effect {
	m.now = max(m.now, now)
	if h, ok := message.(Hello); ok {
		m.greeted(from, h)
		return m.finish()
	}
	x := m.members[from]
	if x == nil || !x.in {
		return m.finish()
	}
	x.heard = m.now
	switch msg := message.(type) {
	case Announce:
		m.learnAll(msg.Members)
		m.announced(x, msg.Held)
	case Handover:
		m.learnAll(msg.Members)
		x.progressed = m.now
		m.handed(x, msg)
	case Accepted:
		for _, h := range msg.Parts {
			if m.parts[h.Partition].awaitsResponse(from, h.Epoch) {
				m.release(h.Partition, Given)
				m.settle(h.Partition)
			}
		}
	case Refused:
		m.refused(from, msg)
	case Ask:
		m.learnAll(msg.Members)
		m.asked(x, msg)
	case Answer:
		m.learnAll(msg.Members)
		m.answered(x, msg)
	case Fetch:
		m.fetched(x, msg)
	case Drop:
		m.dropCopies(x, msg)
	case Goodbye:
		x.State, x.drained = Left, !msg.Unfinished
		m.moved = true
	}
	return m.finish()
}

// Hears reports whether what a boot sends counts.
func (m *Machine) Hears(boot uint64) bool {
	x := m.members[boot]
	return x != nil && x.in
}

func (m *Machine) learnAll(members []Member) {
	for _, named := range members {
		m.learn(named)
	}
}

// greeted takes the Hello of a new stream, which has all that its sender knows.
func (m *Machine) greeted(from uint64, h Hello) {
	m.learnAll(h.Members)
	x := m.members[from]
	if x == nil || x.State == Left {
		return
	}
	if x.out {
		m.emit(Dial{})
	}
	x.in = true
	x.gone = false
	x.out = false
	x.silent = false
	x.heard = m.now
	m.moved = true
	for i, e := range h.Last[:min(len(h.Last), len(m.parts))] {
		m.adopt(i, e)
	}
	if m.self.State == Joining && len(h.Held) > 0 {
		m.rejoined = true
	}
	m.announced(x, h.Held)
	for i := range m.parts {
		// The old stream may have lost this handover or its answer, so it is offered again.
		if p := &m.parts[i]; p.role == Frozen && p.to == from {
			p.offered = false
		}
	}
	m.askAgain(from)
}

// announced takes note of what another node holds.
func (m *Machine) announced(x *member, held []Holding) {
	for _, h := range held {
		i, p := h.Partition, &m.parts[h.Partition]
		switch {
		case p.role == Frozen && p.to != 0 && h.Epoch.After(p.epoch):
			// The next holder may have taken the partition, and have passed it on. Then it has what was spent
			// here, and needs no stash. The answer to the handover will tell.
		case p.role.holds() && h.Epoch.After(p.epoch):
			m.yield(i, h.Epoch)
		case p.role.holds() && p.epoch.After(h.Epoch):
			m.prevail(i, x)
		case p.role == Claiming && !p.last.After(h.Epoch):
			m.giveUp(i)
		case !p.role.holds() && p.last.After(h.Epoch):
			p.contested = true
			if m.isOut(p.last) && m.usable(x.Boot) {
				m.tell = true
			}
		}
		m.adopt(i, h.Epoch)
		m.settle(i)
	}
}

// handed answers a handover: it takes each partition, or refuses it.
func (m *Machine) handed(x *member, h Handover) {
	for n, part := range h.Parts {
		i := part.Partition
		switch {
		case m.takes(x, part, h.From[n]):
			m.hold(i, part.Epoch, Received)
			if m.below {
				m.pause(i)
			}
			x.taken[i] = part.Epoch
			m.accepts[x.Boot] = append(m.accepts[x.Boot], part)
			if m.config.Replicas > 0 && m.usable(x.Boot) {
				m.startReplica(i, 0, x.Boot, false)
			}
			m.settle(i)
		case !part.Epoch.After(x.taken[i]):
			m.accepts[x.Boot] = append(m.accepts[x.Boot], part)
			m.replicateAnew(i, x.Boot)
		default:
			x.refused[i] = part.Epoch
			if p := &m.parts[i]; p.role.holds() && p.epoch.After(h.From[n]) {
				m.send(x.Boot, Announce{Members: m.list(), Held: []Holding{{i, p.epoch}}})
			}
			m.refuses[x.Boot] = append(m.refuses[x.Boot], part)
		}
	}
}

// replicateAnew starts the replica at a former holder anew. That node has only heard by now that its handover
// was accepted. Before, it took no changes for a replica, and did not obey when it was told to drop it.
func (m *Machine) replicateAnew(i int, former uint64) {
	p := &m.parts[i]
	if at := p.replicaAt(former); at >= 0 {
		m.stopReplica(i, at)
	}
	p.dropped = false
	m.settle(i)
}

// takes reports whether this node becomes the holder by a handover. One that was answered before is not taken
// again; handed repeats the answer.
func (m *Machine) takes(x *member, part Holding, from Epoch) bool {
	i, p := part.Partition, &m.parts[part.Partition]
	switch {
	case !part.Epoch.After(x.taken[i]), !part.Epoch.After(x.refused[i]):
		return false
	case part.Epoch.Counter <= p.last.Counter, p.last.After(from):
		// This node knows a newer epoch, so TakesCopy has ignored the sender's last changes. The sender learns of that
		// epoch from its owner, or from a claim if that owner is out.
		return false
	case m.below && x.State < Leaving: // the sender can go on deciding
		return false
	}
	hasAllBuckets := p.version.Complete && p.version.Epoch == from
	return m.self.State < Leaving && !m.paused && hasAllBuckets
}

// refused takes the answer of a node that does not take a partition. This node decides for it again, unless
// it has heard of a newer holder.
func (m *Machine) refused(from uint64, r Refused) {
	for _, h := range r.Parts {
		p := &m.parts[h.Partition]
		if p.awaitsResponse(from, h.Epoch) {
			if m.hasNewerHolder(p, p.epoch) {
				m.yield(h.Partition, p.last)
				continue
			}
			role := Holds
			if m.paused || m.below {
				role = Paused
			}
			m.setRole(h.Partition, role, p.epoch, Resumed)
			p.after = m.now + again
			// It may have refused because its replica lacks something. If it is leaving too, that replica may be the last one.
			if at := p.replicaAt(from); at >= 0 && m.members[from].State < Leaving {
				m.stopReplica(h.Partition, at)
			}
			m.settle(h.Partition)
		}
	}
}

// dropCopies drops replicas, since the holder of their partitions has said so.
func (m *Machine) dropCopies(x *member, d Drop) {
	m.announced(x, d.Parts)
	for _, h := range d.Parts {
		p := &m.parts[h.Partition]
		if p.role.holds() || p.version.Epoch.After(h.Epoch) {
			continue
		}
		if p.last == h.Epoch {
			p.backup = d.Replica
		}
		if p.kept || !m.keepsAll() {
			m.retire(h.Partition)
			m.sendStash(h.Partition)
		}
		if m.keepsAll() {
			p.keep = false
			continue
		}
		if p.hasReplica() {
			m.emit(Forget{h.Partition})
		}
		p.version = Version{}
		p.pass = 0
		p.inOrder = false
		p.keep = false
		p.kept = false
	}
}
