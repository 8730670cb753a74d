package ownership

// When the owner does not respond to a check in time, the node that forwarded the check asks the replica whether the
// key has used up its limit. So every node has to know where each replica is. With zones only the owner knows that, so
// it names the replica's node in the [Drop] message that it sends anyway once the replica is complete. Between a change
// of owner and the next Drop, the best buckets apart from the owner's are on the former owner, or on the former owner's
// replica.

// Replica returns the boot ID of the member to query if the owner of a partition does not respond: the one with the
// next most recent buckets, or 0 if the partition has no replica. While this node owns the partition, even if it makes
// checks wait, it returns this node. known is false if the node with the replica has failed or left, or if the owner
// runs a release that does not name it.
func (m *Machine) Replica(i int) (boot uint64, known bool) {
	p := &m.parts[i]
	switch {
	case p.role.owns():
		return m.self.Boot, true
	case p.replicaBoot == m.self.Boot && p.hasReplica():
		return m.self.Boot, true
	case m.isOwnerOffline(Epoch{Boot: p.replicaBoot}): // also true for this node, if it has dropped its replica
		return 0, false
	case p.replicaBoot == p.latest.Boot:
		return 0, true
	}
	return p.replicaBoot, true
}

// trackReplicaNode updates which node is believed to store the replica, just before the partition moves to the newer
// epoch e. After a handover, or if the replica's node has taken over, the former owner has the most recent buckets
// apart from the new owner's.
func (p *partition) trackReplicaNode(e Epoch) {
	replicaTookOver := e.Boot == p.replicaBoot
	if e.Boot != p.latest.Boot && (e.isHandover() || replicaTookOver) {
		p.replicaBoot = p.latest.Boot
	}
}

// dropFor returns the message that tells other nodes to drop their replicas of partitions, since the given member has
// one. A boot of 0 means that the partitions need no replica.
func (m *Machine) dropFor(boot uint64, parts []Holding) Drop {
	if boot == 0 {
		boot = m.self.Boot
	}
	return Drop{Parts: parts, Replica: boot}
}
