package ownership

// A node whose owner is late asks the replica whether a key is exhausted, so it has to know where that is. With zones, only the
// owner can tell. It names the replica in the Drop that it sends anyway, once that replica is complete. Between a change of owner
// and the next Drop, the best buckets beside the owner's are with the former owner, or with its replica.

// Replica returns the boot whose buckets of a partition are the most recent after those of a working owner, or 0 if the
// partition has no replica. That is this node itself while it owns the partition, even if it does not decide. Known is false
// if the node with the replica is out, or if the owner is of a release that does not name it.
func (m *Machine) Replica(i int) (boot uint64, known bool) {
	p := &m.parts[i]
	switch {
	case p.role.owns():
		return m.self.Boot, true
	case p.replicaBoot == m.self.Boot && p.hasReplica():
		return m.self.Boot, true
	case m.isOwnerOffline(Epoch{Boot: p.replicaBoot}): // or it is this node, which has dropped its buckets
		return 0, false
	case p.replicaBoot == p.latest.Boot:
		return 0, true
	}
	return p.replicaBoot, true
}

// followOwner updates the boot of the replica, before the partition adopts a newer epoch.
func (p *partition) trackReplicaNode(e Epoch) {
	replicaTookOver := e.Boot == p.replicaBoot
	if e.Boot != p.latest.Boot && (e.isHandover() || replicaTookOver) {
		p.replicaBoot = p.latest.Boot
	}
}

// dropFor returns the Drop for partitions whose replica a boot keeps. With boot 0 they have none.
func (m *Machine) dropFor(boot uint64, parts []Holding) Drop {
	if boot == 0 {
		boot = m.self.Boot
	}
	return Drop{Parts: parts, Replica: boot}
}
