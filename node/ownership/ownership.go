package ownership

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// How long this node waits, on the clock of the events.
const (
	silenceTimeout      = time.Second            // until a member that gossip calls dead and that says nothing is out
	unreachableTimeout  = 3 * time.Second        // until a member without a stream is out: see judge
	heartbeatInterval   = 250 * time.Millisecond // between two heartbeats
	claimDelay          = 50 * time.Millisecond  // until it claims a partition that has no holder and that no check needs
	liveOwnerClaimDelay = time.Second            // until it claims a partition whose last known holder is there
	claimBackoff        = 20 * time.Millisecond  // until it tries a failed claim again, or up to twice as long
	resendInterval      = 100 * time.Millisecond // until it repeats an unanswered question or a refused handover
	fetchTimeout        = 10 * time.Second       // at most, for the next part of the replicas that a claim needs
	resumeDelay         = 250 * time.Millisecond // until it decides again after it stood still, if it hears no other node
	mergeTimeout        = time.Second            // at most, for what another holder has spent
	memberRetention     = 10 * time.Minute       // until it forgets a member that is out
)

// sweep is how many ticks it takes to look at every partition.
const sweepTicks = 5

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
	boot     uint64 // of the node that keeps it, 0 if there is no replica
	complete bool   // it is complete
}

// A partition is what this node knows of one partition.
type partition struct {
	role   Role
	epoch  Epoch // in which this node holds it
	latest Epoch // the newest that this node has heard of

	// While the role is Frozen:
	nextOwner     uint64        // the next holder, or 0 if this node waits for what another holder has spent
	nextEpoch     Epoch         // of the next holder; each offer has a newer one
	offered       bool          // the handover was sent
	mergeDeadline time.Duration // of that wait

	// While this node holds the partition:
	replicas   [2]replica
	dropSent   bool   // the other nodes were told to drop their replicas,
	dropExempt uint64 // except for this boot

	// While the role is Paused below the minimum: see noteClaim.
	claimant    uint64        // the boot that has claimed it last
	claimExpiry time.Duration // that claim counts until then

	// While another node holds it:
	replicaBoot uint64  // the boot that keeps the replica, or 0 if that is not known: see locate.go
	version     Version // of the replica that this node keeps
	source      uint64  // the boot from which that replica takes changes
	journaled   bool    // it is kept in order, so copyOf tells its version
	awaitsDrop  bool    // this node was the holder, and keeps the replica until it is told to drop it
	mayBeAhead  bool    // the replica may have what the owner lacks: it is from disk, or from a node that is out

	contested         bool // another node may decide in an older epoch, and not know of the newest
	noCompleteReplica bool // no node has a complete replica for the claim of this node
	stashedOnLeave    bool // this node is leaving, and has put the replica into the stash: see entrust

	// What this node has spent beside another holder: see docs/internals/merging.md.
	stashPending bool          // the stash has something to send
	stashSentTo  uint64        // the boot to which a part of the stash is on its way, or 0
	stashNumber  uint64        // number of that part
	stashExpiry  time.Duration // the stash stays at least until then; 0 if there is none

	waitingSince time.Duration // when this node gave the partition up, or was placed to hold it
	retryAt      time.Duration // no claim and no offer before this time
	wanted       bool          // a check needs a holder
	claim        *claim
	fetchFrom    uint64 // the boot whose replica the claim waits for
	route        Route
}

// awaitsMerge reports whether the partition is frozen until the usage of another owner has been merged into it.
func (p *partition) awaitsMerge() bool { return p.role == Frozen && p.nextOwner == 0 }

// awaitsResponse reports whether the partition is frozen for a handover to this member in this epoch.
func (p *partition) awaitsResponse(boot uint64, e Epoch) bool {
	return p.role == Frozen && p.nextOwner == boot && p.nextEpoch == e
}

// hasReplica reports whether this node stores a replica of the partition, complete or not.
func (p *partition) hasReplica() bool { return p.version != Version{} }

// Machine is the state of one node. Its methods are events, and each returns what has to be done. It must be
// used by one goroutine at a time.
type Machine struct {
	config        Config
	self          Member
	mayActivate   bool // gossip lets this node become active
	now           time.Duration
	stalled       bool          // this process stood still, and has not heard from all members since
	stalledAt     time.Duration // when it found that out
	lastHeartbeat time.Duration // when the last heartbeat was sent
	minimum

	members        map[uint64]*member // by boot
	sortedBoots    []uint64           // the boots of members, sorted
	placed         map[string]uint64  // boots that partitions are placed on, by id
	zones          Zones              // of placed
	intendedOwners []uint64           // by partition, the boot that should hold it, or 0
	replicaNodes   []uint64           // by partition, the boot that should keep the replica if this node holds it, or 0
	placementStale bool               // placement has to be computed anew
	sweepCursor    int                // the partition that settleSome looked at last
	lastOfflineAt  time.Duration      // when a member was last found to be out
	awaited        []string           // ids of nodes that were in the cluster when this node stopped
	neverReturned  []string           // those of them that have never come back
	awaitDeadline  time.Duration      // until then, claims wait for them
	rejoined       bool               // other nodes held partitions when this one joined
	recalls        map[string]bool    // by id, the nodes whose kept replicas may be newer: see recall

	parts           []partition
	frozen          int  // partitions that are being handed over
	handoverQueued  bool // others wait until fewer than maxFrozen are
	handoverEnded   bool // a handover has ended, so one that waits may begin
	claims          []*claim
	lastClaimNumber uint64 // number of the last claim
	notReady        string

	// What finish returns, or first makes into one message for many partitions:
	effects       []Effect
	helloPending  bool                 // send a hello to all members
	announcements []Holding            // announce these
	offers        map[uint64]*Handover // by receiver
	drops         map[uint64][]Holding // by the boot that keeps its replica
	accepts       map[uint64][]Holding // by the sender of the handover
	refuses       map[uint64][]Holding // by the sender of the handover
}

// New returns a machine that knows no other node.
func New(c Config) *Machine {
	m := &Machine{
		config: c, self: c.Self, placementStale: true, members: map[uint64]*member{}, placed: map[string]uint64{},
		parts:   make([]partition, c.Partitions),
		recalls: map[string]bool{}, offers: map[uint64]*Handover{}, drops: map[uint64][]Holding{},
		accepts: map[uint64][]Holding{}, refuses: map[uint64][]Holding{},
		notReady: "joining the cluster",
	}
	m.belowMin = m.hasMinimum()
	for i := range m.parts {
		m.parts[i].route.Partition = i
	}
	return m
}

// Tick lets time pass. It should be called about every 20 ms, or 100 ms while the machine is not Busy and
// nothing has happened for some seconds.
func (m *Machine) Tick(now time.Duration) []Effect {
	m.now = max(m.now, now)
	for _, boot := range m.sortedBoots {
		m.checkOffline(m.members[boot])
	}
	m.pruneMembers()
	if m.now-m.lastHeartbeat >= heartbeatInterval {
		m.lastHeartbeat = m.now
		m.broadcast(Beat{})
	}
	m.enforceMinNodes()
	m.resume()
	m.reconcileSome()
	m.advanceClaims()
	return m.finish()
}

// Sole reports whether all other members are out. No node can then take over during a stall of this process, so Stopped need
// not be called.
func (m *Machine) Sole() bool {
	return !slices.ContainsFunc(m.sortedBoots, func(boot uint64) bool { return !m.members[boot].offline })
}

// Stopped says that this process stood still for so long that other nodes may have taken over. It decides
// nothing until every member that is not out has said hello again.
func (m *Machine) Stopped(now time.Duration) []Effect {
	m.now = max(m.now, now)
	m.stalled = true
	m.stalledAt = m.now
	m.confirmRound = 0
	for i := range m.parts {
		p := &m.parts[i]
		m.stopReplica(i, 0)
		m.stopReplica(i, 1)
		m.pause(i)
		p.offered = false
		p.resendStash()
	}
	for _, x := range m.members {
		x.inbound = false
		x.outbound = false
		x.lastSeen = m.now
		m.stopJournals(x.Boot)
	}
	m.emit(Reset{})
	m.placementStale = true
	return m.finish()
}

// pause stops the decisions or the claim of a partition. A handover still waits for its answer.
func (m *Machine) pause(i int) {
	switch p := &m.parts[i]; {
	case p.role == Holds || p.awaitsMerge():
		m.setRole(i, Paused, p.epoch, Halted)
	case p.role == Claiming:
		m.abortClaim(i)
	}
}

// resume ends the pause after Stopped.
func (m *Machine) resume() {
	isolated := !slices.ContainsFunc(m.sortedBoots, func(boot uint64) bool { return m.members[boot].inbound })
	awaitsPeers := isolated && m.now-m.stalledAt < resumeDelay
	if !m.stalled || !m.allSentHello() || awaitsPeers {
		return
	}
	if !m.belowMin && !m.confirmMinNodes() {
		return
	}
	m.stalled = false
	m.unpause()
}

// unpause lets this node decide again, but not for partitions that have a newer holder. It does nothing while there is
// another reason for the pause.
func (m *Machine) unpause() {
	m.placementStale = true
	if m.stalled || m.belowMin {
		return
	}
	for i := range m.parts {
		switch p := &m.parts[i]; {
		case p.role != Paused:
		case m.hasNewerOwner(p, p.epoch), m.hasMinimum() && p.latest.After(p.epoch):
			// If the newer owner is out, a claim finds its replica, which has the usage of the majority.
			m.stepDown(i, p.latest)
		case m.now < p.mergeDeadline:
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
	return joiningOrLeaving || m.stalled || m.belowMin || movesPartitions
}

// NotReady says why this node is not ready for checks, or "". A node that is ready stays so until it leaves.
func (m *Machine) NotReady() string { return m.notReady }

func (m *Machine) checkReady() {
	switch {
	case m.self.State >= Leaving:
		m.notReady = "leaving the cluster"
	case m.self.State == Active && m.belowMin:
		m.notReady = "" // the next node of an ordered start waits for this one
	case m.self.State == Active && m.notReady != "":
		m.notReady = m.partitionWaitReason()
	case m.self.State == Joining:
		m.notReady = m.joinWaitReason()
	}
}

func (m *Machine) emit(e Effect) { m.effects = append(m.effects, e) }

func (m *Machine) send(to uint64, message Message) {
	if x := m.members[to]; x != nil && x.outbound {
		m.emit(Send{to, message})
	}
}

// broadcast sends a message to all members to which a stream is open. Others learn the same from the hello
// when theirs opens.
func (m *Machine) broadcast(message Message) {
	for _, boot := range m.sortedBoots {
		if !m.members[boot].offline {
			m.send(boot, message)
		}
	}
}

// finish works out what follows from an event, and returns all effects.
func (m *Machine) finish() []Effect {
	m.enforceMinNodes()
	for m.activate(); m.placementStale; m.activate() {
		m.computePlacement()
		m.resume()
		m.reconcileAll()
		m.advanceClaims()
	}
	if m.handoverEnded {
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
	for _, to := range sortedKeys(m.accepts) {
		m.send(to, Accepted{m.accepts[to]})
	}
	for _, to := range sortedKeys(m.refuses) {
		m.send(to, Refused{m.refuses[to]})
	}
	if len(m.announcements) > 0 {
		m.broadcast(Announce{Members: m.memberList(), Held: m.announcements})
	}
	for _, to := range sortedKeys(m.offers) {
		m.send(to, *m.offers[to])
	}
	for _, exempt := range sortedKeys(m.drops) {
		for _, boot := range m.sortedBoots {
			if m.mayDrop(boot, exempt) {
				m.send(boot, m.dropFor(exempt, m.drops[exempt]))
			}
		}
	}
	if m.helloPending {
		m.broadcast(m.hello())
	}
	m.announcements, m.helloPending = nil, false
	clear(m.accepts)
	clear(m.refuses)
	clear(m.offers)
	clear(m.drops)
}

func sortedKeys[K cmp.Ordered, V any](all map[K]V) []K {
	keys := make([]K, 0, len(all))
	for k := range all {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
