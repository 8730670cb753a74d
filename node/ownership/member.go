package ownership

import (
	"fmt"
	"slices"
	"time"
)

// A member is another run of a node, as far as this node knows.
type member struct {
	Member
	lastSeen    time.Duration // when it last said anything, or was first heard of
	journalSeq  uint64        // number of the last change that the replicas in order from it have
	inbound     bool          // its stream to this node is open, and the hello has arrived
	outbound    bool          // this node's stream to it is open
	gossipAlive bool          // gossip says that it is alive
	gossipDead  bool          // gossip says that it is dead
	gone        bool          // its peer port refuses connections, or another boot answers there
	offline     bool          // it holds nothing any more, as far as this node can tell
	timedOut    bool          // it is out only because it was silent, so it may have gone on deciding

	drained bool // its goodbye says that it has handed everything over

	zone           string        // "" if it has none, or gossip has not listed it yet
	lowMemory      bool          // it is short of memory for more replicas
	lastExportAt   time.Duration // when the last part of a fetched replica or of a stash came from it
	ackValidUntil  time.Duration // its last acknowledgement counts for the minimum until then
	confirmedRound uint64        // the last roll call in which it had no objection

	// For isWithheld:
	lastProgressAt time.Duration // when it last completed a replica here, or offered a handover
	lastVerdictAt  time.Duration // when it last answered a claim of this node

	// By partition, the epoch of the newest handover from it that this node accepted, and that it refused.
	accepted, refused map[int]Epoch
}

// Listed is what gossip says of a member.
type Listed struct {
	Member
	Dead bool   // gone without a goodbye
	Zone string // "" if it has none
}

// A View is what gossip knows of the cluster.
type View struct {
	Addr    string // of this node's peer port
	Members []Listed
	Cleared bool // gossip knows of no reason why this node should not become active
}

// Gossip takes the newest view that gossip has of the cluster.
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

// Up says that the stream to a boot is open. Its first message is a Hello.
func (m *Machine) Up(now time.Duration, boot uint64) []Effect {
	m.now = max(m.now, now)
	x := m.members[boot]
	if x == nil {
		return m.finish()
	}
	x.outbound, x.gone = true, false // a firewall may have refused earlier connections
	m.send(boot, m.hello())
	m.recallReplicas(x)
	m.resendDrops(boot)
	m.resendClaims(boot)
	m.reconcileAll()
	return m.finish()
}

// Down says that the stream to a boot has ended.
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

// Ended says that the stream from a boot has ended, and that Hear was given everything that arrived on it.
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

// Acknowledged says that a boot has acknowledged a message of this node, and whether it is short of memory for more
// replicas. The next event acts on that.
func (m *Machine) Acknowledged(now time.Duration, boot uint64, crowded bool) {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil {
		if x.lowMemory != crowded && m.inOtherZone(boot) {
			m.placementStale = true
		}
		x.ackValidUntil, x.lowMemory = m.now+silenceTimeout, crowded
	}
}

// Gone says that the peer port of a boot refuses connections, or that another boot answers there.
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

// Nodes returns the number of nodes that partitions are placed on.
func (m *Machine) Nodes() int { return len(m.placed) }

// learn takes note of a member that gossip or another node has named.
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

// judge decides whether a member is out.
func (m *Machine) checkOffline(x *member) {
	if x.offline {
		return
	}
	bothJoined := x.State >= Active && m.self.State >= Active
	cutOff := bothJoined && x.gossipAlive && !x.outbound // only gossip reaches it, even with relays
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
		m.confirmRound = 0 // those who have answered may still reach it
		m.placementStale = true
		m.emit(Dial{})
	}
}

// forget drops members that have been out for so long that no other node names them any more.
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

// isOut reports whether the holder of an epoch is out, and so holds nothing any more. A member that is not
// known is out, since each message that names an epoch also names the members that its sender knows.
func (m *Machine) isOwnerOffline(e Epoch) bool {
	if e.Boot == m.self.Boot {
		return true
	}
	x := m.members[e.Boot]
	return x == nil || x.offline
}

// hasNewerHolder reports whether this node knows of an epoch after e whose holder is not out.
func (m *Machine) hasNewerOwner(p *partition, e Epoch) bool {
	return p.latest.After(e) && !m.isOwnerOffline(p.latest)
}

// usable reports whether a boot can be sent something and is expected to deal with it.
func (m *Machine) canSendTo(boot uint64) bool {
	x := m.members[boot]
	return x != nil && !x.offline && x.outbound
}

// metAll reports whether every member that is not out has said hello.
func (m *Machine) allSentHello() bool {
	for _, x := range m.members {
		if !x.offline && !x.inbound {
			return false
		}
	}
	return true
}

// activate makes a joining node active once every member that is not out has said hello, and with that what
// it holds, this node can forward checks to all that may hold something, and no other boot has its id.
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

// joinsWith says what a joining node waits for.
func (m *Machine) joinWaitReason() string {
	if !m.mayActivate {
		return "joining the cluster"
	}
	for _, boot := range m.sortedBoots {
		switch x := m.members[boot]; {
		case x.offline:
		case x.ID == m.self.ID:
			return fmt.Sprintf("joining the cluster: waiting for the end of the %s that was there before", x.ID)
		case !x.inbound:
			return fmt.Sprintf("joining the cluster: waiting for %s to connect to %s", x.ID, m.self.Addr)
		case !x.ownsNothing() && !x.outbound:
			return fmt.Sprintf("joining the cluster: waiting for a connection to %s at %s", x.ID, x.Addr)
		}
	}
	if m.awaitsConfirmation() {
		return fmt.Sprintf("joining the cluster: waiting for the other members to confirm the %d nodes of --min-nodes", m.config.MinNodes)
	}
	return "joining the cluster"
}

// unheardAfter is how long a member that this node reaches may be silent. After that, something seems to
// block its connections to this node.
const oneWayTimeout = 5 * time.Second

// Unheard returns the ids of members that this node reaches, but that do not reach this node.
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

// list returns this node and all members that are not out.
func (m *Machine) memberList() []Member {
	list := []Member{m.self}
	for _, boot := range m.sortedBoots {
		if x := m.members[boot]; !x.offline {
			list = append(list, x.Member)
		}
	}
	return list
}

// hello returns all that this node knows.
func (m *Machine) hello() Hello {
	h := Hello{Members: m.memberList(), Last: make([]Epoch, len(m.parts))}
	for i := range m.parts {
		p := &m.parts[i]
		h.Last[i] = p.latest
		if p.role.owns() && p.nextOwner == 0 { // what is being handed over is not decided here any more
			h.Held = append(h.Held, Holding{i, p.epoch})
		}
	}
	return h
}

// place computes placement for the nodes that are active now.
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
		// Two boots can have the same id until the earlier one is found to be out.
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

// boots turns ids into boots.
func (m *Machine) boots(ids []string) []uint64 {
	boots := make([]uint64, len(ids))
	for i, id := range ids {
		boots[i] = m.placed[id]
	}
	return boots
}

// owner returns the boot that should hold a partition, and heir the one that should keep its replica: see
// zones.go. 0 is no node.
func (m *Machine) intendedOwner(i int) uint64 { return m.intendedOwners[i] }
func (m *Machine) replicaNode(i int) uint64   { return m.replicaNodes[i] }
