package ownership

import "fmt"

// setRole changes the role of this node for a partition, and resets what belonged to the role before.
func (m *Machine) setRole(i int, r Role, e Epoch, why Cause) {
	p := &m.parts[i]
	if p.role == Frozen && p.nextOwner != 0 {
		m.frozen--
		m.handoverEnded = true
	}
	p.role = r
	p.epoch = e
	p.nextOwner = 0
	p.claim = nil
	p.fetchFrom = 0
	if r == Holds {
		p.version = Version{}
		p.source = 0
		p.journaled = false
		p.awaitsDrop = false
		p.mayBeAhead = false
		p.wanted = false
		p.mergeDeadline = 0
	}
	m.emit(SetRole{i, r, e, why})
}

// hold makes this node the holder of a partition, in a new epoch.
func (m *Machine) becomeOwner(i int, e Epoch, why Cause) {
	p := &m.parts[i]
	m.setRole(i, Holds, e, why)
	p.latest, p.dropSent = e, false
	p.replicaBoot = m.self.Boot // for the time after this term
	m.announcements = append(m.announcements, Holding{i, e})
}

// release turns the buckets of a partition that was handed over into a replica. The next holder has them, or
// it is out and this node has the best replica.
func (m *Machine) finishHandover(i int, why Cause) {
	p := &m.parts[i]
	next := p.nextEpoch
	to := p.nextOwner
	ownEpoch := p.epoch
	m.stopReplica(i, 0)
	m.stopReplica(i, 1)
	m.setRole(i, None, Epoch{}, why)
	p.waitingSince = m.now
	m.observeEpoch(i, next)
	m.helloPending = m.helloPending || m.isOwnerOffline(next) // no other node knows that this one gave it up
	p.version, p.source = Version{Complete: true, Epoch: ownEpoch, Seq: ownerSeq}, to
	p.mayBeAhead = m.isOwnerOffline(next)
	// If the next holder has passed the partition on, it keeps the replica itself.
	passedOn := m.hasNewerOwner(p, next)
	p.awaitsDrop = !passedOn && (m.config.Replicas > 0 || m.isOwnerOffline(next))
	if !p.awaitsDrop && !m.retainsReplicas() {
		m.retireReplica(i)
		p.version = Version{}
		m.emit(Forget{i})
	}
}

// adopt notes an epoch that this node has heard of.
func (m *Machine) observeEpoch(i int, e Epoch) {
	if p := &m.parts[i]; e.After(p.latest) {
		// A claim that this node would have refused leaves the former owner deciding.
		claimedFromLiveOwner := !e.isHandover() && e.Boot != p.latest.Boot && !m.isOwnerOffline(p.latest)
		p.contested = p.contested || claimedFromLiveOwner
		p.trackReplicaNode(e)
		p.latest = e
	}
}

// settleAll brings every partition closer to where it should be, as far as that is possible now.
func (m *Machine) reconcileAll() {
	if m.placementStale || m.intendedOwners == nil {
		return // finish computes placement first, and then calls this again
	}
	for i := range m.parts {
		m.reconcile(i)
	}
}

// settleSome does the same for some partitions, in turn. A change that only time brings can wait for a few
// ticks.
func (m *Machine) reconcileSome() {
	for range (len(m.parts) + sweepTicks - 1) / sweepTicks {
		m.sweepCursor = (m.sweepCursor + 1) % len(m.parts)
		m.reconcile(m.sweepCursor)
	}
}

// settle takes the next steps that are possible now for one partition.
func (m *Machine) reconcile(i int) {
	if m.placementStale || m.intendedOwners == nil {
		return
	}
	p := &m.parts[i]
	for index, r := range p.replicas {
		if r.boot != 0 && !m.canSendTo(r.boot) {
			m.stopReplica(i, index)
			p.dropSent = false
		}
	}
	switch {
	case p.role == Holds:
		if p.latest.After(p.epoch) && m.isOwnerOffline(p.latest) {
			m.becomeOwner(i, p.latest.afterClaim(m.self.Boot), Resumed)
			m.stopReplica(i, 0)
			m.stopReplica(i, 1)
		}
		m.maintainReplicas(i)
		m.offer(i)
	case p.awaitsMerge():
		if m.now >= p.mergeDeadline {
			m.setRole(i, Holds, p.epoch, Resumed)
		}
	case p.role == Frozen && m.isOwnerOffline(p.nextEpoch) && m.hasNewerOwner(p, p.epoch):
		m.stepDown(i, p.latest) // the next holder is out, and never said that it took the partition
	case p.role == Frozen && m.isOwnerOffline(p.nextEpoch):
		m.finishHandover(i, Yielded) // the next owner has not accepted it
	case p.role == Frozen && !m.stalled:
		m.maintainReplicas(i)
		m.sendHandover(i)
	case p.role == Paused && !m.stalled:
		m.maintainReplicas(i)
		if m.isClaimed(i) {
			m.offer(i)
		}
	}
	m.stashBeforeLeaving(i)
	m.stashUnrequested(i)
	m.sendStash(i)
	m.expireStash(i)
	m.updateRoute(i)
}

// keepReplicas keeps a replica at the node that should hold the partition, or at the heir if that is this
// node. The previous replica stays until the new one is complete.
func (m *Machine) maintainReplicas(i int) {
	p := &m.parts[i]
	placedHere := m.intendedOwner(i) == m.self.Boot
	stays := placedHere && p.role != Frozen
	want := m.replicaNode(i)
	switch {
	case p.role == Frozen:
		want = p.nextOwner
	case !placedHere:
		want = m.intendedOwner(i)
	case m.config.Replicas == 0:
		want = 0
	}
	if want == 0 && stays {
		m.stopReplica(i, 0)
		m.stopReplica(i, 1)
		m.dropOtherReplicas(i, 0) // no node has to keep a replica
		return
	}
	if want == 0 || !m.canSendTo(want) {
		return
	}
	at := p.replicaAt(want)
	if at < 0 {
		at = p.spareReplica()
		m.stopReplica(i, at)
		m.startReplica(i, at, want, true)
		if stays {
			p.dropSent = false
		}
	}
	if p.replicas[at].complete && stays {
		m.stopReplica(i, 1-at)
		m.dropOtherReplicas(i, want)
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
	if p.replicas[0].complete {
		return 1
	}
	return 0
}

func (m *Machine) startReplica(i, index int, to uint64, whole bool) {
	p := &m.parts[i]
	p.replicas[index] = replica{boot: to, complete: !whole}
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
func (m *Machine) dropOtherReplicas(i int, exempt uint64) {
	if p := &m.parts[i]; !p.dropSent || p.dropExempt != exempt {
		p.dropSent, p.dropExempt = true, exempt
		m.drops[exempt] = append(m.drops[exempt], Holding{i, p.epoch})
	}
}

// dropAt repeats that to a boot whose stream is new, so it may not have heard it.
func (m *Machine) resendDrops(boot uint64) {
	byReplica := map[uint64][]Holding{}
	for i := range m.parts {
		p := &m.parts[i]
		sentDrop := p.role.owns() && p.nextOwner == 0 && p.dropSent
		if sentDrop && p.replicaAt(boot) < 0 && m.mayDrop(boot, p.dropExempt) {
			byReplica[p.dropExempt] = append(byReplica[p.dropExempt], Holding{i, p.epoch})
		}
	}
	for _, replica := range sortedKeys(byReplica) {
		m.send(boot, m.dropFor(replica, byReplica[replica]))
	}
}

// mayDrop reports whether a boot is told to drop a replica, because another boot keeps one, or none does. A replica that has
// stopped following this node may still be the only one: after a stall, or while all other members seem to be out.
func (m *Machine) mayDrop(boot, exempt uint64) bool {
	if exempt == 0 && m.config.Replicas > 0 {
		return m.members[boot].State != Active
	}
	return boot != exempt
}

// Copied says that a boot has received all buckets of a partition, so its replica is complete.
func (m *Machine) Copied(i int, boot uint64) []Effect {
	if at := m.parts[i].replicaAt(boot); at >= 0 {
		m.parts[i].replicas[at].complete = true
		m.reconcile(i)
	}
	return m.finish()
}

// offer freezes a partition that another node should hold, once that node has a complete replica.
func (m *Machine) offer(i int) {
	p := &m.parts[i]
	to := m.intendedOwner(i)
	at := p.replicaAt(to)
	receiverIsReady := m.Hears(to) && at >= 0 && p.replicas[at].complete
	if !receiverIsReady || m.now < p.retryAt || m.stalled {
		return
	}
	if m.frozen >= maxFrozen {
		m.handoverQueued = true
		return
	}
	m.setRole(i, Frozen, p.epoch, Offered)
	m.frozen++
	p.nextOwner = to
	p.nextEpoch = newest(p.epoch, p.nextEpoch).afterHandover(to)
	p.offered = false
	m.sendHandover(i)
}

// offerQueued does so for partitions that had to wait since too many were being handed over.
func (m *Machine) offerQueued() {
	m.handoverEnded = false
	if !m.handoverQueued || m.placementStale || m.intendedOwners == nil {
		return
	}
	m.handoverQueued = false
	for i := range m.parts {
		misplaced := m.parts[i].role == Holds && m.intendedOwner(i) != m.self.Boot
		if misplaced || m.isClaimed(i) {
			m.offer(i)
			if m.handoverQueued {
				return
			}
		}
	}
}

// handOver sends the handover of a frozen partition. It does so once on each stream, since the one before may
// not have arrived.
func (m *Machine) sendHandover(i int) {
	p := &m.parts[i]
	if at := p.replicaAt(p.nextOwner); p.offered || at < 0 || !p.replicas[at].complete {
		return
	}
	p.offered = true
	h := m.offers[p.nextOwner]
	if h == nil {
		h = &Handover{Members: m.memberList()}
		m.offers[p.nextOwner] = h
	}
	h.Parts = append(h.Parts, Holding{i, p.nextEpoch})
	h.From = append(h.From, p.epoch)
}

// routeTo says where checks of a partition go: to the holder, or to the node that should hold it if no holder
// is known.
func (m *Machine) updateRoute(i int) {
	p := &m.parts[i]
	r := Route{Partition: i, To: m.intendedOwner(i), Epoch: p.latest}
	switch {
	case p.role.owns():
		r.To = m.self.Boot
	case p.latest.Boot != m.self.Boot && !m.isOwnerOffline(p.latest):
		r.To = p.latest.Boot
	}
	if r != p.route {
		p.route = r
		m.emit(r)
	}
}

// Wanted says that a check needs a partition that should be held here and is not. It is then claimed at once.
func (m *Machine) Wanted(i int) []Effect {
	placedHere := m.intendedOwners != nil && m.intendedOwner(i) == m.self.Boot
	if p := &m.parts[i]; p.role == None && !p.wanted && placedHere {
		p.wanted = true
		m.advanceClaims()
	}
	return m.finish()
}

// Learn says that another node has named the holder of a partition, by its epoch.
func (m *Machine) Learn(i int, e Epoch) []Effect {
	if e.After(m.parts[i].latest) && !m.parts[i].role.owns() {
		m.observeEpoch(i, e)
		m.reconcile(i)
	}
	return m.finish()
}

// TakesCopy reports whether buckets that a holder has sent go into the replica here, and notes its new
// version. start says that the holder begins to send all buckets. end says that the replica then has every
// change up to number seq.
func (m *Machine) TakesCopy(from uint64, i int, e Epoch, seq uint64, start, end bool) bool {
	x, p := m.members[from], &m.parts[i]
	if x == nil || !x.inbound || p.role.owns() || p.latest.After(e) {
		return false
	}
	x.lastSeen = m.now
	m.observeEpoch(i, e)
	if start {
		m.stopJournal(i)
		p.source = from
		p.mayBeAhead = false
		p.stashedOnLeave = false
	}
	switch {
	case p.source != from:
		return false
	case end:
		p.version = Version{Complete: true, Epoch: e, Seq: seq}
		x.lastProgressAt = m.now
		p.replicaBoot = m.self.Boot
	case !p.version.Complete:
		p.version = Version{Epoch: e, Seq: seq}
	}
	return true
}

// A replica can be kept in order: see package bucket. It is then up to date with whatever its holder has told
// this node last, so that nothing need be noted for each partition that changes.

// InOrder says that this node has put a replica in order, after TakesCopy has agreed to it.
func (m *Machine) InOrder(i int) { m.parts[i].journaled = true }

// Told says that the replicas in order from a boot have every change up to number seq.
func (m *Machine) Told(from, seq uint64) {
	if x := m.members[from]; x != nil {
		x.lastSeen, x.journalSeq = m.now, seq
	}
}

// Broken says that a replica from a boot has got out of order. It lacks changes until the boot begins to send
// all buckets again.
func (m *Machine) Broken(from uint64, i int) {
	if p := &m.parts[i]; p.journaled && p.source == from {
		m.stopJournal(i)
		p.source, p.version.Complete = 0, false
	}
}

// outOfOrder fixes the version of a replica. What Told reports from now on does not count for it.
func (m *Machine) stopJournal(i int) {
	p := &m.parts[i]
	p.version, p.journaled = m.replicaVersion(p), false
}

// allOutOfOrder says so for all replicas from a boot, since its stream has ended.
func (m *Machine) stopJournals(boot uint64) {
	for i := range m.parts {
		if p := &m.parts[i]; p.journaled && p.source == boot {
			m.stopJournal(i)
		}
	}
}

// copyOf returns the version of the replica that this node keeps.
func (m *Machine) replicaVersion(p *partition) Version {
	v := p.version
	if x := m.members[p.source]; p.journaled && x != nil && v.Complete {
		v.Seq = max(v.Seq, x.journalSeq)
	}
	return v
}

// waitsFor says how many partitions an active node still has to come to hold before it is ready, or "".
func (m *Machine) partitionWaitReason() string {
	missing, placed := 0, 0
	for i := range m.parts {
		if m.intendedOwner(i) != m.self.Boot {
			continue
		}
		placed++
		if !m.parts[i].role.owns() && !m.isWithheld(i) {
			missing++
		}
	}
	if missing == 0 {
		return ""
	}
	if reason := m.nodeWaitReason(); reason != "" {
		return reason
	}
	return fmt.Sprintf("waiting for %d of %d partitions", missing, placed)
}
