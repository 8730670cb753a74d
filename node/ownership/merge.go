package ownership

import (
	"slices"
	"time"
)

// Two nodes can hold the same partition after a split. The one with the newest epoch stays the holder. The
// other one gives the partition up, and puts what it has spent into a stash, which it sends to the holder to
// be merged. docs/internals/merging.md explains what is merged.
//
// A merge is idempotent, so a node sends every bucket that the owner might lack. A replica from
// disk, or from a node that is out, goes to the owner before it is dropped or replaced. A stash stays after its delivery
// until the owner has had the time to replicate and save it, and is sent again if a node fails meanwhile.

// replicating is how long an owner may need to pass a merged stash on to its replica.
const replicationGrace = 2 * time.Second

func (m *Machine) extendStashExpiry(p *partition) {
	p.stashExpiry = m.now + replicationGrace
	if m.config.Keeps {
		p.stashExpiry += m.config.Retain
	}
}

// retire sets the replica of a partition aside, since it is about to be dropped or replaced. It does so even if the
// owner seems to have all of it: a failure may not be known yet, and this node's next snapshot may come before the
// owner's.
func (m *Machine) retireReplica(i int) {
	if p := &m.parts[i]; p.hasReplica() {
		p.stashPending, p.mayBeAhead = p.stashPending || p.mayBeAhead, false
		m.extendStashExpiry(p)
		m.emit(Retire{i})
	}
}

// Replacing says that a boot begins to send all buckets of a partition in an epoch. It comes before TakesCopy.
func (m *Machine) Replacing(from uint64, i int, e Epoch) []Effect {
	if p := &m.parts[i]; m.TakesBase(from, i, e) && (p.mayBeAhead || p.version.Epoch != e) {
		m.retireReplica(i)
		m.sendStash(i)
		return m.finish()
	}
	return nil
}

// distrust notes what may have been lost with a member that is out.
func (m *Machine) handleOffline(x *member) {
	m.lastOfflineAt = m.now
	for i := range m.parts {
		p := &m.parts[i]
		if p.contested && p.latest.Boot == x.Boot {
			p.contested, m.helloPending = false, true // the other owner has to go on in a newer epoch, or replicas ignore it
		}
		current := p.source == p.latest.Boot && !m.isOwnerOffline(p.latest)
		// A leaving node has outdated replicas for its disk, and would have to deliver them all for nothing.
		harmless := x.drained && m.self.State >= Leaving
		if p.hasReplica() && !current && !harmless {
			p.mayBeAhead = true
		}
		deliveryMayBeLost := !x.drained || p.latest.Boot == x.Boot
		if p.stashExpiry != 0 && deliveryMayBeLost {
			p.stashPending = true
		}
	}
}

// unclaimedFor is how long after a failure a kept replica waits for its holder to replace it or have it dropped.
const unrequestedTimeout = 3 * time.Second

// volunteer stashes a kept replica that its holder has not asked for. The holder may have sent its Drop before this node saw a
// failure, and would then never get that usage.
func (m *Machine) stashUnrequested(i int) {
	p := &m.parts[i]
	isOverdue := m.now-max(m.lastOfflineAt, p.waitingSince) > unrequestedTimeout
	needsDelivery := p.mayBeAhead && p.role == None && !m.retainsReplicas()
	if needsDelivery && isOverdue && m.canSendTo(p.latest.Boot) {
		m.stashForOwner(i)
	}
}

// stashKept copies a kept replica to the stash.
func (m *Machine) stashForOwner(i int) {
	m.parts[i].mayBeAhead, m.parts[i].stashPending = false, true
	m.emit(Stash{i})
}

// expireStash drops a stash that was delivered, once all members have outlived the retention or are out.
func (m *Machine) expireStash(i int) {
	p := &m.parts[i]
	if p.stashExpiry == 0 || m.now < p.stashExpiry || p.hasStash() {
		return
	}
	mayHaveFailed := func(boot uint64) bool {
		x := m.members[boot]
		return !x.ownsNothing() && (!x.inbound || x.lastSeen < p.stashExpiry)
	}
	if m.currentOwner(i) != 0 && !slices.ContainsFunc(m.sortedBoots, mayHaveFailed) {
		p.stashExpiry = 0
		m.emit(Unstash{i})
	}
}

// hasStash reports whether this node has a stash that the holder may not have merged yet.
func (p *partition) hasStash() bool { return p.stashPending || p.stashSentTo != 0 }

// HasStash reports the same for a partition by its number.
func (m *Machine) HasStash(i int) bool { return m.parts[i].hasStash() }

// resendStash makes the part that is on its way be sent again, since it may not have arrived.
func (p *partition) resendStash() { p.stashPending, p.stashSentTo = p.hasStash(), 0 }

// Stashed says that another node has sent its stash here. It was added to the stash of this node, since this
// node does not hold the partition.
func (m *Machine) Stashed(i int) []Effect {
	m.parts[i].stashPending = true
	m.mergeStashIntoReplica(i)
	m.reconcile(i)
	return m.finish()
}

// Delivered says that the receiver has dealt with a stash that was exported with this number.
func (m *Machine) Delivered(i int, number uint64) []Effect {
	if p := &m.parts[i]; p.stashSentTo != 0 && p.stashNumber == number {
		p.stashSentTo = 0
		m.extendStashExpiry(p)
		m.reconcile(i)
	}
	return m.finish()
}

// sendStash sends the stash to the holder, or merges it here if that is this node by now.
func (m *Machine) sendStash(i int) {
	p := &m.parts[i]
	to := p.latest.Boot
	if x := m.members[to]; m.belowMin && x != nil && x.State >= Leaving {
		to = 0 // it may have given the partition up, and would send the stash back
	}
	if m.leavingBelowMin() && !m.canSendTo(to) {
		to = m.intendedOwner(i)
	}
	switch {
	case !p.hasStash():
	case p.role == Holds, p.role == Paused && m.belowMin:
		p.stashPending, p.stashSentTo = false, 0
		m.extendStashExpiry(p)
		m.emit(MergeStash{i})
	case (p.stashSentTo == 0 || !m.canSendTo(p.stashSentTo)) && !p.role.owns() && m.canSendTo(to):
		p.stashPending, p.stashSentTo = false, to
		p.stashNumber++
		m.emit(Export{To: to, Partition: i, Merge: true, Number: p.stashNumber})
	}
}

// Merged says that all of another holder's stash was merged here, so this node can decide again.
func (m *Machine) Merged(i int) []Effect {
	p := &m.parts[i]
	p.mergeDeadline = 0
	if p.awaitsMerge() {
		m.setRole(i, Holds, p.epoch, Resumed)
		m.reconcile(i)
	}
	return m.finish()
}

// TakesMerge reports whether a stash from a boot can be merged into a partition: this node holds it, and is
// not handing it over.
func (m *Machine) TakesMerge(from uint64, i int) bool {
	p := &m.parts[i]
	pausedBelowMin := p.role == Paused && m.belowMin
	return m.Hears(from) && (p.role == Holds || p.awaitsMerge() || pausedBelowMin)
}

// yield gives a partition up to a holder with a newer epoch, and stashes what was spent here.
func (m *Machine) stepDown(i int, to Epoch) {
	p := &m.parts[i]
	ownEpoch := p.epoch
	m.stopReplica(i, 0)
	m.stopReplica(i, 1)
	m.setRole(i, None, Epoch{}, Yielded)
	p.waitingSince = m.now
	m.observeEpoch(i, to)
	p.version, p.source = Version{Complete: true, Epoch: ownEpoch}, 0
	p.stashPending = true
	m.emit(Stash{i})
}

// prevail tells a holder with an older epoch that this node has a newer one. This node then decides nothing
// for a moment, until it has merged what the other one has spent.
func (m *Machine) assertOwnership(i int, x *member) {
	p := &m.parts[i]
	m.send(x.Boot, Announce{Members: m.memberList(), Held: []Holding{{i, p.epoch}}})
	if p.role == Holds {
		m.setRole(i, Frozen, p.epoch, Offered)
		p.mergeDeadline = m.now + mergeTimeout
	} else if p.role == Paused && m.belowMin {
		p.mergeDeadline = m.now + mergeTimeout // for unpause
	}
}

// TakesBase reports whether a boot that holds a partition in an epoch may replace the replica here, or hand
// the partition over to this node.
func (m *Machine) TakesBase(from uint64, i int, e Epoch) bool {
	p := &m.parts[i]
	return m.Hears(from) && !p.role.owns() && !p.latest.After(e)
}
