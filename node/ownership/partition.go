package ownership

import "fmt"

// setRole changes this node's role for a partition, and clears the state that belonged to the previous role.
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

// becomeOwner makes this node the owner of a partition in a new epoch, and queues the announcement.
func (m *Machine) becomeOwner(i int, e Epoch, why Cause) {
	p := &m.parts[i]
	m.setRole(i, Holds, e, why)
	p.latest, p.dropSent = e, false
	p.replicaBoot = m.self.Boot // if another node takes over, this node's buckets will serve as the replica
	m.announcements = append(m.announcements, Holding{i, e})
}

// finishHandover ends this node's ownership of a partition that it has offered to another node, and turns its buckets
// into a replica. Either the next owner has accepted the partition, or the next owner has failed and this node has the
// best replica.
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
	// If the next owner has failed, it cannot announce the handover, so this node must broadcast that it gave the partition up.
	m.helloPending = m.helloPending || m.isOwnerOffline(next)
	p.version, p.source = Version{Complete: true, Epoch: ownEpoch, Seq: ownerSeq}, to
	p.mayBeAhead = m.isOwnerOffline(next)
	// If the receiver has already passed the partition on to a third node, the receiver keeps the replica. The local one is not needed.
	passedOn := m.hasNewerOwner(p, next)
	p.awaitsDrop = !passedOn && (m.config.Replicas > 0 || m.isOwnerOffline(next))
	if !p.awaitsDrop && !m.retainsReplicas() {
		m.retireReplica(i)
		p.version = Version{}
		m.emit(Forget{i})
	}
}

// observeEpoch records an epoch of a partition, if it is newer than the latest known one.
func (m *Machine) observeEpoch(i int, e Epoch) {
	if p := &m.parts[i]; e.After(p.latest) {
		// Detect a takeover from an owner that this node still considers running. This node would have voted against it, and the
		// former owner may still be deciding checks.
		claimedFromLiveOwner := !e.isHandover() && e.Boot != p.latest.Boot && !m.isOwnerOffline(p.latest)
		p.contested = p.contested || claimedFromLiveOwner
		p.trackReplicaNode(e)
		p.latest = e
	}
}

// reconcileAll calls reconcile for every partition.
func (m *Machine) reconcileAll() {
	if m.placementStale || m.intendedOwners == nil {
		return // finish first recomputes the intended owners, and then calls this again
	}
	for i := range m.parts {
		m.reconcile(i)
	}
}

// reconcileSome reconciles the next few partitions, round robin. Steps that depend only on time can wait for a few
// ticks, so a tick need not visit all partitions.
func (m *Machine) reconcileSome() {
	for range (len(m.parts) + sweepTicks - 1) / sweepTicks {
		m.sweepCursor = (m.sweepCursor + 1) % len(m.parts)
		m.reconcile(m.sweepCursor)
	}
}

// reconcile moves one partition towards its intended state: it takes whichever steps of replication, handover, merging
// and routing are possible now.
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
		m.offer(i, maxFrozen)
	case p.awaitsMerge():
		if m.now >= p.mergeDeadline {
			m.setRole(i, Holds, p.epoch, Resumed)
		}
	case p.role == Frozen && m.isOwnerOffline(p.nextEpoch) && m.hasNewerOwner(p, p.epoch):
		m.stepDown(i, p.latest) // the next owner failed without responding, and a third node owns the partition
	case p.role == Frozen && m.isOwnerOffline(p.nextEpoch):
		m.finishHandover(i, Yielded) // the next owner failed without responding to the handover
	case p.role == Frozen && !m.stalled:
		m.maintainReplicas(i)
		m.sendHandover(i)
	case p.role == Paused && !m.stalled:
		m.maintainReplicas(i)
		if m.isClaimed(i) {
			m.offer(i, maxFrozen)
		}
	}
	m.stashBeforeLeaving(i)
	m.stashUnrequested(i)
	m.sendStash(i)
	m.expireStash(i)
	m.updateRoute(i)
}

// maintainReplicas replicates an owned partition to the right node: to the next owner if the partition has to move, or
// else to its replica node. The previous replica is kept until the new one is complete.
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

// replicaAt returns the index in p.replicas of the replica on a member, or -1. A boot of 0 finds an unused entry.
func (p *partition) replicaAt(boot uint64) int {
	for index, r := range p.replicas {
		if r.boot == boot {
			return index
		}
	}
	return -1
}

// spareReplica returns the index in p.replicas to use for a new replica: an unused entry, or else preferably an
// incomplete one.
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

// dropOtherReplicas tells all members to drop their replicas of the partition, except the exempt one, which stores the
// current replica. It does nothing if they have already been told.
func (m *Machine) dropOtherReplicas(i int, exempt uint64) {
	if p := &m.parts[i]; !p.dropSent || p.dropExempt != exempt {
		p.dropSent, p.dropExempt = true, exempt
		m.drops[exempt] = append(m.drops[exempt], Holding{i, p.epoch})
	}
}

// resendDrops repeats earlier instructions to drop replicas to a member whose stream has just opened, since it may have
// missed them.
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

// mayDrop reports whether a member may be told to drop its replica. exempt is the member with the current replica, or 0 if there is
// none. With 0, active members keep their replicas unless replication is off: after a stall of this process, or while all other
// members seem to have failed, a stale replica may be the only one.
func (m *Machine) mayDrop(boot, exempt uint64) bool {
	if exempt == 0 && m.config.Replicas > 0 {
		return m.members[boot].State != Active
	}
	return boot != exempt
}

// Copied records that a member has received all buckets of a partition, so its replica is complete.
func (m *Machine) Copied(i int, boot uint64) []Effect {
	if at := m.parts[i].replicaAt(boot); at >= 0 {
		m.parts[i].replicas[at].complete = true
		m.reconcile(i)
	}
	return m.finish()
}

// offer starts the handover of a partition to its intended owner, once that node has a complete replica. The partition's checks
// then wait for the response. The argument most limits concurrent handovers; at that limit, this one is queued.
func (m *Machine) offer(i, most int) {
	p := &m.parts[i]
	to := m.intendedOwner(i)
	at := p.replicaAt(to)
	receiverIsReady := m.Hears(to) && at >= 0 && p.replicas[at].complete
	if !receiverIsReady || m.now < p.retryAt || m.stalled {
		return
	}
	if m.frozen >= most {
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

// offerQueued starts the handovers that had to wait because too many (maxFrozen) were in progress.
func (m *Machine) offerQueued() {
	m.handoverEnded = false
	if !m.handoverQueued || m.placementStale || m.intendedOwners == nil {
		return
	}
	m.handoverQueued = false
	most := maxFrozen
	if m.config.IsEmpty != nil && m.config.IsEmpty() {
		most = maxFrozenIfEmpty
	}
	for i := range m.parts {
		misplaced := m.parts[i].role == Holds && m.intendedOwner(i) != m.self.Boot
		if misplaced || m.isClaimed(i) {
			m.offer(i, most)
			if m.handoverQueued {
				return
			}
		}
	}
}

// sendHandover queues the Handover message for a partition that is being handed over. It is sent once per stream, since
// a message on an earlier stream may have been lost.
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

// updateRoute emits a Route if the destination of a partition's checks has changed. They go to the owner, or to the
// intended owner if no running owner is known.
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

// Wanted records that a check is waiting for a partition that this node should own but does not. The node then asks to
// take the partition over without the usual claimDelay.
func (m *Machine) Wanted(i int) []Effect {
	placedHere := m.intendedOwners != nil && m.intendedOwner(i) == m.self.Boot
	if p := &m.parts[i]; p.role == None && !p.wanted && placedHere {
		p.wanted = true
		m.advanceClaims()
	}
	return m.finish()
}

// Learn records an epoch of a partition, and so its owner, that another node has reported.
func (m *Machine) Learn(i int, e Epoch) []Effect {
	if e.After(m.parts[i].latest) && !m.parts[i].role.owns() {
		m.observeEpoch(i, e)
		m.reconcile(i)
	}
	return m.finish()
}

// TakesCopy reports whether buckets that an owner has sent should be applied to the local replica, and if so updates
// the replica's version. start is true if the owner is beginning a transfer of all buckets. end is true if the replica
// then has every change up to the sequence number seq.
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

// A replica can follow its owner's journal, a single stream of changes for many partitions (package bucket calls such a
// replica "in order"). Its version is then the last sequence number of that journal, so the machine needs no update for
// each partition that changes.

// InOrder records that the local replica of a partition now follows its owner's journal of changes. TakesCopy must have
// accepted the replica first.
func (m *Machine) InOrder(i int) { m.parts[i].journaled = true }

// Told records that all local replicas that follow a member's journal (its stream of bucket changes) have every change
// up to the sequence number seq.
func (m *Machine) Told(from, seq uint64) {
	if x := m.members[from]; x != nil {
		x.lastSeen, x.journalSeq = m.now, seq
	}
}

// Broken records that a local replica has missed one of the bucket changes that a member streams to it. It is
// incomplete until that member sends all buckets again.
func (m *Machine) Broken(from uint64, i int) {
	if p := &m.parts[i]; p.journaled && p.source == from {
		m.stopJournal(i)
		p.source, p.version.Complete = 0, false
	}
}

// stopJournal detaches the local replica from its owner's journal, the stream of bucket changes. The replica keeps its
// current version, which later calls of Told no longer advance.
func (m *Machine) stopJournal(i int) {
	p := &m.parts[i]
	p.version, p.journaled = m.replicaVersion(p), false
}

// stopJournals calls stopJournal for all replicas that receive their changes from a member, because its stream has
// ended.
func (m *Machine) stopJournals(boot uint64) {
	for i := range m.parts {
		if p := &m.parts[i]; p.journaled && p.source == boot {
			m.stopJournal(i)
		}
	}
}

// replicaVersion returns the version of the local replica, including the changes that its owner has streamed since the
// full transfer.
func (m *Machine) replicaVersion(p *partition) Version {
	v := p.version
	if x := m.members[p.source]; p.journaled && x != nil && v.Complete {
		v.Seq = max(v.Seq, x.journalSeq)
	}
	return v
}

// partitionWaitReason returns a readiness message that says how many partitions an active node has yet to take over, or
// "" if it has them all.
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
