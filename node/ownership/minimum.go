package ownership

import (
	"slices"
	"time"
)

// With Config.MinNodes above half of the cluster, only one side of a network partition goes on deciding. This is no
// consensus: a node needs up to a second to notice that it is in the minority, and nothing is agreed on disk.
//
// A node below the minimum pauses its partitions, claims none, and offers only those that a deciding node claims. So a
// minority makes no new epochs, and its stale buckets cannot outbid those of the majority. Its replicas are still kept up to
// date.
//
// Reaching enough members is not sufficient to resume, since a network can heal link by link. The node first holds a roll
// call: it sends each member an Ask without partitions, which every release answers. A member's Answer arrives after its
// announcements of newer owners, and lists the members that it reaches. If one of those is out here, that one may own a
// partition, so the node stays paused.
//
// Nodes join and leave below the minimum too, or ordered starts and full stops would hang. A leaving node then hands
// nothing over. It completes a replica of each of its partitions at the next owner, and sends that node the replicas
// whose owner is out as a stash.

// minimum is what a Machine knows for Config.MinNodes.
type minimum struct {
	belowMin      bool          // this node decides nothing
	confirmRound  uint64        // number of the Ask of the current roll call, or 0
	confirmSentAt time.Duration // when that was last sent
	healthySize   int           // the number of nodes before any that were lost just now
	healthyAt     time.Duration // when there were that many
}

// BelowMinNodes reports whether this node has stopped deciding because of Config.MinNodes. It then also returns the size
// of the cluster when it was last healthy.
func (m *Machine) BelowMinNodes() (below bool, healthy int) {
	if !m.belowMin {
		return false, 0
	}
	return true, max(m.healthySize, m.config.MinNodes)
}

// Reached returns how many members have exchanged messages with this node in both directions within the last second,
// itself included.
func (m *Machine) Reached() int {
	return m.countMembers(func(x *member) bool { return m.now < x.ackValidUntil && m.now-x.lastSeen < silenceTimeout })
}

// countMembers counts this node, and the members that match and are not out.
func (m *Machine) countMembers(matches func(*member) bool) int {
	n := 1
	for _, x := range m.members {
		if !x.offline && x.State != Left && matches(x) {
			n++
		}
	}
	return n
}

func (m *Machine) hasMinimum() bool { return m.config.MinNodes > 1 }

// watchMinimum pauses this node when it falls below the minimum, and resumes it after a roll call.
func (m *Machine) enforceMinNodes() {
	if !m.hasMinimum() {
		return
	}
	lossIsPermanent := !m.belowMin && m.now-m.healthyAt >= unreachableTimeout
	if n := len(m.placed); n >= m.healthySize || lossIsPermanent {
		m.healthySize, m.healthyAt = n, m.now
	}
	switch {
	case m.belowMin:
		if m.confirmMinNodes() {
			m.belowMin = false
			m.unpause()
		}
	case m.stalled && m.now-m.stalledAt < silenceTimeout: // its streams are being opened again
	case m.stalled || m.Reached() < m.config.MinNodes:
		m.belowMin = true
		m.confirmRound = 0
		m.placementStale = true
		for i := range m.parts {
			m.pause(i)
		}
	}
}

// callRoll reports whether this node may decide again as far as the minimum is concerned. It asks the members that have
// not confirmed that yet.
func (m *Machine) confirmMinNodes() bool {
	if !m.hasMinimum() {
		return true
	}
	if m.Reached() < m.config.MinNodes {
		m.confirmRound = 0
		return false
	}
	due := m.confirmRound == 0 || m.now-m.confirmSentAt >= resendInterval
	if m.confirmRound == 0 {
		m.lastClaimNumber++
		m.confirmRound = m.lastClaimNumber
	}
	complete := true
	for _, boot := range m.sortedBoots {
		x := m.members[boot]
		confirmed := x.confirmedRound == m.confirmRound && x.inbound && m.now-x.lastSeen < silenceTimeout
		if !x.ownsNothing() && !confirmed {
			complete = false
			if due {
				m.confirmSentAt = m.now
				m.send(boot, Ask{Claim: m.confirmRound, Members: m.memberList()})
			}
		}
	}
	return complete
}

// answeredRoll takes an answer to the roll call.
func (m *Machine) handleConfirmation(from *member, a Answer) {
	offlineHere := func(named Member) bool {
		x := m.members[named.Boot]
		return x != nil && x.offline && x.State != Left && x.State != Joining
	}
	from.confirmedRound = a.Claim
	if slices.ContainsFunc(a.Members, offlineHere) {
		from.confirmedRound = 0
	}
}

// overlooksOwner reports whether a claim comes from a node that does not reach the node that should own the partition.
// Both may be claiming it, and neither would hear of the other while the link between them is broken.
func (m *Machine) overlooksOwner(i int, a Ask) bool {
	isPlaced := m.intendedOwners != nil && m.intendedOwner(i) != 0
	if !m.hasMinimum() || !isPlaced || !m.isOwnerOffline(m.parts[i].latest) {
		return false
	}
	return !slices.ContainsFunc(a.Members, func(x Member) bool { return x.Boot == m.intendedOwner(i) })
}

// noteClaim offers a paused partition to the node that should own it, which has claimed it. Only a node above its own minimum
// claims. While the minimum is lowered node by node, that node would otherwise never become ready.
func (m *Machine) offerToClaimant(i int, from *member) {
	fromIntendedOwner := m.intendedOwners != nil && m.intendedOwner(i) == from.Boot
	if p := &m.parts[i]; m.belowMin && p.role == Paused && fromIntendedOwner {
		p.claimant, p.claimExpiry = from.Boot, m.now+silenceTimeout
		m.reconcile(i)
	}
}

// isClaimed reports whether a paused partition may be offered, since its next owner has just claimed it.
func (m *Machine) isClaimed(i int) bool {
	p := &m.parts[i]
	current := p.latest == p.epoch && m.now >= p.mergeDeadline // no newer owner, and no stash is awaited
	offerable := p.role == Paused && current && m.self.State == Active
	return offerable && p.claimant == m.intendedOwner(i) && m.now < p.claimExpiry
}

// awaitsRoll reports whether a joining node knows enough members to get above the minimum soon. If it became active
// before, it would refuse its partitions and report ready without them.
func (m *Machine) awaitsConfirmation() bool {
	return m.belowMin && m.countMembers(func(*member) bool { return true }) >= m.config.MinNodes
}

// retreats reports whether this node is leaving below the minimum.
func (m *Machine) leavingBelowMin() bool { return m.belowMin && m.self.State >= Leaving }

// entrust stashes a replica of a retreating node that may be the last one, since its owner is out.
// It also gives up a paused partition that has a newer epoch, since other nodes ignore replicas of an older one.
// Any leaving node stashes a replica that may have more than its owner, unless the whole cluster stops.
func (m *Machine) stashBeforeLeaving(i int) {
	p := &m.parts[i]
	if m.leavingBelowMin() && p.role == Paused && p.latest.After(p.epoch) {
		m.stepDown(i, p.latest)
	}
	if m.leavingBelowMin() && !p.stashedOnLeave && m.hasOrphanedReplica(p) {
		p.stashedOnLeave, p.mayBeAhead = true, true
	}
	leavesOthersBehind := m.self.State >= Leaving && len(m.placed) > 0
	handsOver := m.leavingBelowMin() || leavesOthersBehind
	if handsOver && p.mayBeAhead && p.role == None {
		m.retireReplica(i)
	}
}

// hasOrphanedReplica reports whether this node stores a replica of a partition whose owner is offline, and is not
// claiming that partition.
func (m *Machine) hasOrphanedReplica(p *partition) bool {
	return p.role == None && p.hasReplica() && m.isOwnerOffline(p.latest)
}

// shelter adds the stash of a partition without an owner to the replica here, so that a claim finds it.
func (m *Machine) mergeStashIntoReplica(i int) {
	if p := &m.parts[i]; m.hasMinimum() && p.role == None && m.isOwnerOffline(p.latest) && !p.version.Complete {
		p.version, p.mayBeAhead = Version{Epoch: p.latest, Seq: max(p.version.Seq, 1)}, true
		m.emit(MergeStash{i})
	}
}

// secured reports whether other nodes have all that a retreating node has of a partition.
func (m *Machine) isSafeElsewhere(i int) bool {
	p := &m.parts[i]
	at := p.replicaAt(m.intendedOwner(i))
	replicated := p.role == Paused && at >= 0 && p.replicas[at].complete
	return !p.hasStash() && (!p.role.owns() || replicated)
}
