package ownership

import "fmt"

// setRole changes the role of this node for a partition, and resets what belonged to the role before.
func (m *Machine) setRole(i int, r Role, e Epoch, why Cause) {
	p := &m.parts[i]
	if p.role == Frozen && p.to != 0 {
		m.frozen--
		m.thawed = true
	}
	p.role = r
	p.epoch = e
	p.to = 0
	p.claim = nil
	p.fetch = 0
	if r == Holds {
		p.version = Version{}
		p.pass = 0
		p.inOrder = false
		p.keep = false
		p.kept = false
		p.wanted = false
		p.deadline = 0
	}
	m.emit(SetRole{i, r, e, why})
}

// hold makes this node the holder of a partition, in a new epoch.
func (m *Machine) hold(i int, e Epoch, why Cause) {
	p := &m.parts[i]
	m.setRole(i, Holds, e, why)
	p.last, p.dropped = e, false
	p.backup = m.self.Boot // for the time after this term
	m.held = append(m.held, Holding{i, e})
}

// release turns the buckets of a partition that was handed over into a replica. The next holder has them, or
// it is out and this node has the best replica.
func (m *Machine) release(i int, why Cause) {
	p := &m.parts[i]
	next := p.next
	to := p.to
	held := p.epoch
	m.stopReplica(i, 0)
	m.stopReplica(i, 1)
	m.setRole(i, None, Epoch{}, why)
	p.since = m.now
	m.adopt(i, next)
	m.tell = m.tell || m.isOut(next) // no other node knows that this one gave it up
	p.version, p.pass = Version{Complete: true, Epoch: held, Seq: ownerSeq}, to
	p.kept = m.isOut(next)
	// If the next holder has passed the partition on, it keeps the replica itself.
	passed := m.hasNewerHolder(p, next)
	p.keep = !passed && (m.config.Replicas > 0 || m.isOut(next))
	if !p.keep && !m.keepsAll() {
		m.retire(i)
		p.version = Version{}
		m.emit(Forget{i})
	}
}

// adopt notes an epoch that this node has heard of.
func (m *Machine) adopt(i int, e Epoch) {
	if p := &m.parts[i]; e.After(p.last) {
		// A claim that this node would have refused leaves the former owner deciding.
		claimedFromLiveOwner := !e.isHandover() && e.Boot != p.last.Boot && !m.isOut(p.last)
		p.contested = p.contested || claimedFromLiveOwner
		p.followOwner(e)
		p.last = e
	}
}

// settleAll brings every partition closer to where it should be, as far as that is possible now.
func (m *Machine) settleAll() {
	if m.moved || m.owners == nil {
		return // finish computes placement first, and then calls this again
	}
	for i := range m.parts {
		m.settle(i)
	}
}

// settleSome does the same for some partitions, in turn. A change that only time brings can wait for a few
// ticks.
func (m *Machine) settleSome() {
	for range (len(m.parts) + sweep - 1) / sweep {
		m.swept = (m.swept + 1) % len(m.parts)
		m.settle(m.swept)
	}
}

// settle takes the next steps that are possible now for one partition.
func (m *Machine) settle(i int) {
	if m.moved || m.owners == nil {
		return
	}
	p := &m.parts[i]
	for index, r := range p.replicas {
		if r.boot != 0 && !m.usable(r.boot) {
			m.stopReplica(i, index)
			p.dropped = false
		}
	}
	switch {
	case p.role == Holds:
		if p.last.After(p.epoch) && m.isOut(p.last) {
			m.hold(i, p.last.claimed(m.self.Boot), Resumed)
			m.stopReplica(i, 0)
			m.stopReplica(i, 1)
		}
		m.keepReplicas(i)
		m.offer(i)
	case p.awaitsMerge():
		if m.now >= p.deadline {
			m.setRole(i, Holds, p.epoch, Resumed)
		}
	case p.role == Frozen && m.isOut(p.next) && m.hasNewerHolder(p, p.epoch):
		m.yield(i, p.last) // the next holder is out, and never said that it took the partition
	case p.role == Frozen && m.isOut(p.next):
		m.release(i, Yielded) // the next owner has not accepted it
	case p.role == Frozen && !m.paused:
		m.keepReplicas(i)
		m.handOver(i)
	case p.role == Paused && !m.paused:
		m.keepReplicas(i)
		if m.isClaimed(i) {
			m.offer(i)
		}
	}
	m.entrust(i)
	m.volunteer(i)
	m.sendStash(i)
	m.expireStash(i)
	m.routeTo(i)
}

// keepReplicas keeps a replica at the node that should hold the partition, or at the heir if that is this
// node. The previous replica stays until the new one is complete.
func (m *Machine) keepReplicas(i int) {
	p := &m.parts[i]
	owned := m.owner(i) == m.self.Boot
	stays := owned && p.role != Frozen
	want := m.heir(i)
	switch {
	case p.role == Frozen:
		want = p.to
	case !owned:
		want = m.owner(i)
	case m.config.Replicas == 0:
		want = 0
	}
	if want == 0 && stays {
		m.stopReplica(i, 0)
		m.stopReplica(i, 1)
		m.dropOthers(i, 0) // no node has to keep a replica
		return
	}
	if want == 0 || !m.usable(want) {
		return
	}
	at := p.replicaAt(want)
	if at < 0 {
		at = p.spareReplica()
		m.stopReplica(i, at)
		m.startReplica(i, at, want, true)
		if stays {
			p.dropped = false
		}
	}
	if p.replicas[at].done && stays {
		m.stopReplica(i, 1-at)
		m.dropOthers(i, want)
	}
}

// replicaAt returns the index of the replica that a boot keeps, or -1. Boot 0 finds an unused one.
func (p *partition) replicaAt(boot uint64) int {
	for index, r := range p.replicas {
		if r.boot == boot {
			return index
		}
	}
	return -1
}

// spareReplica returns the index of the replica that is needed least.
func (p *partition) spareReplica() int {
	for index, r := range p.replicas {
		if r.boot == 0 {
			return index
		}
	}
	if p.replicas[0].done {
		return 1
	}
	return 0
}

func (m *Machine) startReplica(i, index int, to uint64, whole bool) {
	p := &m.parts[i]
	p.replicas[index] = replica{boot: to, done: !whole}
	m.emit(StartReplica{i, index, to, p.epoch, whole})
}

func (m *Machine) stopReplica(i, index int) {
	p := &m.parts[i]
	if p.replicas[index].boot != 0 {
		m.emit(StopReplica{i, index, p.replicas[index].boot})
		p.replicas[index] = replica{}
	}
}

// dropOthers tells all nodes but the heir to drop their replicas, once.
func (m *Machine) dropOthers(i int, heir uint64) {
	if p := &m.parts[i]; !p.dropped || p.spared != heir {
		p.dropped, p.spared = true, heir
		m.drops[heir] = append(m.drops[heir], Holding{i, p.epoch})
	}
}

// dropAt repeats that to a boot whose stream is new, so it may not have heard it.
func (m *Machine) dropAt(boot uint64) {
	byReplica := map[uint64][]Holding{}
	for i := range m.parts {
		p := &m.parts[i]
		sentDrop := p.role.holds() && p.to == 0 && p.dropped
		if sentDrop && p.replicaAt(boot) < 0 && m.mayDrop(boot, p.spared) {
			byReplica[p.spared] = append(byReplica[p.spared], Holding{i, p.epoch})
		}
	}
	for _, replica := range sorted(byReplica) {
		m.send(boot, m.dropFor(replica, byReplica[replica]))
	}
}

// mayDrop reports whether a boot is told to drop a replica, because another boot keeps one, or none does. A replica that has
// stopped following this node may still be the only one: after a stall, or while all other members seem to be out.
func (m *Machine) mayDrop(boot, keeper uint64) bool {
	if keeper == 0 && m.config.Replicas > 0 {
		return m.members[boot].State != Active
	}
	return boot != keeper
}

// Copied says that a boot has received all buckets of a partition, so its replica is complete.
func (m *Machine) Copied(i int, boot uint64) []Effect {
	if at := m.parts[i].replicaAt(boot); at >= 0 {
		m.parts[i].replicas[at].done = true
		m.settle(i)
	}
	return m.finish()
}

// offer freezes a partition that another node should hold, once that node has a complete replica.
func (m *Machine) offer(i int) {
	p := &m.parts[i]
	to := m.owner(i)
	at := p.replicaAt(to)
	receiverIsReady := m.Hears(to) && at >= 0 && p.replicas[at].done
	if !receiverIsReady || m.now < p.after || m.paused {
		return
	}
	if m.frozen >= maxFrozen {
		m.queued = true
		return
	}
	m.setRole(i, Frozen, p.epoch, Offered)
	m.frozen++
	p.to = to
	p.next = newest(p.epoch, p.next).handed(to)
	p.offered = false
	m.handOver(i)
}

// offerQueued does so for partitions that had to wait since too many were being handed over.
func (m *Machine) offerQueued() {
	m.thawed = false
	if !m.queued || m.moved || m.owners == nil {
		return
	}
	m.queued = false
	for i := range m.parts {
		misplaced := m.parts[i].role == Holds && m.owner(i) != m.self.Boot
		if misplaced || m.isClaimed(i) {
			m.offer(i)
			if m.queued {
				return
			}
		}
	}
}

// handOver sends the handover of a frozen partition. It does so once on each stream, since the one before may
// not have arrived.
func (m *Machine) handOver(i int) {
	p := &m.parts[i]
	if at := p.replicaAt(p.to); p.offered || at < 0 || !p.replicas[at].done {
		return
	}
	p.offered = true
	h := m.offers[p.to]
	if h == nil {
		h = &Handover{Members: m.list()}
		m.offers[p.to] = h
	}
	h.Parts = append(h.Parts, Holding{i, p.next})
	h.From = append(h.From, p.epoch)
}

// routeTo says where checks of a partition go: to the holder, or to the node that should hold it if no holder
// is known.
func (m *Machine) routeTo(i int) {
	p := &m.parts[i]
	r := Route{Partition: i, To: m.owner(i), Epoch: p.last}
	switch {
	case p.role.holds():
		r.To = m.self.Boot
	case p.last.Boot != m.self.Boot && !m.isOut(p.last):
		r.To = p.last.Boot
	}
	if r != p.route {
		p.route = r
		m.emit(r)
	}
}

// Wanted says that a check needs a partition that should be held here and is not. It is then claimed at once.
func (m *Machine) Wanted(i int) []Effect {
	placedHere := m.owners != nil && m.owner(i) == m.self.Boot
	if p := &m.parts[i]; p.role == None && !p.wanted && placedHere {
		p.wanted = true
		m.tendClaims()
	}
	return m.finish()
}

// Learn says that another node has named the holder of a partition, by its epoch.
func (m *Machine) Learn(i int, e Epoch) []Effect {
	if e.After(m.parts[i].last) && !m.parts[i].role.holds() {
		m.adopt(i, e)
		m.settle(i)
	}
	return m.finish()
}

// TakesCopy reports whether buckets that a holder has sent go into the replica here, and notes its new
// version. start says that the holder begins to send all buckets. end says that the replica then has every
// change up to number seq.
func (m *Machine) TakesCopy(from uint64, i int, e Epoch, seq uint64, start, end bool) bool {
	x, p := m.members[from], &m.parts[i]
	if x == nil || !x.in || p.role.holds() || p.last.After(e) {
		return false
	}
	x.heard = m.now
	m.adopt(i, e)
	if start {
		m.outOfOrder(i)
		p.pass = from
		p.kept = false
		p.entrusted = false
	}
	switch {
	case p.pass != from:
		return false
	case end:
		p.version = Version{Complete: true, Epoch: e, Seq: seq}
		x.progressed = m.now
		p.backup = m.self.Boot
	case !p.version.Complete:
		p.version = Version{Epoch: e, Seq: seq}
	}
	return true
}

// A replica can be kept in order: see package bucket. It is then up to date with whatever its holder has told
// this node last, so that nothing need be noted for each partition that changes.

// InOrder says that this node has put a replica in order, after TakesCopy has agreed to it.
func (m *Machine) InOrder(i int) { m.parts[i].inOrder = true }

// Told says that the replicas in order from a boot have every change up to number seq.
func (m *Machine) Told(from, seq uint64) {
	if x := m.members[from]; x != nil {
		x.heard, x.told = m.now, seq
	}
}

// Broken says that a replica from a boot has got out of order. It lacks changes until the boot begins to send
// all buckets again.
func (m *Machine) Broken(from uint64, i int) {
	if p := &m.parts[i]; p.inOrder && p.pass == from {
		m.outOfOrder(i)
		p.pass, p.version.Complete = 0, false
	}
}

// outOfOrder fixes the version of a replica. What Told reports from now on does not count for it.
func (m *Machine) outOfOrder(i int) {
	p := &m.parts[i]
	p.version, p.inOrder = m.copyOf(p), false
}

// allOutOfOrder says so for all replicas from a boot, since its stream has ended.
func (m *Machine) allOutOfOrder(boot uint64) {
	for i := range m.parts {
		if p := &m.parts[i]; p.inOrder && p.pass == boot {
			m.outOfOrder(i)
		}
	}
}

// copyOf returns the version of the replica that this node keeps.
func (m *Machine) copyOf(p *partition) Version {
	v := p.version
	if x := m.members[p.pass]; p.inOrder && x != nil && v.Complete {
		v.Seq = max(v.Seq, x.told)
	}
	return v
}

// waitsFor says how many partitions an active node still has to come to hold before it is ready, or "".
func (m *Machine) waitsFor() string {
	missing, placed := 0, 0
	for i := range m.parts {
		if m.owner(i) != m.self.Boot {
			continue
		}
		placed++
		if !m.parts[i].role.holds() && !m.isWithheld(i) {
			missing++
		}
	}
	if missing == 0 {
		return ""
	}
	if reason := m.gathersFor(); reason != "" {
		return reason
	}
	return fmt.Sprintf("waiting for %d of %d partitions", missing, placed)
}
