package ownership

import (
	"slices"
	"time"
)

// If Config.MinNodes is more than half of the cluster, only one side of a network partition keeps deciding checks. This
// is not a consensus protocol: a node needs up to a second to notice that it is in the minority, and no agreement is
// stored on disk.
//
// A node that reaches fewer members is "below the minimum". It stops deciding checks, takes over no partitions, and
// hands over only those that a node above its own minimum asks for. So a minority creates no new epochs, and its stale
// buckets cannot win against those of the majority. It still keeps its replicas up to date.
//
// Reaching enough members is not sufficient to resume, since a network can heal link by link. The node first runs a
// confirmation round: it sends each member an Ask without partitions, to which every release responds. A member's
// Answer arrives after its announcements of newer owners, and lists the members that it reaches. If this node considers
// one of those failed, that member may own a partition without this node's knowledge, so the node does not resume.
//
// Nodes must be able to join and leave below the minimum, or starting nodes one by one and shutting down the whole
// cluster would hang. A node that leaves below the minimum hands nothing over. It completes a replica of each of its
// partitions on the next owner. Replicas whose owner has failed or left go to that node too, for merging.

// minimum is the state with which a Machine enforces Config.MinNodes.
type minimum struct {
	belowMin      bool          // this node decides no checks until it reaches MinNodes members and they confirm that
	confirmRound  uint64        // number (Ask.Claim) of the current round of confirmMinNodes, or 0 if there is none
	confirmSentAt time.Duration // when that Ask was last sent
	healthySize   int           // the cluster size from before the most recent node failures
	healthyAt     time.Duration // when the cluster last had that size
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

// countMembers counts this node, and the members that match and have not failed or left.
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

// enforceMinNodes stops this node from deciding checks when it reaches fewer than Config.MinNodes members, and lets it
// resume once confirmMinNodes succeeds.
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
	case m.stalled && m.now-m.stalledAt < silenceTimeout: // after a stall, give the streams time to reopen
	case m.stalled || m.Reached() < m.config.MinNodes:
		m.belowMin = true
		m.confirmRound = 0
		m.placementStale = true
		for i := range m.parts {
			m.pause(i)
		}
	}
}

// confirmMinNodes reports whether Config.MinNodes allows this node to resume deciding checks: it reaches enough
// members, and each has confirmed, in the current round of requests, that it reaches no possible owner that this node
// considers failed. It sends a request to each member that has not confirmed that.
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

// handleConfirmation handles a member's response in a round of confirmMinNodes. The response does not count if the
// member reaches a possible owner that this node considers failed.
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

// overlooksOwner reports whether, with Config.MinNodes, a request to take over a partition comes from a node that does not reach
// the partition's intended owner. Those two nodes may be trying to take it over, and neither would learn of the other while the
// link between them is broken.
func (m *Machine) overlooksOwner(i int, a Ask) bool {
	isPlaced := m.intendedOwners != nil && m.intendedOwner(i) != 0
	if !m.hasMinimum() || !isPlaced || !m.isOwnerOffline(m.parts[i].latest) {
		return false
	}
	return !slices.ContainsFunc(a.Members, func(x Member) bool { return x.Boot == m.intendedOwner(i) })
}

// offerToClaimant lets this node hand over a partition although it reaches fewer than Config.MinNodes members, if the
// intended owner has asked to take it over. A node asks only while it meets its own MinNodes, so it can decide checks.
// Without this, that node would never become ready while an operator lowers MinNodes node by node.
func (m *Machine) offerToClaimant(i int, from *member) {
	fromIntendedOwner := m.intendedOwners != nil && m.intendedOwner(i) == from.Boot
	if p := &m.parts[i]; m.belowMin && p.role == Paused && fromIntendedOwner {
		p.claimant, p.claimExpiry = from.Boot, m.now+silenceTimeout
		m.reconcile(i)
	}
}

// isClaimed reports whether a partition may be handed over although Config.MinNodes keeps this node from deciding
// checks, because its intended owner has just asked for it.
func (m *Machine) isClaimed(i int) bool {
	p := &m.parts[i]
	current := p.latest == p.epoch && m.now >= p.mergeDeadline // there is no newer owner, and no merge is pending
	offerable := p.role == Paused && current && m.self.State == Active
	return offerable && p.claimant == m.intendedOwner(i) && m.now < p.claimExpiry
}

// awaitsConfirmation reports whether a joining node knows enough members for Config.MinNodes, but still waits for them to confirm
// that it may decide checks. If it became active before that, it would refuse its partitions and report ready without them.
func (m *Machine) awaitsConfirmation() bool {
	return m.belowMin && m.countMembers(func(*member) bool { return true }) >= m.config.MinNodes
}

// leavingBelowMin reports whether this node is leaving while Config.MinNodes keeps it from deciding checks.
func (m *Machine) leavingBelowMin() bool { return m.belowMin && m.self.State >= Leaving }

// stashBeforeLeaving sets buckets of a leaving node aside (see [Stash]), so that they are sent to another node for
// merging:
//
//   - Below Config.MinNodes, a partition that this node owns in an outdated epoch. Replicating it would not help: other nodes
//     ignore replicas of an older epoch.
//   - Below Config.MinNodes, a replica whose owner has failed or left, since it may be the last one.
//   - A replica that may have more usage than its owner, unless the whole cluster is shutting down.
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

// hasOrphanedReplica reports whether this node stores a replica of a partition whose owner has failed or left, and is
// not trying to take that partition over.
func (m *Machine) hasOrphanedReplica(p *partition) bool {
	return p.role == None && p.hasReplica() && m.isOwnerOffline(p.latest)
}

// mergeStashIntoReplica merges the buckets that were set aside for the owner into the local replica if the partition
// has no owner, so that the node that takes it over finds their usage. It applies only with Config.MinNodes, and only
// if the local replica is incomplete.
func (m *Machine) mergeStashIntoReplica(i int) {
	if p := &m.parts[i]; m.hasMinimum() && p.role == None && m.isOwnerOffline(p.latest) && !p.version.Complete {
		p.version, p.mayBeAhead = Version{Epoch: p.latest, Seq: max(p.version.Seq, 1)}, true
		m.emit(MergeStash{i})
	}
}

// isSafeElsewhere reports whether other nodes have all the usage of a partition that this node has, so that it may exit
// without a handover, which is not possible below Config.MinNodes.
func (m *Machine) isSafeElsewhere(i int) bool {
	p := &m.parts[i]
	at := p.replicaAt(m.intendedOwner(i))
	replicated := p.role == Paused && at >= 0 && p.replicas[at].complete
	return !p.hasStash() && (!p.role.owns() || replicated)
}
