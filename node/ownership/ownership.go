package ownership

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// How long this node waits, on the clock of the events.
const (
	silence    = time.Second            // until a member that gossip calls dead and that says nothing is out
	ghost      = 3 * time.Second        // until a member without a stream is out: see judge
	beat       = 250 * time.Millisecond // between two heartbeats
	vacancy    = 50 * time.Millisecond  // until it claims a partition that has no holder and that no check needs
	doubt      = time.Second            // until it claims a partition whose last known holder is there
	retry      = 20 * time.Millisecond  // until it tries a failed claim again, or up to twice as long
	again      = 100 * time.Millisecond // until it repeats an unanswered question or a refused handover
	fetching   = 10 * time.Second       // at most, for the next part of the replicas that a claim needs
	resuming   = 250 * time.Millisecond // until it decides again after it stood still, if it hears no other node
	merging    = time.Second            // at most, for what another holder has spent
	remembered = 10 * time.Minute       // until it forgets a member that is out
)

// sweep is how many ticks it takes to look at every partition.
const sweep = 5

// maxFrozen is how many partitions are handed over at once. In the stream, each waits for those before it,
// and it decides nothing meanwhile.
const maxFrozen = 8

// Config says what a Machine works on.
type Config struct {
	Self       Member // State is Joining
	Partitions int
	Replicas   int // of each partition: 0 or 1
	// Place places all partitions on nodes with the given ids. By partition, it returns the id of the node
	// that should hold it, and of the one that should if the node "without" were not there. "" is no node.
	Place func(ids []string, without string) (owners, heirs []string)
	// Keeps says that the node keeps its buckets on disk. It then drops none while it leaves.
	Keeps bool
	Rand  *rand.Rand
	// Retain is how long another node may need to save what it has received. A stash stays for so long after its
	// delivery.
	Retain time.Duration

	Zone string // of this node, or ""
	// PlaceOutside returns the owners of Place for the nodes outside this zone. It is needed with Zone, and is a function
	// of its own since a placer is fast only while its nodes change little.
	PlaceOutside func(ids []string) []string
	MinNodes     int // below this many members, itself included, the node decides nothing; 0 for no minimum
}

// A replica is a copy of a partition's buckets that another node keeps and the holder keeps up to date.
type replica struct {
	boot uint64 // of the node that keeps it, 0 if there is no replica
	done bool   // it is complete
}

// A partition is what this node knows of one partition.
type partition struct {
	role  Role
	epoch Epoch // in which this node holds it
	last  Epoch // the newest that this node has heard of

	// While the role is Frozen:
	to       uint64        // the next holder, or 0 if this node waits for what another holder has spent
	next     Epoch         // of the next holder; each offer has a newer one
	offered  bool          // the handover was sent
	deadline time.Duration // of that wait

	// While this node holds the partition:
	replicas [2]replica
	dropped  bool   // the other nodes were told to drop their replicas,
	spared   uint64 // except for this boot

	// While the role is Paused below the minimum: see noteClaim.
	claimant  uint64        // the boot that has claimed it last
	claimEnds time.Duration // that claim counts until then

	// While another node holds it:
	backup  uint64  // the boot that keeps the replica, or 0 if that is not known: see locate.go
	version Version // of the replica that this node keeps
	pass    uint64  // the boot from which that replica takes changes
	inOrder bool    // it is kept in order, so copyOf tells its version
	keep    bool    // this node was the holder, and keeps the replica until it is told to drop it
	kept    bool    // the replica may have what the owner lacks: it is from disk, or from a node that is out

	contested bool // another node may decide in an older epoch, and not know of the newest
	partial   bool // no node has a complete replica for the claim of this node
	entrusted bool // this node is leaving, and has put the replica into the stash: see entrust

	// What this node has spent beside another holder: see docs/internals/merging.md.
	stashed    bool          // the stash has something to send
	sentTo     uint64        // the boot to which a part of the stash is on its way, or 0
	sentNumber uint64        // number of that part
	retained   time.Duration // the stash stays at least until then; 0 if there is none

	since  time.Duration // when this node gave the partition up, or was placed to hold it
	after  time.Duration // no claim and no offer before this time
	wanted bool          // a check needs a holder
	claim  *claim
	fetch  uint64 // the boot whose replica the claim waits for
	route  Route
}

// awaitsMerge reports whether the partition is frozen until the usage of another owner has been merged into it.
func (p *partition) awaitsMerge() bool { return p.role == Frozen && p.to == 0 }

// awaitsResponse reports whether the partition is frozen for a handover to this member in this epoch.
func (p *partition) awaitsResponse(boot uint64, e Epoch) bool {
	return p.role == Frozen && p.to == boot && p.next == e
}

// hasReplica reports whether this node stores a replica of the partition, complete or not.
func (p *partition) hasReplica() bool { return p.version != Version{} }

// Machine is the state of one node. Its methods are events, and each returns what has to be done. It must be
// used by one goroutine at a time.
type Machine struct {
	config  Config
	self    Member
	cleared bool // gossip lets this node become active
	now     time.Duration
	paused  bool          // this process stood still, and has not heard from all members since
	halted  time.Duration // when it found that out
	beaten  time.Duration // when the last heartbeat was sent
	minimum

	members    map[uint64]*member // by boot
	order      []uint64           // the boots of members, sorted
	placed     map[string]uint64  // boots that partitions are placed on, by id
	zones      Zones              // of placed
	owners     []uint64           // by partition, the boot that should hold it, or 0
	heirs      []uint64           // by partition, the boot that should keep the replica if this node holds it, or 0
	moved      bool               // placement has to be computed anew
	swept      int                // the partition that settleSome looked at last
	distrusted time.Duration      // when a member was last found to be out
	awaited    []string           // ids of nodes that were in the cluster when this node stopped
	absent     []string           // those of them that have never come back
	gathered   time.Duration      // until then, claims wait for them
	rejoined   bool               // other nodes held partitions when this one joined
	recalls    map[string]bool    // by id, the nodes whose kept replicas may be newer: see recall

	parts    []partition
	frozen   int  // partitions that are being handed over
	queued   bool // others wait until fewer than maxFrozen are
	thawed   bool // a handover has ended, so one that waits may begin
	claims   []*claim
	claimed  uint64 // number of the last claim
	notReady string

	// What finish returns, or first makes into one message for many partitions:
	effects []Effect
	tell    bool                 // send a hello to all members
	held    []Holding            // announce these
	offers  map[uint64]*Handover // by receiver
	drops   map[uint64][]Holding // by the boot that keeps its replica
	accepts map[uint64][]Holding // by the sender of the handover
	refuses map[uint64][]Holding // by the sender of the handover
}

// New returns a machine that knows no other node.
func New(c Config) *Machine {
	m := &Machine{
		config: c, self: c.Self, moved: true, members: map[uint64]*member{}, placed: map[string]uint64{},
		parts:   make([]partition, c.Partitions),
		recalls: map[string]bool{}, offers: map[uint64]*Handover{}, drops: map[uint64][]Holding{},
		accepts: map[uint64][]Holding{}, refuses: map[uint64][]Holding{},
		notReady: "joining the cluster",
	}
	m.below = m.hasMinimum()
	for i := range m.parts {
		m.parts[i].route.Partition = i
	}
	return m
}

// Tick lets time pass. It should be called about every 20 ms, or 100 ms while the machine is not Busy and
// nothing has happened for some seconds.
func (m *Machine) Tick(now time.Duration) []Effect {
	m.now = max(m.now, now)
	for _, boot := range m.order {
		m.judge(m.members[boot])
	}
	m.forget()
	if m.now-m.beaten >= beat {
		m.beaten = m.now
		m.broadcast(Beat{})
	}
	m.watchMinimum()
	m.resume()
	m.settleSome()
	m.tendClaims()
	return m.finish()
}

// Sole reports whether all other members are out. No node can then take over during a stall of this process, so Stopped need
// not be called.
func (m *Machine) Sole() bool {
	return !slices.ContainsFunc(m.order, func(boot uint64) bool { return !m.members[boot].out })
}

// Stopped says that this process stood still for so long that other nodes may have taken over. It decides
// nothing until every member that is not out has said hello again.
func (m *Machine) Stopped(now time.Duration) []Effect {
	m.now = max(m.now, now)
	m.paused = true
	m.halted = m.now
	m.roll = 0
	for i := range m.parts {
		p := &m.parts[i]
		m.stopReplica(i, 0)
		m.stopReplica(i, 1)
		m.pause(i)
		p.offered = false
		p.resendStash()
	}
	for _, x := range m.members {
		x.in = false
		x.up = false
		x.heard = m.now
		m.allOutOfOrder(x.Boot)
	}
	m.emit(Reset{})
	m.moved = true
	return m.finish()
}

// pause stops the decisions or the claim of a partition. A handover still waits for its answer.
func (m *Machine) pause(i int) {
	switch p := &m.parts[i]; {
	case p.role == Holds || p.awaitsMerge():
		m.setRole(i, Paused, p.epoch, Halted)
	case p.role == Claiming:
		m.giveUp(i)
	}
}

// resume ends the pause after Stopped.
func (m *Machine) resume() {
	alone := !slices.ContainsFunc(m.order, func(boot uint64) bool { return m.members[boot].in })
	awaitsPeers := alone && m.now-m.halted < resuming
	if !m.paused || !m.metAll() || awaitsPeers {
		return
	}
	if !m.below && !m.callRoll() {
		return
	}
	m.paused = false
	m.unpause()
}

// unpause lets this node decide again, but not for partitions that have a newer holder. It does nothing while there is
// another reason for the pause.
func (m *Machine) unpause() {
	m.moved = true
	if m.paused || m.below {
		return
	}
	for i := range m.parts {
		switch p := &m.parts[i]; {
		case p.role != Paused:
		case m.hasNewerHolder(p, p.epoch), m.hasMinimum() && p.last.After(p.epoch):
			// If the newer owner is out, a claim finds its replica, which has the usage of the majority.
			m.yield(i, p.last)
		case m.now < p.deadline:
			m.setRole(i, Frozen, p.epoch, Offered)
		default:
			m.setRole(i, Holds, p.epoch, Resumed)
		}
	}
}

// Busy reports whether this node waits for something that no event may announce, so that Tick should be called
// as often as it says.
func (m *Machine) Busy() bool {
	joiningOrLeaving := m.notReady != "" || m.self.State != Active
	movesPartitions := m.frozen > 0 || len(m.claims) > 0
	return joiningOrLeaving || m.paused || m.below || movesPartitions
}

// NotReady says why this node is not ready for checks, or "". A node that is ready stays so until it leaves.
func (m *Machine) NotReady() string { return m.notReady }

func (m *Machine) checkReady() {
	switch {
	case m.self.State >= Leaving:
		m.notReady = "leaving the cluster"
	case m.self.State == Active && m.below:
		m.notReady = "" // the next node of an ordered start waits for this one
	case m.self.State == Active && m.notReady != "":
		m.notReady = m.waitsFor()
	case m.self.State == Joining:
		m.notReady = m.joinsWith()
	}
}

func (m *Machine) emit(e Effect) { m.effects = append(m.effects, e) }

func (m *Machine) send(to uint64, message Message) {
	if x := m.members[to]; x != nil && x.up {
		m.emit(Send{to, message})
	}
}

// broadcast sends a message to all members to which a stream is open. Others learn the same from the hello
// when theirs opens.
func (m *Machine) broadcast(message Message) {
	for _, boot := range m.order {
		if !m.members[boot].out {
			m.send(boot, message)
		}
	}
}

// finish works out what follows from an event, and returns all effects.
func (m *Machine) finish() []Effect {
	m.watchMinimum()
	for m.activate(); m.moved; m.activate() {
		m.place()
		m.resume()
		m.settleAll()
		m.tendClaims()
	}
	if m.thawed {
		m.offerQueued()
	}
	m.flush()
	m.checkReady()
	effects := m.effects
	m.effects = nil
	return effects
}

// flush sends the messages that were gathered for many partitions.
func (m *Machine) flush() {
	for _, to := range sorted(m.accepts) {
		m.send(to, Accepted{m.accepts[to]})
	}
	for _, to := range sorted(m.refuses) {
		m.send(to, Refused{m.refuses[to]})
	}
	if len(m.held) > 0 {
		m.broadcast(Announce{Members: m.list(), Held: m.held})
	}
	for _, to := range sorted(m.offers) {
		m.send(to, *m.offers[to])
	}
	for _, heir := range sorted(m.drops) {
		for _, boot := range m.order {
			if m.mayDrop(boot, heir) {
				m.send(boot, m.dropFor(heir, m.drops[heir]))
			}
		}
	}
	if m.tell {
		m.broadcast(m.hello())
	}
	m.held, m.tell = nil, false
	clear(m.accepts)
	clear(m.refuses)
	clear(m.offers)
	clear(m.drops)
}

func sorted[K cmp.Ordered, V any](all map[K]V) []K {
	keys := make([]K, 0, len(all))
	for k := range all {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
