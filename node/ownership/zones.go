package ownership

import "strings"

// Zones do not affect which node owns a partition, only where its replica goes. The owner chooses that node by itself,
// and a node that takes over fetches the best replica from any node. So nodes need not agree on zones, and older
// releases need not know about them.
//
// If the usual replica node is already in another zone, it is used. Otherwise the replica goes to the node that would
// own the partition if the owner's whole zone were lost, so that such a failover has little to fetch.
//
// The nodes of a small zone would receive the replicas of all other nodes. Two rules keep them from evicting buckets
// that they would have kept without zones. A replica for which no other zone has room stays on its usual node.
//
//   - No node receives more than maxReplicaShare times the average number of replicas. Each owner enforces its part of
//     that limit.
//   - A node in a smaller zone that is low on memory receives only the replicas that it would get without zones.
const maxReplicaShare = 2

// Zones maps each zone to its number of nodes. The key "" counts nodes without a zone.
type Zones map[string]int

// Uneven reports whether the zones differ so much in size that the nodes of one would have to store more than 1.5 times
// the average number of replicas.
func (z Zones) Uneven() bool {
	named := 0
	for zone, n := range z {
		if zone != "" {
			named += n
		}
	}
	for to := range z {
		share := 0.0
		for from, n := range z {
			if from != to && from != "" && to != "" {
				share += float64(n) / float64(named-n)
			}
		}
		if share > 1.5 {
			return true
		}
	}
	return false
}

// Ambiguous reports whether two zones differ only in case.
func (z Zones) Ambiguous() bool {
	folded := map[string]bool{}
	for zone := range z {
		folded[strings.ToLower(zone)] = true
	}
	return len(folded) < len(z)
}

// Zones returns the number of active nodes in each zone. The caller must not modify the result.
func (m *Machine) Zones() Zones { return m.zones }

// InSmallZone reports whether another zone has more nodes than this node's zone. This node then gets extra replicas.
func (m *Machine) InSmallZone() bool {
	for zone, n := range m.zones {
		if zone != "" && m.config.Zone != "" && n > m.zones[m.config.Zone] {
			return true
		}
	}
	return false
}

func (m *Machine) countZones() {
	m.zones = Zones{}
	for _, boot := range m.placed {
		m.zones[m.zoneOf(boot)]++
	}
}

func (m *Machine) zoneOf(boot uint64) string {
	if x := m.members[boot]; x != nil {
		return x.zone
	}
	return m.config.Zone
}

// inOtherZone reports whether a member is known to be in a different zone from this node.
func (m *Machine) inOtherZone(boot uint64) bool {
	zone := m.zoneOf(boot)
	return m.config.Zone != "" && zone != "" && zone != m.config.Zone
}

// spreadReplicas assigns the replicas of this node's partitions to nodes in other zones, as far as those have room.
func (m *Machine) spreadReplicas() {
	if m.config.Zone == "" || m.config.Replicas == 0 || m.self.State != Active {
		return
	}
	remote, room := m.roomInOtherZones()
	var exposed []int
	for i, owner := range m.intendedOwners {
		switch {
		case owner != m.self.Boot:
		case m.inOtherZone(m.replicaNodes[i]):
			room[m.replicaNodes[i]]--
		default:
			exposed = append(exposed, i)
		}
	}
	if len(exposed) == 0 || len(remote) == 0 {
		return
	}
	successors := m.boots(m.config.PlaceOutside(remote))
	for _, i := range exposed {
		to := successors[i]
		if room[to] <= 0 {
			to = m.roomiest(remote, room)
		}
		if room[to] > 0 {
			m.replicaNodes[i] = to
			room[to]--
		}
	}
}

// roomInOtherZones returns the sorted ids of the nodes in other zones, and, by boot ID, how many replicas this node may
// put on each of them.
func (m *Machine) roomInOtherZones() (ids []string, room map[uint64]int) {
	owned := 0
	for _, owner := range m.intendedOwners {
		if owner == m.self.Boot {
			owned++
		}
	}
	zones, room := m.zones, map[uint64]int{}
	for _, id := range sortedKeys(m.placed) {
		boot := m.placed[id]
		if !m.inOtherZone(boot) {
			continue
		}
		ids = append(ids, id)
		if x := m.members[boot]; !x.lowMemory || zones[x.zone] >= zones[m.config.Zone] {
			senders := len(m.placed) - zones[x.zone]
			room[boot] = (maxReplicaShare*owned + senders - 1) / senders
		}
	}
	return ids, room
}

func (m *Machine) roomiest(ids []string, room map[uint64]int) uint64 {
	best := m.placed[ids[0]]
	for _, id := range ids[1:] {
		if boot := m.placed[id]; room[boot] > room[best] {
			best = boot
		}
	}
	return best
}

// lacksZoneReplica reports whether this node has a zone, and owns a partition that has no complete replica in another
// zone. Below Config.MinNodes no node takes over from a failed owner, so the node with the replica reports the
// partition instead.
func (m *Machine) lacksZoneReplica(p *partition) bool {
	if m.belowMin && m.hasOrphanedReplica(p) {
		return m.config.Zone != ""
	}
	for _, r := range p.replicas {
		if r.complete && m.inOtherZone(r.boot) {
			return false
		}
	}
	return m.config.Zone != "" && p.role.owns()
}
