package ownership

// A Place is this node's view of one partition.
type Place struct {
	Role     Role
	Epoch    Epoch  // the newest known epoch
	Owner    string // id of the intended owner
	Holder   string // id of the latest known owner, or "" if that node has failed or left
	Heir     string // id of the node that should store the replica; set only on the owner
	Copied   bool   // the node named by Heir has a complete replica
	Copy     bool   // this node stores a replica
	Complete bool   // this node's replica is complete

	// WithoutZoneCopy is true if this node has a zone and owns the partition, and no other zone has a complete replica.
	// Below Config.MinNodes, it is also true for a replica whose owner has failed or left.
	WithoutZoneCopy bool

	// Unmerged is true if this node may have usage that the owner lacks: buckets that it has yet to deliver for
	// merging, or a replica from disk or from a failed node, which it will deliver later.
	Unmerged bool
}

// Place returns this node's view of a partition.
func (m *Machine) Place(i int) Place {
	p := &m.parts[i]
	place := Place{Role: p.role, Epoch: p.latest, Copy: p.hasReplica(), Complete: p.version.Complete}
	place.Holder, place.WithoutZoneCopy = m.idOf(m.currentOwner(i)), m.lacksZoneReplica(p)
	place.Unmerged = p.hasStash() || p.mayBeAhead
	if m.intendedOwners != nil {
		place.Owner = m.idOf(m.intendedOwners[i])
	}
	if p.role.owns() {
		place.Heir, place.Copied = m.idOf(m.replicaNode(i)), m.hasCompleteReplica(i)
	}
	return place
}

// Counts summarizes this node's view of all partitions.
type Counts struct {
	Roles   [Paused + 1]int // number of partitions in each role
	Copied  int             // partitions that this node owns and that have a complete replica
	Copies  int             // partitions of other owners of which this node has a complete replica
	Holders map[string]int  // number of partitions by the id of their owner; "" if it has failed or left

	WithoutZoneCopy int // partitions without a complete replica in another zone: see Place.WithoutZoneCopy
}

// Counts returns a summary of this node's view of all partitions.
func (m *Machine) Counts() Counts {
	c := Counts{Holders: map[string]int{}}
	byOwner := map[uint64]int{}
	for i := range m.parts {
		p := &m.parts[i]
		c.Roles[p.role]++
		byOwner[m.currentOwner(i)]++
		if m.lacksZoneReplica(p) {
			c.WithoutZoneCopy++
		}
		if p.role.owns() && m.hasCompleteReplica(i) {
			c.Copied++
		} else if !p.role.owns() && p.version.Complete {
			c.Copies++
		}
	}
	for boot, n := range byOwner {
		c.Holders[m.idOf(boot)] += n
	}
	return c
}

// currentOwner returns the boot ID of a partition's owner as far as this node knows, or 0 if that node has failed or
// left.
func (m *Machine) currentOwner(i int) uint64 {
	p := &m.parts[i]
	if p.role.owns() {
		return m.self.Boot
	}
	if p.latest.Boot == m.self.Boot || m.isOwnerOffline(p.latest) {
		return 0
	}
	return p.latest.Boot
}

// hasCompleteReplica reports whether a partition that this node owns has a complete replica on its replica node.
func (m *Machine) hasCompleteReplica(i int) bool {
	node, p := m.replicaNode(i), &m.parts[i]
	at := p.replicaAt(node)
	return node != 0 && at >= 0 && p.replicas[at].complete
}

func (m *Machine) idOf(boot uint64) string {
	if x := m.members[boot]; x != nil {
		return x.ID
	}
	if boot == m.self.Boot {
		return m.self.ID
	}
	return ""
}
