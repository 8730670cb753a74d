package ownership

import (
	"fmt"
	"slices"
	"time"
)

// A member is another run of a node, as far as this node knows.
type member struct {
	Member
	heard  time.Duration // when it last said anything, or was first heard of
	told   uint64        // number of the last change that the replicas in order from it have
	in     bool          // its stream to this node is open, and the hello has arrived
	up     bool          // this node's stream to it is open
	listed bool          // gossip says that it is alive
	dead   bool          // gossip says that it is dead
	gone   bool          // its peer port refuses connections, or another boot answers there
	out    bool          // it holds nothing any more, as far as this node can tell
	silent bool          // it is out only because it was silent, so it may have gone on deciding

	drained bool // its goodbye says that it has handed everything over

	zone       string        // "" if it has none, or gossip has not listed it yet
	crowded    bool          // it is short of memory for more replicas
	exported   time.Duration // when the last part of a fetched replica or of a stash came from it
	hearsUntil time.Duration // its last acknowledgement counts for the minimum until then
	confirmed  uint64        // the last roll call in which it had no objection

	// For isWithheld:
	progressed time.Duration // when it last completed a replica here, or offered a handover
	answered   time.Duration // when it last answered a claim of this node

	// By partition, the epoch of the newest handover from it that this node accepted, and that it refused.
	taken, refused map[int]Epoch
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
	m.self.Addr, m.cleared = v.Addr, v.Cleared
	alive := map[uint64]bool{}
	for _, l := range v.Members {
		if !l.Dead {
			m.learn(l.Member)
			alive[l.Boot] = true
			if x := m.members[l.Boot]; x != nil && x.zone != l.Zone {
				x.zone, m.moved = l.Zone, true
			}
		}
	}
	for _, boot := range m.order {
		x := m.members[boot]
		if alive[boot] {
			x.listed, x.dead = true, false
		} else if x.listed {
			x.listed, x.dead = false, true
		}
		m.judge(x)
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
	x.up, x.gone = true, false // a firewall may have refused earlier connections
	m.send(boot, m.hello())
	m.recall(x)
	m.dropAt(boot)
	m.askAgain(boot)
	m.settleAll()
	return m.finish()
}

// Down says that the stream to a boot has ended.
func (m *Machine) Down(now time.Duration, boot uint64) []Effect {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil && x.up {
		x.up = false
		m.abandonFetches(boot)
		for i := range m.parts {
			if p := &m.parts[i]; p.role == Frozen && p.to == boot {
				p.offered = false
			} else if p.sentTo == boot {
				p.resendStash()
			}
		}
		m.settleAll()
	}
	return m.finish()
}

// Ended says that the stream from a boot has ended, and that Hear was given everything that arrived on it.
func (m *Machine) Ended(now time.Duration, boot uint64) []Effect {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil {
		x.in, x.confirmed = false, 0
		m.allOutOfOrder(boot)
		m.abandonFetches(boot)
		m.judge(x)
	}
	return m.finish()
}

// Acknowledged says that a boot has acknowledged a message of this node, and whether it is short of memory for more
// replicas. The next event acts on that.
func (m *Machine) Acknowledged(now time.Duration, boot uint64, crowded bool) {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil {
		if x.crowded != crowded && m.inOtherZone(boot) {
			m.moved = true
		}
		x.hearsUntil, x.crowded = m.now+silence, crowded
	}
}

// Gone says that the peer port of a boot refuses connections, or that another boot answers there.
func (m *Machine) Gone(now time.Duration, boot uint64) []Effect {
	m.now = max(m.now, now)
	if x := m.members[boot]; x != nil {
		x.gone = true
		m.judge(x)
	}
	return m.finish()
}

// Peers returns the members to which streams should be open.
func (m *Machine) Peers() []Member {
	var peers []Member
	for _, boot := range m.order {
		x := m.members[boot]
		hasEnded := x.out && x.gone && !x.listed
		if x.State != Left && !hasEnded {
			peers = append(peers, x.Member)
		}
	}
	return peers
}

// Nodes returns the number of nodes that partitions are placed on.
func (m *Machine) Nodes() int { return len(m.placed) }

// learn takes note of a member that gossip or another node has named.
func (m *Machine) learn(named Member) {
	if named.Boot == m.self.Boot || named.Boot == 0 {
		return
	}
	x := m.members[named.Boot]
	if x == nil {
		if named.State == Left {
			return
		}
		x = &member{Member: named, heard: m.now, taken: map[int]Epoch{}, refused: map[int]Epoch{}}
		m.members[named.Boot] = x
		at, _ := slices.BinarySearch(m.order, named.Boot)
		m.order = slices.Insert(m.order, at, named.Boot)
		m.moved = true
		m.emit(Dial{})
		return
	}
	if x.Addr == "" && named.Addr != "" {
		x.Addr = named.Addr
		m.emit(Dial{})
	}
	if named.State > x.State {
		x.State = named.State
		m.moved = true
	}
}

// judge decides whether a member is out.
func (m *Machine) judge(x *member) {
	if x.out {
		return
	}
	bothJoined := x.State >= Active && m.self.State >= Active
	cutOff := bothJoined && x.listed && !x.up // only gossip reaches it, even with relays
	unlisted := !x.in && !x.listed
	silentFor := m.now - x.heard
	failed := x.dead && silentFor >= silence
	unreachable := (cutOff || unlisted) && silentFor >= ghost
	silent := failed || unreachable
	if x.in && silent {
		x.in = false
		m.emit(Cut{x.Boot})
	}
	if !x.in && (x.gone || x.State == Left || silent) {
		x.out, x.silent = true, !x.gone && x.State != Left
		m.distrust(x)
		m.roll = 0 // those who have answered may still reach it
		m.moved = true
		m.emit(Dial{})
	}
}

// forget drops members that have been out for so long that no other node names them any more.
func (m *Machine) forget() {
	for i := len(m.order) - 1; i >= 0; i-- {
		x := m.members[m.order[i]]
		if x.out && !x.listed && m.now-x.heard > remembered {
			delete(m.members, x.Boot)
			m.order = slices.Delete(m.order, i, i+1)
			m.emit(Dial{})
		}
	}
}

// isOut reports whether the holder of an epoch is out, and so holds nothing any more. A member that is not
// known is out, since each message that names an epoch also names the members that its sender knows.
func (m *Machine) isOut(e Epoch) bool {
	if e.Boot == m.self.Boot {
		return true
	}
	x := m.members[e.Boot]
	return x == nil || x.out
}

// hasNewerHolder reports whether this node knows of an epoch after e whose holder is not out.
func (m *Machine) hasNewerHolder(p *partition, e Epoch) bool {
	return p.last.After(e) && !m.isOut(p.last)
}

// usable reports whether a boot can be sent something and is expected to deal with it.
func (m *Machine) usable(boot uint64) bool {
	x := m.members[boot]
	return x != nil && !x.out && x.up
}

// metAll reports whether every member that is not out has said hello.
func (m *Machine) metAll() bool {
	for _, x := range m.members {
		if !x.out && !x.in {
			return false
		}
	}
	return true
}

// activate makes a joining node active once every member that is not out has said hello, and with that what
// it holds, this node can forward checks to all that may hold something, and no other boot has its id.
func (m *Machine) activate() {
	eligible := m.self.State == Joining && m.cleared && !m.paused
	if !eligible || !m.metAll() || m.awaitsRoll() {
		return
	}
	for _, x := range m.members {
		hasOurID := x.ID == m.self.ID && !x.out
		cannotForward := !x.hasNothing() && !x.up
		if hasOurID || cannotForward {
			return
		}
	}
	m.self.State = Active
	m.moved = true
	m.emit(Activate{})
	m.broadcast(Announce{Members: m.list()})
}

// joinsWith says what a joining node waits for.
func (m *Machine) joinsWith() string {
	if !m.cleared {
		return "joining the cluster"
	}
	for _, boot := range m.order {
		switch x := m.members[boot]; {
		case x.out:
		case x.ID == m.self.ID:
			return fmt.Sprintf("joining the cluster: waiting for the end of the %s that was there before", x.ID)
		case !x.in:
			return fmt.Sprintf("joining the cluster: waiting for %s to connect to %s", x.ID, m.self.Addr)
		case !x.hasNothing() && !x.up:
			return fmt.Sprintf("joining the cluster: waiting for a connection to %s at %s", x.ID, x.Addr)
		}
	}
	if m.awaitsRoll() {
		return fmt.Sprintf("joining the cluster: waiting for the other members to confirm the %d nodes of --min-nodes", m.config.MinNodes)
	}
	return "joining the cluster"
}

// unheardAfter is how long a member that this node reaches may be silent. After that, something seems to
// block its connections to this node.
const unheardAfter = 5 * time.Second

// Unheard returns the ids of members that this node reaches, but that do not reach this node.
func (m *Machine) Unheard() (ids []string) {
	for _, boot := range m.order {
		x := m.members[boot]
		oneWay := x.up && !x.in && !x.out
		if oneWay && m.now-x.heard > unheardAfter {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// list returns this node and all members that are not out.
func (m *Machine) list() []Member {
	list := []Member{m.self}
	for _, boot := range m.order {
		if x := m.members[boot]; !x.out {
			list = append(list, x.Member)
		}
	}
	return list
}

// hello returns all that this node knows.
func (m *Machine) hello() Hello {
	h := Hello{Members: m.list(), Last: make([]Epoch, len(m.parts))}
	for i := range m.parts {
		p := &m.parts[i]
		h.Last[i] = p.last
		if p.role.holds() && p.to == 0 { // what is being handed over is not decided here any more
			h.Held = append(h.Held, Holding{i, p.epoch})
		}
	}
	return h
}

// place computes placement for the nodes that are active now.
func (m *Machine) place() {
	m.moved = false
	clear(m.placed)
	if m.self.State == Active {
		m.placed[m.self.ID] = m.self.Boot
	}
	for _, boot := range m.order {
		x := m.members[boot]
		if x.State != Active || x.out {
			continue
		}
		// Two boots can have the same id until the earlier one is found to be out.
		other := m.members[m.placed[x.ID]]
		replacesOther := other != nil && !other.in && x.in
		if m.placed[x.ID] == 0 || replacesOther {
			m.placed[x.ID] = boot
		}
	}
	before := m.owners
	owners, heirs := m.config.Place(sorted(m.placed), m.self.ID)
	m.owners, m.heirs = m.boots(owners), m.boots(heirs)
	m.countZones()
	m.spreadHeirs()
	for i, boot := range m.owners {
		if boot == m.self.Boot && (before == nil || before[i] != boot) {
			m.parts[i].since = m.now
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
func (m *Machine) owner(i int) uint64 { return m.owners[i] }
func (m *Machine) heir(i int) uint64  { return m.heirs[i] }
