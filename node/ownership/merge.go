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
const replicating = 2 * time.Second

func (m *Machine) retain(p *partition) {
	p.retained = m.now + replicating
	if m.config.Keeps {
		p.retained += m.config.Retain
	}
}

// retire sets the replica of a partition aside, since it is about to be dropped or replaced. It does so even if the
// owner seems to have all of it: a failure may not be known yet, and this node's next snapshot may come before the
// owner's.
func (m *Machine) retire(i int) {
	if p := &m.parts[i]; p.hasReplica() {
		p.stashed, p.kept = p.stashed || p.kept, false
		m.retain(p)
		m.emit(Retire{i})
	}
}

// Replacing says that a boot begins to send all buckets of a partition in an epoch. It comes before TakesCopy.
func (m *Machine) Replacing(from uint64, i int, e Epoch) []Effect {
	if p := &m.parts[i]; m.TakesBase(from, i, e) && (p.kept || p.version.Epoch != e) {
		m.retire(i)
		m.sendStash(i)
		return m.finish()
	}
	return nil
}

// distrust notes what may have been lost with a member that is out.
func (m *Machine) distrust(x *member) {
	m.distrusted = m.now
	for i := range m.parts {
		p := &m.parts[i]
		if p.contested && p.last.Boot == x.Boot {
			p.contested, m.tell = false, true // the other owner has to go on in a newer epoch, or replicas ignore it
		}
		current := p.pass == p.last.Boot && !m.isOut(p.last)
		// A leaving node has outdated replicas for its disk, and would have to deliver them all for nothing.
		harmless := x.drained && m.self.State >= Leaving
		if p.hasReplica() && !current && !harmless {
			p.kept = true
		}
		deliveryMayBeLost := !x.drained || p.last.Boot == x.Boot
		if p.retained != 0 && deliveryMayBeLost {
			p.stashed = true
		}
	}
}

// unclaimedFor is how long after a failure a kept replica waits for its holder to replace it or have it dropped.
const unclaimedFor = 3 * time.Second

// volunteer stashes a kept replica that its holder has not asked for. The holder may have sent its Drop before this node saw a
// failure, and would then never get that usage.
func (m *Machine) volunteer(i int) {
	p := &m.parts[i]
	isOverdue := m.now-max(m.distrusted, p.since) > unclaimedFor
	needsDelivery := p.kept && p.role == None && !m.keepsAll()
	if needsDelivery && isOverdue && m.usable(p.last.Boot) {
		m.stashKept(i)
	}
}

// stashKept copies a kept replica to the stash.
func (m *Machine) stashKept(i int) {
	m.parts[i].kept, m.parts[i].stashed = false, true
	m.emit(Stash{i})
}

// expireStash drops a stash that was delivered, once all members have outlived the retention or are out.
func (m *Machine) expireStash(i int) {
	p := &m.parts[i]
	if p.retained == 0 || m.now < p.retained || p.hasStash() {
		return
	}
	unheard := func(boot uint64) bool {
		x := m.members[boot]
		return !x.hasNothing() && (!x.in || x.heard < p.retained)
	}
	if m.holder(i) != 0 && !slices.ContainsFunc(m.order, unheard) {
		p.retained = 0
		m.emit(Unstash{i})
	}
}

// hasStash reports whether this node has a stash that the holder may not have merged yet.
func (p *partition) hasStash() bool { return p.stashed || p.sentTo != 0 }

// HasStash reports the same for a partition by its number.
func (m *Machine) HasStash(i int) bool { return m.parts[i].hasStash() }

// resendStash makes the part that is on its way be sent again, since it may not have arrived.
func (p *partition) resendStash() { p.stashed, p.sentTo = p.hasStash(), 0 }

// Stashed says that another node has sent its stash here. It was added to the stash of this node, since this
// node does not hold the partition.
func (m *Machine) Stashed(i int) []Effect {
	m.parts[i].stashed = true
	m.shelter(i)
	m.settle(i)
	return m.finish()
}

// Delivered says that the receiver has dealt with a stash that was exported with this number.
func (m *Machine) Delivered(i int, number uint64) []Effect {
	if p := &m.parts[i]; p.sentTo != 0 && p.sentNumber == number {
		p.sentTo = 0
		m.retain(p)
		m.settle(i)
	}
	return m.finish()
}

// sendStash sends the stash to the holder, or merges it here if that is this node by now.
func (m *Machine) sendStash(i int) {
	p := &m.parts[i]
	to := p.last.Boot
	if x := m.members[to]; m.below && x != nil && x.State >= Leaving {
		to = 0 // it may have given the partition up, and would send the stash back
	}
	if m.retreats() && !m.usable(to) {
		to = m.owner(i)
	}
	switch {
	case !p.hasStash():
	case p.role == Holds, p.role == Paused && m.below:
		p.stashed, p.sentTo = false, 0
		m.retain(p)
		m.emit(MergeStash{i})
	case (p.sentTo == 0 || !m.usable(p.sentTo)) && !p.role.holds() && m.usable(to):
		p.stashed, p.sentTo = false, to
		p.sentNumber++
		m.emit(Export{To: to, Partition: i, Merge: true, Number: p.sentNumber})
	}
}

// Merged says that all of another holder's stash was merged here, so this node can decide again.
func (m *Machine) Merged(i int) []Effect {
	p := &m.parts[i]
	p.deadline = 0
	if p.awaitsMerge() {
		m.setRole(i, Holds, p.epoch, Resumed)
		m.settle(i)
	}
	return m.finish()
}

// TakesMerge reports whether a stash from a boot can be merged into a partition: this node holds it, and is
// not handing it over.
func (m *Machine) TakesMerge(from uint64, i int) bool {
	p := &m.parts[i]
	pausedBelowMin := p.role == Paused && m.below
	return m.Hears(from) && (p.role == Holds || p.awaitsMerge() || pausedBelowMin)
}

// yield gives a partition up to a holder with a newer epoch, and stashes what was spent here.
func (m *Machine) yield(i int, to Epoch) {
	p := &m.parts[i]
	held := p.epoch
	m.stopReplica(i, 0)
	m.stopReplica(i, 1)
	m.setRole(i, None, Epoch{}, Yielded)
	p.since = m.now
	m.adopt(i, to)
	p.version, p.pass = Version{Complete: true, Epoch: held}, 0
	p.stashed = true
	m.emit(Stash{i})
}

// prevail tells a holder with an older epoch that this node has a newer one. This node then decides nothing
// for a moment, until it has merged what the other one has spent.
func (m *Machine) prevail(i int, x *member) {
	p := &m.parts[i]
	m.send(x.Boot, Announce{Members: m.list(), Held: []Holding{{i, p.epoch}}})
	if p.role == Holds {
		m.setRole(i, Frozen, p.epoch, Offered)
		p.deadline = m.now + merging
	} else if p.role == Paused && m.below {
		p.deadline = m.now + merging // for unpause
	}
}

// TakesBase reports whether a boot that holds a partition in an epoch may replace the replica here, or hand
// the partition over to this node.
func (m *Machine) TakesBase(from uint64, i int, e Epoch) bool {
	p := &m.parts[i]
	return m.Hears(from) && !p.role.holds() && !p.last.After(e)
}
