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
	below   bool          // this node decides nothing
	roll    uint64        // number of the Ask of the current roll call, or 0
	called  time.Duration // when that was last sent
	healthy int           // the number of nodes before any that were lost just now
	counted time.Duration // when there were that many
}

// BelowMinNodes reports whether this node has stopped deciding because of Config.MinNodes. It then also returns the size
// of the cluster when it was last healthy.
func (m *Machine) BelowMinNodes() (below bool, healthy int) {
	if !m.below {
		return false, 0
	}
	return true, max(m.healthy, m.config.MinNodes)
}

// Reached returns how many members have exchanged messages with this node in both directions within the last second,
// itself included.
func (m *Machine) Reached() int {
	return m.countMembers(func(x *member) bool { return m.now < x.hearsUntil && m.now-x.heard < silence })
}

// countMembers counts this node, and the members that match and are not out.
func (m *Machine) countMembers(matches func(*member) bool) int {
	n := 1
	for _, x := range m.members {
		if !x.out && x.State != Left && matches(x) {
			n++
		}
	}
	return n
}

func (m *Machine) hasMinimum() bool { return m.config.MinNodes > 1 }

// watchMinimum pauses this node when it falls below the minimum, and resumes it after a roll call.
func (m *Machine) watchMinimum() {
	if !m.hasMinimum() {
		return
	}
	lossIsPermanent := !m.below && m.now-m.counted >= ghost
	if n := len(m.placed); n >= m.healthy || lossIsPermanent {
		m.healthy, m.counted = n, m.now
	}
	switch {
	case m.below:
		if m.callRoll() {
			m.below = false
			m.unpause()
		}
	case m.paused && m.now-m.halted < silence: // its streams are being opened again
	case m.paused || m.Reached() < m.config.MinNodes:
		m.below = true
		m.roll = 0
		m.moved = true
		for i := range m.parts {
			m.pause(i)
		}
	}
}

// callRoll reports whether this node may decide again as far as the minimum is concerned. It asks the members that have
// not confirmed that yet.
func (m *Machine) callRoll() bool {
	if !m.hasMinimum() {
		return true
	}
	if m.Reached() < m.config.MinNodes {
		m.roll = 0
		return false
	}
	due := m.roll == 0 || m.now-m.called >= again
	if m.roll == 0 {
		m.claimed++
		m.roll = m.claimed
	}
	complete := true
	for _, boot := range m.order {
		x := m.members[boot]
		confirmed := x.confirmed == m.roll && x.in && m.now-x.heard < silence
		if !x.hasNothing() && !confirmed {
			complete = false
			if due {
				m.called = m.now
				m.send(boot, Ask{Claim: m.roll, Members: m.list()})
			}
		}
	}
	return complete
}

// answeredRoll takes an answer to the roll call.
func (m *Machine) answeredRoll(from *member, a Answer) {
	outHere := func(named Member) bool {
		x := m.members[named.Boot]
		return x != nil && x.out && x.State != Left && x.State != Joining
	}
	from.confirmed = a.Claim
	if slices.ContainsFunc(a.Members, outHere) {
		from.confirmed = 0
	}
}

// overlooksOwner reports whether a claim comes from a node that does not reach the node that should own the partition.
// Both may be claiming it, and neither would hear of the other while the link between them is broken.
func (m *Machine) overlooksOwner(i int, a Ask) bool {
	isPlaced := m.owners != nil && m.owner(i) != 0
	if !m.hasMinimum() || !isPlaced || !m.isOut(m.parts[i].last) {
		return false
	}
	return !slices.ContainsFunc(a.Members, func(x Member) bool { return x.Boot == m.owner(i) })
}

// noteClaim offers a paused partition to the node that should own it, which has claimed it. Only a node above its own minimum
// claims. While the minimum is lowered node by node, that node would otherwise never become ready.
func (m *Machine) noteClaim(i int, from *member) {
	fromIntendedOwner := m.owners != nil && m.owner(i) == from.Boot
	if p := &m.parts[i]; m.below && p.role == Paused && fromIntendedOwner {
		p.claimant, p.claimEnds = from.Boot, m.now+silence
		m.settle(i)
	}
}

// isClaimed reports whether a paused partition may be offered, since its next owner has just claimed it.
func (m *Machine) isClaimed(i int) bool {
	p := &m.parts[i]
	current := p.last == p.epoch && m.now >= p.deadline // no newer owner, and no stash is awaited
	offerable := p.role == Paused && current && m.self.State == Active
	return offerable && p.claimant == m.owner(i) && m.now < p.claimEnds
}

// awaitsRoll reports whether a joining node knows enough members to get above the minimum soon. If it became active
// before, it would refuse its partitions and report ready without them.
func (m *Machine) awaitsRoll() bool {
	return m.below && m.countMembers(func(*member) bool { return true }) >= m.config.MinNodes
}

// retreats reports whether this node is leaving below the minimum.
func (m *Machine) retreats() bool { return m.below && m.self.State >= Leaving }

// entrust stashes a replica of a retreating node that may be the last one, since its owner is out.
// It also gives up a paused partition that has a newer epoch, since other nodes ignore replicas of an older one.
// Any leaving node stashes a replica that may have more than its owner, unless the whole cluster stops.
func (m *Machine) entrust(i int) {
	p := &m.parts[i]
	if m.retreats() && p.role == Paused && p.last.After(p.epoch) {
		m.yield(i, p.last)
	}
	if m.retreats() && !p.entrusted && m.hasOrphanedReplica(p) {
		p.entrusted, p.kept = true, true
	}
	leavesOthersBehind := m.self.State >= Leaving && len(m.placed) > 0
	handsOver := m.retreats() || leavesOthersBehind
	if handsOver && p.kept && p.role == None {
		m.retire(i)
	}
}

// hasOrphanedReplica reports whether this node stores a replica of a partition whose owner is offline, and is not
// claiming that partition.
func (m *Machine) hasOrphanedReplica(p *partition) bool {
	return p.role == None && p.hasReplica() && m.isOut(p.last)
}

// shelter adds the stash of a partition without an owner to the replica here, so that a claim finds it.
func (m *Machine) shelter(i int) {
	if p := &m.parts[i]; m.hasMinimum() && p.role == None && m.isOut(p.last) && !p.version.Complete {
		p.version, p.kept = Version{Epoch: p.last, Seq: max(p.version.Seq, 1)}, true
		m.emit(MergeStash{i})
	}
}

// secured reports whether other nodes have all that a retreating node has of a partition.
func (m *Machine) secured(i int) bool {
	p := &m.parts[i]
	at := p.replicaAt(m.owner(i))
	replicated := p.role == Paused && at >= 0 && p.replicas[at].done
	return !p.hasStash() && (!p.role.holds() || replicated)
}
