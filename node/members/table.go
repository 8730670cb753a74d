package members

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// An entry is what this node knows about another member: the metadata that the member last gossiped, and this node's
// own observations.
type entry struct {
	Member
	rawMeta     string    // the member's encoded metadata, as received
	unconfirmed bool      // the member reports that it runs on its own, and no peer has connected to it yet
	started     int64     // the member's start time in Unix milliseconds, or 0 if unknown
	diedAt      time.Time // when gossip last declared the member dead; kept if the member comes back
	goneAt      time.Time // when its peer port last refused connections, or responded as another incarnation
	// missedUDPPings counts the consecutive gossip probes to which the member responded over TCP but not over UDP.
	missedUDPPings int
	probeState
}

// A memberTable holds the state of this node and of all other members. Memberlist's callbacks update it while they hold
// memberlist's lock, so the table's own lock must only be held briefly.
type memberTable struct {
	changed          chan struct{} // signals Members.run that the table has changed; buffers one signal
	requireAuth      bool          // members must authenticate (Config.Proven)
	requireReachable bool          // becoming active requires reaching another member (Config.Reach)

	mu                sync.Mutex // guards what follows
	self              meta
	gossipAddr        string                // gossip address of this node
	others            map[string]entry      // the other members, by their name in memberlist
	addrHistory       map[string]addrRecord // the member last seen at each gossip address
	refusal           error                 // why the most recently refused node cannot be in this cluster
	refusedID         string                // id of the refused node; takeRefusal clears it
	placementConflict *RefusedError         // if set, this node must exit: an older cluster partitions Redis keys differently
	discovered        bool                  // this node has found its cluster, or has stopped waiting for it
	isolated          bool                  // this node has seeds, but has reached none since it started
	firstPushPull     time.Time             // when another node's member list was first accepted; zero until then
	mayActivate       bool                  // checkActivation has allowed this node to become active
	hadInboundConn    bool                  // another node has connected to this node's peer port
	keyMismatchAddr   string                // a node that had other gossip keys when last contacted, or ""

	// duplicates holds the other incarnations (processes) with this node's id that were in the member lists of peers. The map
	// t.others may lack them: gossip does not tell a joining node of members that are suspected to be dead, but may still run.
	duplicates      map[uint64]Member
	roundDuplicates map[uint64]Member // the part of duplicates that peers have listed since beginRound
}

func (t *memberTable) init(self meta) {
	t.changed = make(chan struct{}, 1)
	t.self = self
	t.others = map[string]entry{}
	t.addrHistory = map[string]addrRecord{}
	t.duplicates = map[uint64]Member{}
	t.roundDuplicates = map[uint64]Member{}
}

func (t *memberTable) setPeer(addr string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.self.Peer = addr
}

func (t *memberTable) setGossip(addr string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.gossipAddr = addr
}

func (t *memberTable) notifyChanged() {
	select {
	case t.changed <- struct{}{}:
	default:
	}
}

// name returns the name of this node in memberlist.
func (t *memberTable) name() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return memberlistName(t.self.ID, t.self.Incarnation)
}

func (t *memberTable) state() State {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.self.State
}

// advanceState moves this node's state forward to s, and reports whether the state changed.
func (t *memberTable) advanceState(s State) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s <= t.self.State {
		return false
	}
	t.self.State = s
	t.notifyChanged()
	return true
}

// encodeMeta returns the metadata that this node gossips, in at most limit bytes.
func (t *memberTable) encodeMeta(limit int) ([]byte, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	advertised := t.self
	if advertised.Unconfirmed && advertised.State == Active {
		advertised.State = Joining
	}
	if advertised.State == Leaving {
		// Other nodes keep this metadata after this node has stopped. Reset the required protocol version, because
		// older releases refuse to join a cluster in which any listed node requires a version that they lack.
		advertised.MinProtocol = MinProtocol
	}
	return advertised.encode(limit)
}

// selfMember returns this node as a Member.
func (t *memberTable) selfMember() Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.selfMemberLocked()
}

func (t *memberTable) selfMemberLocked() Member {
	return Member{
		ID:            t.self.ID,
		Boot:          t.self.Incarnation,
		State:         t.self.State,
		Peer:          t.self.Peer,
		Self:          true,
		Protocol:      t.self.MaxProtocol,
		Plain:         !t.self.Secured,
		RESP:          t.self.RESP,
		Zone:          t.self.Zone,
		RESPAdvertise: t.self.RESPAdvertise,
		LimitsFile:    t.self.LimitsFile,
		Cleared:       t.mayActivate && !t.reachesNoMember(),
		Alone:         t.isolated,
	}
}

// view builds the current View, and deletes members that have been dead for longer than deadRetention. A dead
// incarnation is listed only if its id has no live one, and then only the one that died last. While this node runs on
// its own and waits for a first connection from a peer (see [Members.Guest]), it lists only itself.
func (t *memberTable) view() View {
	t.mu.Lock()
	defer t.mu.Unlock()
	lastDead := map[string]entry{} // for each id, the incarnation that died last
	living := map[string]bool{t.self.ID: true}
	v := View{t.selfMemberLocked()}
	if t.self.Unconfirmed {
		return v
	}
	for name, e := range t.others {
		switch {
		case e.State == Dead && time.Since(e.diedAt) > deadRetention:
			delete(t.others, name)
		case !e.everResponded && (e.unconfirmed || t.requireAuth):
			// The member is left out of the View until its peer port has responded to a probe.
		case e.State != Dead:
			living[e.ID] = true
			v = append(v, e.Member)
		case lastDead[e.ID].diedAt.Before(e.diedAt):
			lastDead[e.ID] = e
		}
	}
	for id, e := range lastDead {
		if !living[id] {
			v = append(v, e.Member)
		}
	}
	others := v[1:]
	slices.SortFunc(others, func(a, b Member) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Boot, b.Boot))
	})
	return v
}

// liveMembers returns the other members that are not dead.
func (t *memberTable) liveMembers() (all []Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.others {
		if e.State != Dead {
			all = append(all, e.Member)
		}
	}
	return all
}

// liveAddrs returns the gossip addresses of the members that gossip has not declared dead and that are not known to
// have stopped (see isGone).
func (t *memberTable) liveAddrs() map[string]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	living := map[string]bool{}
	for _, e := range t.others {
		if e.State != Dead && !e.isGone() {
			living[e.Gossip] = true
		}
	}
	return living
}

// lostAddrs returns the gossip addresses of the members that gossip has declared dead or that are known to have
// stopped.
func (t *memberTable) lostAddrs() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var lost []string
	for _, e := range t.others {
		if e.State == Dead || e.isGone() {
			lost = append(lost, e.Gossip)
		}
	}
	return lost
}

// upsert adds or updates a member when memberlist reports that it has joined or changed its metadata.
func (t *memberTable) upsert(n *memberlist.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, err := decodeMeta(n.Meta)
	if err != nil || m.Incarnation == t.self.Incarnation {
		return // admit has already reported invalid metadata, and this node is not stored in others
	}
	next := entry{rawMeta: string(n.Meta), unconfirmed: m.Unconfirmed, started: m.Started}
	next.Member = Member{
		ID:            m.ID,
		Boot:          m.Incarnation,
		State:         m.State,
		Peer:          m.Peer,
		Gossip:        gossipAddrOf(n),
		Protocol:      min(m.MaxProtocol, t.self.MaxProtocol),
		Plain:         !m.Secured,
		RESP:          m.RESP,
		Zone:          m.Zone,
		RESPAdvertise: m.RESPAdvertise,
		LimitsFile:    m.LimitsFile,
	}
	if before := t.others[n.Name]; before.Boot == next.Boot && before.Peer == next.Peer {
		next.probeState = before.probeState
		next.diedAt = before.diedAt
		if before.State == Dead && before.isGone() {
			next.revived = true
		}
	}
	t.others[n.Name] = next
	t.recordAddr(next.Member)
	t.notifyChanged()
}

// handleLeave is called when memberlist drops a member. A member that has announced its exit is deleted, and any other
// is marked as dead.
func (t *memberTable) handleLeave(n *memberlist.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.others[n.Name]
	switch {
	case !ok:
		return
	case e.State == Leaving:
		// Also delete dead incarnations with the same id. The node was restarted after those crashes and has now left
		// gracefully, so it must not be reported as dead.
		maps.DeleteFunc(t.others, func(name string, o entry) bool {
			deadPredecessor := o.ID == e.ID && o.State == Dead
			return name == n.Name || deadPredecessor
		})
	default:
		e.State = Dead
		e.diedAt = time.Now()
		t.others[n.Name] = e
	}
	t.notifyChanged()
}

// Gone records that an incarnation has stopped: its peer port refuses connections, or another incarnation responds
// there. The record expires, so callers repeat the call for as long as the condition lasts.
func (m *Members) Gone(boot uint64) { m.table.markGone(boot) }

// How long a member counts as stopped after a call of Gone. The time is longer for a dead member, to cover the period
// in which memberlist still gossips to it.
const (
	goneTTL     = 2 * time.Second
	deadGoneTTL = 2 * gossipToDeadTime
)

func (t *memberTable) markGone(incarnation uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, e := range t.others {
		if e.Boot == incarnation && !e.revived {
			e.goneAt = time.Now()
			t.others[name] = e
		}
	}
}

// isGone reports whether a member, given by its name in memberlist, is known to have stopped. Messages to it could
// reach an unrelated node or program that has taken over its address.
func (t *memberTable) isGone(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.others[name].isGone()
}

func (e entry) isGone() bool {
	since := time.Since(e.goneAt)
	if e.State == Dead {
		return since < deadGoneTTL
	}
	return since < goneTTL
}

// These types adapt memberTable to memberlist's callback interfaces.
type (
	metaDelegate      memberTable
	eventDelegate     memberTable
	admissionDelegate memberTable
)

func (d *metaDelegate) NodeMeta(limit int) []byte {
	// Start has checked that the metadata fits the limit. Later changes add a few bytes at most.
	data, err := (*memberTable)(d).encodeMeta(limit)
	if err != nil {
		return nil
	}
	return data
}

func (d *metaDelegate) GetBroadcasts(int, int) [][]byte           { return nil }
func (d *eventDelegate) NotifyJoin(n *memberlist.Node)            { (*memberTable)(d).upsert(n) }
func (d *eventDelegate) NotifyUpdate(n *memberlist.Node)          { (*memberTable)(d).upsert(n) }
func (d *eventDelegate) NotifyLeave(n *memberlist.Node)           { (*memberTable)(d).handleLeave(n) }
func (d *admissionDelegate) NotifyAlive(n *memberlist.Node) error { return (*memberTable)(d).admit(n) }

// NotifyMerge checks the member list that a push/pull has delivered. An error makes memberlist discard the list.
func (d *admissionDelegate) NotifyMerge(nodes []*memberlist.Node) error {
	t := (*memberTable)(d)
	var refusal error
	id, _, _ := strings.Cut(t.name(), "@")
	// Keep checking after an incompatible node. A later one may belong to an older cluster that partitions Redis keys
	// differently (Config.BySlot), in which case this process must exit: see mustYieldTo.
	for _, n := range nodes {
		// Memberlist lists departed nodes for some seconds, and their protocol versions no longer matter.
		if !isLive(n) {
			continue
		}
		// After a refusal, skip earlier runs of this node itself, so that the error keeps naming the incompatible peer.
		if refusal != nil && strings.HasPrefix(n.Name, id+"@") {
			continue
		}
		if err := t.admit(n); err != nil {
			refusal = err
		}
	}
	if refusal != nil {
		return refusal
	}
	return t.recordPushPull(nodes)
}

// isLive reports whether memberlist considers a node alive or merely suspect, as opposed to dead or departed.
func isLive(n *memberlist.Node) bool {
	return n.State == memberlist.StateAlive || n.State == memberlist.StateSuspect
}

func gossipAddrOf(n *memberlist.Node) string {
	return net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port)))
}

// memberlistName returns the name under which memberlist knows an incarnation of a node.
func memberlistName(id string, incarnation uint64) string {
	return fmt.Sprintf("%s@%016x", id, incarnation)
}

// incarnationIn extracts the incarnation from a name made by memberlistName. It returns 0 for any other name.
func incarnationIn(name string) uint64 {
	incarnation, err := strconv.ParseUint(name[strings.LastIndexByte(name, '@')+1:], 16, 64)
	if err != nil {
		return 0 // a placeholder name, such as syncReceiverName
	}
	return incarnation
}
