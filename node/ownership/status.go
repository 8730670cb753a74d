package ownership

// A Place is what a node knows of one partition.
type Place struct {
	Role     Role
	Epoch    Epoch  // newest heard of
	Owner    string // id of the node that should hold it
	Holder   string // id of the newest holder that this node has heard of, or "" if that is out
	Heir     string // of a partition that this node holds
	Copied   bool   // the heir has a complete replica
	Copy     bool   // this node keeps a replica,
	Complete bool   // which is complete

	// WithoutZoneCopy says that this node has a zone and holds the partition, and no other zone has a complete replica.
	// Below the minimum, it is also set for a replica whose owner is out.
	WithoutZoneCopy bool

	// Unmerged says that this node may have usage that the owner lacks: a stash that is not delivered, or a replica from
	// disk or from a failed node, which will become one.
	Unmerged bool
}

// Place returns what this node knows of a partition.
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

// Counts are what a node knows of all partitions together.
type Counts struct {
	Roles   [Paused + 1]int // partitions by the role of this node
	Copied  int             // held here, and the heir has a complete replica
	Copies  int             // held by other nodes, and this node has a complete replica
	Holders map[string]int  // partitions by the id of their newest holder, or "" if that is out

	WithoutZoneCopy int // see Place
}

// Counts returns what this node knows of all partitions together.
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

// holder returns the boot that holds a partition, as far as this node knows, or 0 if that is out.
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

// copied reports whether the heir of a partition that this node holds has a complete replica.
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
