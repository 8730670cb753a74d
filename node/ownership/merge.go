package ownership

import (
	"slices"
	"time"
)

// After a network partition, two nodes can own the same partition. The one with the newer epoch stays the owner. The
// other steps down and copies its buckets into a stash, a separate store from which they are sent to the owner for
// merging. docs/internals/merging.md has the merge rules.
//
// Merging is idempotent, so a node sends every bucket that the owner might lack. That includes a replica from disk or
// from an offline node, before it is dropped or replaced. A delivered stash is kept until the owner has had time to
// replicate and save it, and is sent again if a node fails meanwhile.

// replicationGrace is how long an owner may need to pass merged buckets on to its replica.
const replicationGrace = 2 * time.Second

func (m *Machine) extendStashExpiry(p *partition) {
	p.stashExpiry = m.now + replicationGrace
	if m.config.Keeps {
		p.stashExpiry += m.config.Retain
	}
}

// retireReplica sets a copy of the local replica of a partition aside (see [Retire]), because it is about to be dropped
// or replaced. It does so even if the owner seems to have all of that usage: the owner may have failed unnoticed, and
// this node may save its buckets to disk before the owner does.
func (m *Machine) retireReplica(i int) {
	if p := &m.parts[i]; p.hasReplica() {
		p.stashPending, p.mayBeAhead = p.stashPending || p.mayBeAhead, false
		m.extendStashExpiry(p)
		m.emit(Retire{i})
	}
}

// Replacing records that a member is beginning to send all buckets of a partition in an epoch, which will replace the
// local replica. It must be called before TakesCopy.
func (m *Machine) Replacing(from uint64, i int, e Epoch) []Effect {
	if p := &m.parts[i]; m.TakesBase(from, i, e) && (p.mayBeAhead || p.version.Epoch != e) {
		m.retireReplica(i)
		m.sendStash(i)
		return m.finish()
	}
	return nil
}

// handleOffline finds usage that may have been lost with a member that has failed or left. It marks the replicas that
// may now have usage that their owner lacks. Buckets that were recently sent to an owner for merging are scheduled to
// be sent again.
func (m *Machine) handleOffline(x *member) {
	m.lastOfflineAt = m.now
	for i := range m.parts {
		p := &m.parts[i]
		if p.contested && p.latest.Boot == x.Boot {
			// The newest owner is gone, and an earlier owner may still be deciding checks. Broadcast the newest epoch (ownership
			// term), so that the earlier owner moves to a higher one. Otherwise replicas would ignore its changes.
			p.contested, m.helloPending = false, true
		}
		current := p.source == p.latest.Boot && !m.isOwnerOffline(p.latest)
		// A leaving node keeps outdated replicas only to save them to disk. If the departed member had handed
		// everything over, no usage was lost, and sending those replicas to their owners would be wasted work.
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

// unrequestedTimeout is how long after a failure a replica that may have usage that its owner lacks waits for the owner
// to replace or drop it. After that, it is sent to the owner for merging.
const unrequestedTimeout = 3 * time.Second

// stashUnrequested queues a replica to be sent to the owner for merging if it may have usage that the owner lacks, and
// the owner has neither replaced nor dropped it in time. The owner may have sent its Drop before this node noticed a
// failure, and would otherwise never get that usage.
func (m *Machine) stashUnrequested(i int) {
	p := &m.parts[i]
	isOverdue := m.now-max(m.lastOfflineAt, p.waitingSince) > unrequestedTimeout
	needsDelivery := p.mayBeAhead && p.role == None && !m.retainsReplicas()
	if needsDelivery && isOverdue && m.canSendTo(p.latest.Boot) {
		m.stashForOwner(i)
	}
}

// stashForOwner sets aside a copy of a replica that may have usage that the owner lacks, to be sent to it for merging.
func (m *Machine) stashForOwner(i int) {
	m.parts[i].mayBeAhead, m.parts[i].stashPending = false, true
	m.emit(Stash{i})
}

// expireStash drops the buckets that were set aside and sent to the owner for merging, once their retention has ended.
// It first waits until every running member has sent a message after that time, which proves that none has failed with
// the merged usage.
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

// hasStash reports whether this node has set buckets aside that the owner may not have merged yet.
func (p *partition) hasStash() bool { return p.stashPending || p.stashSentTo != 0 }

// HasStash reports whether this node has set buckets of a partition aside that the owner may not have merged yet.
func (m *Machine) HasStash(i int) bool { return m.parts[i].hasStash() }

// resendStash schedules buckets that are on their way to the owner for merging to be sent again, since they may have
// been lost.
func (p *partition) resendStash() { p.stashPending, p.stashSentTo = p.hasStash(), 0 }

// Stashed records that another node has sent buckets for merging, and that the caller has set them aside (see [Stash])
// because this node does not own the partition. They are passed on to the owner.
func (m *Machine) Stashed(i int) []Effect {
	m.parts[i].stashPending = true
	m.mergeStashIntoReplica(i)
	m.reconcile(i)
	return m.finish()
}

// Delivered records that another node has processed the buckets that this node sent it for merging. number is the
// Number of that [Export].
func (m *Machine) Delivered(i int, number uint64) []Effect {
	if p := &m.parts[i]; p.stashSentTo != 0 && p.stashNumber == number {
		p.stashSentTo = 0
		m.extendStashExpiry(p)
		m.reconcile(i)
	}
	return m.finish()
}

// sendStash sends the buckets that were set aside for merging (see [Stash]) to the partition's owner, or merges them
// locally if this node is the owner.
func (m *Machine) sendStash(i int) {
	p := &m.parts[i]
	to := p.latest.Boot
	if x := m.members[to]; m.belowMin && x != nil && x.State >= Leaving {
		to = 0 // a leaving owner may have given the partition up, and would send the buckets back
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

// Merged records that all buckets from another owner have been merged into a partition, so this node can resume
// deciding its checks.
func (m *Machine) Merged(i int) []Effect {
	p := &m.parts[i]
	p.mergeDeadline = 0
	if p.awaitsMerge() {
		m.setRole(i, Holds, p.epoch, Resumed)
		m.reconcile(i)
	}
	return m.finish()
}

// TakesMerge reports whether buckets from a member can be merged into a partition now: this node owns the partition,
// and is not handing it over.
func (m *Machine) TakesMerge(from uint64, i int) bool {
	p := &m.parts[i]
	pausedBelowMin := p.role == Paused && m.belowMin
	return m.Hears(from) && (p.role == Holds || p.awaitsMerge() || pausedBelowMin)
}

// stepDown gives up a partition in favour of an owner with a newer epoch. This node's buckets are set aside and sent to
// the new owner, which merges their usage.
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

// assertOwnership informs a member that owns a partition in an older epoch that this node has a newer one. This node
// then makes the partition's checks wait for up to mergeTimeout, until it has merged that member's usage.
func (m *Machine) assertOwnership(i int, x *member) {
	p := &m.parts[i]
	m.send(x.Boot, Announce{Members: m.memberList(), Held: []Holding{{i, p.epoch}}})
	if p.role == Holds {
		m.setRole(i, Frozen, p.epoch, Offered)
		p.mergeDeadline = m.now + mergeTimeout
	} else if p.role == Paused && m.belowMin {
		p.mergeDeadline = m.now + mergeTimeout // checks wait for that member's usage until then, even after unpause
	}
}

// TakesBase reports whether a member that owns a partition in epoch e may replace the local replica, or hand the
// partition over to this node.
func (m *Machine) TakesBase(from uint64, i int, e Epoch) bool {
	p := &m.parts[i]
	return m.Hears(from) && !p.role.owns() && !p.latest.After(e)
}
