package members

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// entry is what is known of a member: what it last said about itself in gossip, and what this node has seen.
type entry struct {
	Member
	rawMeta     string    // its metadata, as it was received
	unconfirmed bool      // its metadata says that it is a guest: see reach.go
	started     int64     // see meta.Started
	diedAt      time.Time // when gossip last found it dead; it may be listed again since
	goneAt      time.Time // when its peer port last refused connections, or another boot answered there
	// missedPings counts the probes in a row that it has answered over TCP, but not by UDP.
	missedUDPPings int
	probeState
}

// record holds what is known of this node and all others. Memberlist's callbacks write to it while they hold
// memberlist's lock, so its own lock may only be held for moments.
type memberTable struct {
	changed          chan struct{} // gets a signal when there is news; holds one
	requireAuth      bool          // Config.Proven
	requireReachable bool          // Config.Reach

	mu                sync.Mutex // guards what follows
	self              meta
	gossipAddr        string                // gossip address of this node
	others            map[string]entry      // by name in memberlist
	addrHistory       map[string]addrRecord // by gossip address
	refusal           error                 // why the last refused node cannot be in one cluster with this one
	refusedID         string                // id of that node, until takeRefusal
	placementConflict *RefusedError         // see outrankedBy
	discovered        bool                  // this node has met the cluster, or goes on alone
	isolated          bool                  // it has seeds, and has reached none since it started
	firstPushPull     time.Time             // when states were first exchanged; zero before
	mayActivate       bool                  // this node may become active
	hadInboundConn    bool                  // another node has connected to this one
	keyMismatchAddr   string                // address of a seed that had other gossip keys, in the last round

	// Boots with this node's own id that other nodes listed when they exchanged states with this one. Gossip
	// does not tell a joining node of members that are only suspected to be dead, and those may be running.
	duplicates      map[uint64]Member
	roundDuplicates map[uint64]Member // those listed in the present round of exchanges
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

// advance moves this node's state forward, and reports whether that changed it.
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

func (t *memberTable) encodeMeta(limit int) ([]byte, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	advertised := t.self
	if advertised.Unconfirmed && advertised.State == Active {
		advertised.State = Joining
	}
	if advertised.State == Leaving {
		// This metadata outlives the node, and older releases refuse a cluster that lists a higher requirement.
		advertised.MinProtocol = MinProtocol
	}
	return advertised.encode(limit)
}

// me returns this node as a Member.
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

// view returns the present View. Of an id whose boots are all dead it lists the one that died last, and other
// dead boots not at all. As a guest, this node lists only itself.
func (t *memberTable) view() View {
	t.mu.Lock()
	defer t.mu.Unlock()
	lastDead := map[string]entry{} // by id, the dead boot that died last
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
			// The member is hidden until its peer port has responded to a probe.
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
	sort.Slice(others, func(i, j int) bool {
		a, b := &others[i], &others[j]
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Boot, b.Boot)) < 0
	})
	return v
}

// present returns the members that are not dead.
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

// living returns the gossip addresses of the members that are neither dead nor gone (see isGone).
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

// lost returns the gossip addresses of the members that living leaves out.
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

func (t *memberTable) upsert(n *memberlist.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, err := decodeMeta(n.Meta)
	if err != nil || m.Incarnation == t.self.Incarnation {
		return // admit has reported the error; or the member is this node itself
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

func (t *memberTable) handleLeave(n *memberlist.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.others[n.Name]
	switch {
	case !ok:
		return
	case e.State == Leaving:
		// An earlier run of the node may have been killed. It was replaced by this one, so nobody misses it.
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

// Gone notes that the peer port of a boot refuses connections, or that another boot answers there. Callers
// repeat it for as long as that is so.
func (m *Members) Gone(boot uint64) { m.table.markGone(boot) }

// How long that counts. Memberlist goes on gossiping to dead members for a while, so it is longer for them.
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

// isGone reports whether a member, given by its name in memberlist, is known to have stopped. Messages to it
// would reach the node or program that has its address now.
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

// The delegates are the record, with the methods that memberlist calls.
type (
	metaDelegate      memberTable
	eventDelegate     memberTable
	admissionDelegate memberTable
)

func (d *metaDelegate) NodeMeta(limit int) []byte {
	// Start has made sure that the metadata fits. Later changes add a few bytes at most.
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

func (d *admissionDelegate) NotifyMerge(nodes []*memberlist.Node) error {
	t := (*memberTable)(d)
	var refusal error
	id, _, _ := strings.Cut(t.name(), "@")
	for _, n := range nodes { // all of them, since any may outrank this node
		// Memberlist lists departed nodes for some seconds, and their protocol versions no longer matter.
		if !isLive(n) {
			continue
		}
		// Once a node has been refused, an earlier incarnation of this node must not replace that error with its own.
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

// isLiving reports whether a node that was listed in an exchange of states is not dead there.
func isLive(n *memberlist.Node) bool {
	return n.State == memberlist.StateAlive || n.State == memberlist.StateSuspect
}

func gossipAddrOf(n *memberlist.Node) string {
	return net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port)))
}

// nameOf returns the name of a boot in memberlist.
func memberlistName(id string, incarnation uint64) string {
	return fmt.Sprintf("%s@%016x", id, incarnation)
}

// bootIn returns the boot in such a name, or 0 if it has none.
func incarnationIn(name string) uint64 {
	incarnation, err := strconv.ParseUint(name[strings.LastIndexByte(name, '@')+1:], 16, 64)
	if err != nil {
		return 0 // such as newsName
	}
	return incarnation
}
