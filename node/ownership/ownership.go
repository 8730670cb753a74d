package ownership

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// Timeouts and intervals. They are measured by the times that the caller passes with events.
const (
	// silenceTimeout is how long a member may send nothing before it no longer counts as reachable. If gossip also
	// reports it dead, it is then considered failed.
	silenceTimeout = time.Second
	// unreachableTimeout is how long a member without a stream may send nothing before it is considered failed: see
	// checkOffline.
	unreachableTimeout = 3 * time.Second
	// heartbeatInterval is the time between two Beat messages.
	heartbeatInterval = 250 * time.Millisecond
	// claimDelay is how long this node waits before it asks to take over a partition without an owner, unless a check
	// needs it.
	claimDelay = 50 * time.Millisecond
	// liveOwnerClaimDelay is how long this node waits before it asks to take over a partition whose last known owner is
	// still running.
	liveOwnerClaimDelay = time.Second
	// claimBackoff is the least time before a failed attempt to take over a partition is retried. Jitter makes it up to
	// twice as long.
	claimBackoff = 20 * time.Millisecond
	// resendInterval is the time before this node repeats a request that got no response, or a refused handover.
	resendInterval = 100 * time.Millisecond
	// fetchTimeout is the longest that a node taking over partitions waits for the next chunk of their replicas.
	fetchTimeout = 10 * time.Second
	// resumeDelay is how long this node waits after a stall of its process before it decides checks again, if no other
	// node connects to it.
	resumeDelay = 250 * time.Millisecond
	// mergeTimeout is the longest that a partition's checks wait for another owner of the partition to send its usage.
	mergeTimeout = time.Second
	// memberRetention is how long this node remembers a member that has failed or left.
	memberRetention = 10 * time.Minute
)

// sweepTicks is the number of ticks over which reconcileSome visits every partition once.
const sweepTicks = 5

// maxFrozen limits how many partitions are handed over at once. Each handover queues behind the earlier ones in the
// stream, and its partition decides no checks while it waits.
const maxFrozen = 8

// maxFrozenIfEmpty is the higher limit on concurrent handovers for a node without buckets, such as the first node of a new cluster,
// which has thousands queued. Each partition then blocks its checks several times as long, so other nodes keep to maxFrozen.
const maxFrozenIfEmpty = 256

// Config configures a Machine.
type Config struct {
	Self       Member // this node; its State must be Joining
	Partitions int
	Replicas   int // replicas per partition: 0 or 1
	// Place distributes the partitions over the nodes with the given ids. Both results are indexed by partition: owners
	// has the id of the intended owner, and heirs has the id of the node that would be the owner if the node named by
	// without were missing. "" means no node.
	Place func(ids []string, without string) (owners, heirs []string)
	// Keeps is true if the node saves its buckets to disk. It then drops no replicas while it leaves.
	Keeps bool
	Rand  *rand.Rand
	// Retain is how long another node may need to save what it has received to disk. With Keeps, buckets sent to an
	// owner for merging are kept that much longer after their delivery.
	Retain time.Duration

	Zone string // this node's zone, or ""
	// PlaceOutside returns the intended owners, like Place, for the nodes outside this node's zone. It is required if
	// Zone is set. It is a separate function because the algorithm behind each is fast only while its set of nodes
	// changes little between calls.
	PlaceOutside func(ids []string) []string
	// MinNodes is the number of reachable members, including this node, below which it decides no checks. 0 means no
	// minimum.
	MinNodes int
	// IsEmpty reports whether this node has no buckets, so that more handovers can run at once. It may be nil.
	IsEmpty func() bool
}

// A replica is the owner's record of another node to which it replicates a partition's buckets.
type replica struct {
	boot     uint64 // boot ID of the node that stores the replica, or 0 if this entry is unused
	complete bool   // that node has received all buckets
}

// A partition is this node's state for one partition. Other members are referred to by boot ID, with 0 for none.
type partition struct {
	role   Role
	epoch  Epoch // the epoch in which this node owns the partition
	latest Epoch // the newest epoch that this node knows of

	// Used while checks wait for a handover, or for a merge of another owner's usage (role Frozen):
	nextOwner     uint64        // receiver of the handover, or 0 while this node waits to merge another owner's usage
	nextEpoch     Epoch         // the epoch offered to nextOwner; each offer has a newer one
	offered       bool          // the Handover message was sent on the current stream
	mergeDeadline time.Duration // when to stop waiting for the other owner's usage

	// Used while this node owns the partition:
	replicas   [2]replica
	dropSent   bool   // the other nodes were told to drop their outdated replicas
	dropExempt uint64 // the member that was left out of that Drop because it stores the replica

	// Used while this node owns the partition but decides no checks because of Config.MinNodes: see offerToClaimant.
	claimant    uint64        // the member that last asked to take the partition over
	claimExpiry time.Duration // when that request expires

	// Used while another node owns the partition:
	replicaBoot uint64  // the member that stores the replica, or 0 if unknown: see locate.go
	version     Version // version of the local replica, or zero if there is none
	source      uint64  // the member from which the local replica accepts changes
	journaled   bool    // source streams changes to the replica, so version is stale: use replicaVersion
	awaitsDrop  bool    // this node is the former owner, and keeps its replica until told to drop it
	mayBeAhead  bool    // the local replica is from disk or a failed node, so may have usage the owner lacks

	contested         bool // another node may still be deciding checks in an older epoch, unaware of the newest
	noCompleteReplica bool // no node had a complete replica when this node asked to take over
	stashedOnLeave    bool // this node is leaving, and has set the replica aside for another node to merge

	// The state of the stash: buckets set aside because they may have usage that the owner lacks. See merge.go.
	stashPending bool          // buckets that were set aside have yet to be sent to the owner
	stashSentTo  uint64        // the member to which those buckets are in flight, or 0
	stashNumber  uint64        // sequence number of that transfer, which Delivered must match
	stashExpiry  time.Duration // those buckets are kept at least until then; 0 if none are being retained

	waitingSince time.Duration // when this node gave the partition up, or became its intended owner
	retryAt      time.Duration // no takeover or handover starts before this time
	wanted       bool          // a check is waiting for the partition to get an owner
	claim        *claim
	fetchFrom    uint64 // the member whose replica this node awaits in order to take the partition over
	route        Route
}

// awaitsMerge reports whether the partition's checks wait until the usage of another owner has been merged into it.
func (p *partition) awaitsMerge() bool { return p.role == Frozen && p.nextOwner == 0 }

// awaitsResponse reports whether this node has offered the partition to this member in this epoch, and awaits the
// response.
func (p *partition) awaitsResponse(boot uint64, e Epoch) bool {
	return p.role == Frozen && p.nextOwner == boot && p.nextEpoch == e
}

// hasReplica reports whether this node stores a replica of the partition, complete or not.
func (p *partition) hasReplica() bool { return p.version != Version{} }

// Machine is the ownership state of one node. Its methods report events, and return the effects that the caller has to
// carry out. It is not safe for concurrent use.
type Machine struct {
	config        Config
	self          Member
	mayActivate   bool // gossip allows this node to become active
	now           time.Duration
	stalled       bool          // this process has stalled, and not all members have reconnected since
	stalledAt     time.Duration // when the stall was detected
	lastHeartbeat time.Duration // when the last heartbeat was sent
	minimum

	members        map[uint64]*member // by boot ID
	sortedBoots    []uint64           // the keys of members, for a deterministic order
	placed         map[string]uint64  // boot IDs of the active members that get partitions, by node id
	zones          Zones              // number of active members in each zone
	intendedOwners []uint64           // by partition, the boot ID of the intended owner, or 0
	replicaNodes   []uint64           // by partition, where the replica goes if this node is the owner, or 0
	placementStale bool               // intendedOwners and replicaNodes have to be recomputed
	sweepCursor    int                // the partition that reconcileSome visited last
	lastOfflineAt  time.Duration      // when a member was last found to have failed or left
	awaited        []string           // ids of nodes from before this node's restart that it still expects
	neverReturned  []string           // ids of nodes from before the restart that it has not reached since
	awaitDeadline  time.Duration      // until then, no partition is taken over while awaited nodes are missing
	rejoined       bool               // other nodes already owned partitions when this node joined
	recalls        map[string]bool    // ids of nodes whose replicas may be newer: see recallReplicas

	parts           []partition
	frozen          int  // number of handovers in progress
	handoverQueued  bool // more handovers are waiting because maxFrozen was reached
	handoverEnded   bool // a handover has ended, so a waiting one may start
	claims          []*claim
	lastClaimNumber uint64 // last number used in an Ask, for a takeover or for confirmMinNodes
	notReady        string

	// The output of the current event. finish batches the entries for many partitions into one message each, and
	// returns the effects.
	effects       []Effect
	helloPending  bool                 // broadcast a Hello
	announcements []Holding            // newly owned partitions, to broadcast in an Announce
	offers        map[uint64]*Handover // handovers to send, by receiver
	drops         map[uint64][]Holding // Drop messages to send, by the one member that keeps its replica
	accepts       map[uint64][]Holding // accepted handovers, by their sender
	refuses       map[uint64][]Holding // refused handovers, by their sender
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

// Tick advances the machine's time. Call it about every 20 ms. Every 100 ms is enough while the machine is not Busy and
// no event has occurred for some seconds.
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

// Sole reports whether all other members have failed or left. No node can then take over during a stall of this
// process, so Stopped need not be called.
func (m *Machine) Sole() bool {
	return !slices.ContainsFunc(m.sortedBoots, func(boot uint64) bool { return !m.members[boot].offline })
}

// Stopped reports to the machine that this process has stalled for so long that other nodes may have taken over its
// partitions. The node decides no checks until every member has reconnected and sent a new [Hello], or is found to have
// failed.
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

// pause stops deciding checks for a partition, or aborts the attempt to take it over. A handover in progress still
// waits for its response.
func (m *Machine) pause(i int) {
	switch p := &m.parts[i]; {
	case p.role == Holds || p.awaitsMerge():
		m.setRole(i, Paused, p.epoch, Halted)
	case p.role == Claiming:
		m.abortClaim(i)
	}
}

// resume lets this node decide checks again after a stall of its process (see Stopped), once all members have
// reconnected and confirmMinNodes succeeds.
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

// unpause resumes deciding checks for the partitions that pause has stopped, and gives up those that have a newer owner
// by now. It does neither while this node is still recovering from a stall, or is below Config.MinNodes.
func (m *Machine) unpause() {
	m.placementStale = true
	if m.stalled || m.belowMin {
		return
	}
	for i := range m.parts {
		switch p := &m.parts[i]; {
		case p.role != Paused:
		case m.hasNewerOwner(p, p.epoch), m.hasMinimum() && p.latest.After(p.epoch):
			// With MinNodes, step down even if the newer owner has failed: the next owner then starts from that owner's
			// replica, which has the usage counted on the majority side of the network partition.
			m.stepDown(i, p.latest)
		case m.now < p.mergeDeadline:
			m.setRole(i, Frozen, p.epoch, Offered)
		default:
			m.setRole(i, Holds, p.epoch, Resumed)
		}
	}
}

// Busy reports whether the machine is waiting for something that may depend only on time, so that Tick should be called
// at its shorter interval.
func (m *Machine) Busy() bool {
	joiningOrLeaving := m.notReady != "" || m.self.State != Active
	movesPartitions := m.frozen > 0 || len(m.claims) > 0
	return joiningOrLeaving || m.stalled || m.belowMin || movesPartitions
}

// NotReady returns why this node is not ready for checks, or "" if it is. A ready node stays ready until it leaves.
func (m *Machine) NotReady() string { return m.notReady }

func (m *Machine) checkReady() {
	switch {
	case m.self.State >= Leaving:
		m.notReady = "leaving the cluster"
	case m.self.State == Active && m.belowMin:
		// Report ready even below Config.MinNodes: if nodes start one by one, the next starts only once this one is ready.
		m.notReady = ""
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

// broadcast sends a message to every running member to which a stream is open. The other members get the same
// information from the Hello when their stream opens.
func (m *Machine) broadcast(message Message) {
	for _, boot := range m.sortedBoots {
		if !m.members[boot].offline {
			m.send(boot, message)
		}
	}
}

// finish is the last step in handling any event: it recomputes the intended owners and updates the partitions as
// needed, and returns the accumulated effects.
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

// flush sends the messages that were batched across partitions during the event.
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
