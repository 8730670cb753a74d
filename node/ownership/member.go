package ownership

import (
	"fmt"
	"slices"
	"time"
)

// A member is this node's state for one incarnation of another node.
type member struct {
	Member
	lastSeen    time.Duration // when its last message arrived, or when this node first learned of it
	journalSeq  uint64        // sequence number of the last bucket change replicated from it
	inbound     bool          // its stream to this node is open, and its Hello has arrived
	outbound    bool          // this node's stream to it is open
	gossipAlive bool          // gossip lists it as alive
	gossipDead  bool          // gossip has listed it as alive before, and no longer does
	gone        bool          // its peer port refuses connections, or another incarnation responds there
	offline     bool          // this node considers it failed or departed, so it owns nothing: see checkOffline
	timedOut    bool          // it counts as failed only because of a timeout, so it may still be deciding checks

	drained bool // it has shut down after handing over all its partitions and usage

	zone           string        // the member's zone; "" if it has none, or gossip has not listed it yet
	lowMemory      bool          // it has too little memory for more replicas
	lastExportAt   time.Duration // when it last sent a chunk of a fetched replica or of buckets to merge
	ackValidUntil  time.Duration // for Config.MinNodes, its last acknowledgement proves it reachable until then
	confirmedRound uint64        // the last round of confirmMinNodes in which it agreed on who has failed

	// isWithheld compares these times to detect an owner that will never hand a partition over.
	lastProgressAt time.Duration // when it last completed a replica on this node, or offered a handover
	lastVerdictAt  time.Duration // when it last voted on this node's request to take over partitions

	// By partition, the epochs of the newest handovers from this member that this node has accepted and refused.
	accepted, refused map[int]Epoch
}

// Listed is a member as gossip reports it.
type Listed struct {
	Member
	Dead bool   // it has disappeared without leaving gracefully
	Zone string // the member's zone, or ""
}

// A View is the cluster as gossip reports it.
type View struct {
	Addr    string // address of this node's peer port
	Members []Listed
	Cleared bool // gossip knows of no reason why this node should not become active
}

// Gossip updates the members from the latest view of the cluster.
func (m *Machine) Gossip(now time.Duration, v View) []Effect {
	m.now = max(m.now, now)
	m.self.Addr, m.mayActivate = v.Addr, v.Cleared
	alive := map[uint64]bool{}
	for _, l := range v.Members {
		if !l.Dead {
			m.learnMember(l.Member)
			alive[l.Boot] = true
			if x := m.members[l.Boot]; x != nil && x.zone != l.Zone {
				x.zone, m.placementStale = l.Zone, true
			}
		}
	}
	for _, boot := range m.sortedBoots {
		x := m.members[boot]
		if alive[boot] {
			x.gossipAlive, x.gossipDead = true, false
		} else if x.gossipAlive {
			x.gossipAlive, x.gossipDead = false, true
		}
		m.checkOffline(x)
	}
	return m.finish()
}

// Up records that the outbound stream to a member has opened, and sends a Hello on it.
func (m *Machine) Up(now time.Duration, boot uint64) []Effect {
	m.now = max(m.now, now)
	x := m.members[boot]
	if x == nil {
		return m.finish()
	}
	x.outbound, x.gone = true, false // clear gone: the earlier refused connections may have been due to a firewall
	m.send(boot, m.hello())
	m.recallReplicas(x)
	m.resendDrops(boot)
	m.resendClaims(boot)
	m.reconcileAll()
	return m.finish()
}

// Down records that the outbound stream to a member has closed.
func (m *Machine) Down(now time.Duration, boot uint64) []Effect {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil && x.outbound {
		x.outbound = false
		m.abandonFetches(boot)
		for i := range m.parts {
			if p := &m.parts[i]; p.role == Frozen && p.nextOwner == boot {
				p.offered = false
			} else if p.stashSentTo == boot {
				p.resendStash()
			}
		}
		m.reconcileAll()
	}
	return m.finish()
}

// Ended records that the inbound stream from a member has closed. All of its messages must have been passed to Hear.
func (m *Machine) Ended(now time.Duration, boot uint64) []Effect {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil {
		x.inbound, x.confirmedRound = false, 0
		m.stopJournals(boot)
		m.abandonFetches(boot)
		m.checkOffline(x)
	}
	return m.finish()
}

// Acknowledged records that a member has acknowledged a message from this node. crowded is true if the member has too
// little memory for more replicas. Any resulting effects are returned by the next event.
func (m *Machine) Acknowledged(now time.Duration, boot uint64, crowded bool) {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil {
		if x.lowMemory != crowded && m.inOtherZone(boot) {
			m.placementStale = true
		}
		x.ackValidUntil, x.lowMemory = m.now+silenceTimeout, crowded
	}
}

// Gone records that a member's peer port refuses connections, or that another incarnation responds there.
func (m *Machine) Gone(now time.Duration, boot uint64) []Effect {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil {
		x.gone = true
		m.checkOffline(x)
	}
	return m.finish()
}

// Peers returns the members to which streams should be open.
func (m *Machine) Peers() []Member {
	var peers []Member
	for _, boot := range m.sortedBoots {
		x := m.members[boot]
		hasEnded := x.offline && x.gone && !x.gossipAlive
		if x.State != Left && !hasEnded {
			peers = append(peers, x.Member)
		}
	}
	return peers
}

// Nodes returns the number of active nodes over which partitions are distributed.
func (m *Machine) Nodes() int { return len(m.placed) }

// learnMember adds or updates a member that gossip or another node has named.
func (m *Machine) learnMember(named Member) {
	if named.Boot == m.self.Boot || named.Boot == 0 {
		return
	}
	x := m.members[named.Boot]
	if x == nil {
		if named.State == Left {
			return
		}
		x = &member{Member: named, lastSeen: m.now, accepted: map[int]Epoch{}, refused: map[int]Epoch{}}
		m.members[named.Boot] = x
		at, _ := slices.BinarySearch(m.sortedBoots, named.Boot)
		m.sortedBoots = slices.Insert(m.sortedBoots, at, named.Boot)
		m.placementStale = true
		m.emit(Dial{})
		return
	}
	if x.Addr == "" && named.Addr != "" {
		x.Addr = named.Addr
		m.emit(Dial{})
	}
	if named.State > x.State {
		x.State = named.State
		m.placementStale = true
	}
}

// checkOffline marks a member as offline if it has failed, left or become unreachable. The package comment lists the
// rules.
func (m *Machine) checkOffline(x *member) {
	if x.offline {
		return
	}
	bothJoined := x.State >= Active && m.self.State >= Active
	// Gossip lists the member as alive, but this node cannot connect to it, even through other nodes.
	cutOff := bothJoined && x.gossipAlive && !x.outbound
	unlisted := !x.inbound && !x.gossipAlive
	silentFor := m.now - x.lastSeen
	failed := x.gossipDead && silentFor >= silenceTimeout
	unreachable := (cutOff || unlisted) && silentFor >= unreachableTimeout
	timedOut := failed || unreachable
	if x.inbound && timedOut {
		x.inbound = false
		m.emit(Cut{x.Boot})
	}
	if !x.inbound && (x.gone || x.State == Left || timedOut) {
		x.offline, x.timedOut = true, !x.gone && x.State != Left
		m.handleOffline(x)
		// Restart confirmMinNodes, since nodes that have already confirmed may still reach the member that now counts as failed.
		m.confirmRound = 0
		m.placementStale = true
		m.emit(Dial{})
	}
}

// pruneMembers removes members that failed or left so long ago that no other node names them any more.
func (m *Machine) pruneMembers() {
	for i := len(m.sortedBoots) - 1; i >= 0; i-- {
		x := m.members[m.sortedBoots[i]]
		if x.offline && !x.gossipAlive && m.now-x.lastSeen > memberRetention {
			delete(m.members, x.Boot)
			m.sortedBoots = slices.Delete(m.sortedBoots, i, i+1)
			m.emit(Dial{})
		}
	}
}

// isOwnerOffline reports whether the owner in an epoch counts as failed or departed (offline), and so no longer owns
// anything. An unknown member counts as offline, since every message that names an epoch also lists the members that
// its sender knows. The result is also true for this node's own epochs: only the role says whether this node owns a
// partition.
func (m *Machine) isOwnerOffline(e Epoch) bool {
	if e.Boot == m.self.Boot {
		return true
	}
	x := m.members[e.Boot]
	return x == nil || x.offline
}

// hasNewerOwner reports whether this node knows of an epoch after e whose owner is another node that has not failed or
// left.
func (m *Machine) hasNewerOwner(p *partition, e Epoch) bool {
	return p.latest.After(e) && !m.isOwnerOffline(p.latest)
}

// canSendTo reports whether a member has not failed or left, and the stream to it is open.
func (m *Machine) canSendTo(boot uint64) bool {
	x := m.members[boot]
	return x != nil && !x.offline && x.outbound
}

// allSentHello reports whether every member that has not failed or left has opened a stream and sent its [Hello].
func (m *Machine) allSentHello() bool {
	for _, x := range m.members {
		if !x.offline && !x.inbound {
			return false
		}
	}
	return true
}

// activate makes a joining node active once three conditions hold: every online member has sent its Hello, which lists
// its partitions; this node has a stream for forwarding checks to every possible owner; and no other online incarnation
// has this node's id.
func (m *Machine) activate() {
	eligible := m.self.State == Joining && m.mayActivate && !m.stalled
	if !eligible || !m.allSentHello() || m.awaitsConfirmation() {
		return
	}
	for _, x := range m.members {
		hasOurID := x.ID == m.self.ID && !x.offline
		cannotForward := !x.ownsNothing() && !x.outbound
		if hasOurID || cannotForward {
			return
		}
	}
	m.self.State = Active
	m.placementStale = true
	m.emit(Activate{})
	m.broadcast(Announce{Members: m.memberList()})
}

// joinWaitReason returns a readiness message that says what a joining node is waiting for.
func (m *Machine) joinWaitReason() string {
	if !m.mayActivate {
		return "joining the cluster"
	}
	for _, boot := range m.sortedBoots {
		switch x := m.members[boot]; {
		case x.offline:
		case x.ID == m.self.ID:
			return fmt.Sprintf("joining the cluster: waiting for the previous process of %s to leave", x.ID)
		case !x.inbound:
			return fmt.Sprintf("joining the cluster: waiting for %s to connect to %s", x.ID, m.self.Addr)
		case !x.ownsNothing() && !x.outbound:
			return fmt.Sprintf("joining the cluster: waiting for a connection to %s at %s", x.ID, x.Addr)
		}
	}
	if m.awaitsConfirmation() {
		return fmt.Sprintf("joining the cluster: waiting for the other members to confirm that %d nodes are reachable, "+
			"as --min-nodes requires", m.config.MinNodes)
	}
	return "joining the cluster"
}

// oneWayTimeout is how long a member that this node can reach may take to connect back. After that, something is
// probably blocking its connections to this node.
const oneWayTimeout = 5 * time.Second

// Unheard returns the ids of the members that this node can reach, but that do not connect back to it.
func (m *Machine) Unheard() (ids []string) {
	for _, boot := range m.sortedBoots {
		x := m.members[boot]
		oneWay := x.outbound && !x.inbound && !x.offline
		if oneWay && m.now-x.lastSeen > oneWayTimeout {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// memberList returns this node, followed by all members that have not failed or left.
func (m *Machine) memberList() []Member {
	list := []Member{m.self}
	for _, boot := range m.sortedBoots {
		if x := m.members[boot]; !x.offline {
			list = append(list, x.Member)
		}
	}
	return list
}

// hello builds the Hello message from this node's view of members and partitions.
func (m *Machine) hello() Hello {
	h := Hello{Members: m.memberList(), Last: make([]Epoch, len(m.parts))}
	for i := range m.parts {
		p := &m.parts[i]
		h.Last[i] = p.latest
		if p.role.owns() && p.nextOwner == 0 { // leave out partitions that are being handed over
			h.Held = append(h.Held, Holding{i, p.epoch})
		}
	}
	return h
}

// computePlacement computes the intended owners and the replica nodes from the members that are active now.
func (m *Machine) computePlacement() {
	m.placementStale = false
	clear(m.placed)
	if m.self.State == Active {
		m.placed[m.self.ID] = m.self.Boot
	}
	for _, boot := range m.sortedBoots {
		x := m.members[boot]
		if x.State != Active || x.offline {
			continue
		}
		// Two incarnations can have the same id until the earlier one is found to be offline. Prefer the connected one.
		other := m.members[m.placed[x.ID]]
		replacesOther := other != nil && !other.inbound && x.inbound
		if m.placed[x.ID] == 0 || replacesOther {
			m.placed[x.ID] = boot
		}
	}
	before := m.intendedOwners
	owners, replicaNodes := m.config.Place(sortedKeys(m.placed), m.self.ID)
	m.intendedOwners, m.replicaNodes = m.boots(owners), m.boots(replicaNodes)
	m.countZones()
	m.spreadReplicas()
	for i, boot := range m.intendedOwners {
		if boot == m.self.Boot && (before == nil || before[i] != boot) {
			m.parts[i].waitingSince = m.now
		}
	}
}

// boots maps node ids to the boot IDs of the active members, or to 0 for an id that has none.
func (m *Machine) boots(ids []string) []uint64 {
	boots := make([]uint64, len(ids))
	for i, id := range ids {
		boots[i] = m.placed[id]
	}
	return boots
}

// intendedOwner returns the boot ID of the member that should own a partition. replicaNode returns that of the member
// that should store the replica if this node is the owner: see zones.go. 0 means no node.
func (m *Machine) intendedOwner(i int) uint64 { return m.intendedOwners[i] }
func (m *Machine) replicaNode(i int) uint64   { return m.replicaNodes[i] }
