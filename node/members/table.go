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
	meta    string    // its metadata, as it was received
	guest   bool      // its metadata says that it is a guest: see reach.go
	started int64     // see meta.Started
	diedAt  time.Time // when gossip last found it dead; it may be listed again since
	goneAt  time.Time // when its peer port last refused connections, or another boot answered there
	// missedPings counts the probes in a row that it has answered over TCP, but not by UDP.
	missedPings int
	probeState
}

// record holds what is known of this node and all others. Memberlist's callbacks write to it while they hold
// memberlist's lock, so its own lock may only be held for moments.
type record struct {
	changed    chan struct{} // gets a signal when there is news; holds one
	needsProof bool          // Config.Proven
	needsReach bool          // Config.Reach

	mu            sync.Mutex // guards what follows
	self          meta
	gossip        string           // gossip address of this node
	others        map[string]entry // by name in memberlist
	places        map[string]place // by gossip address
	refusal       error            // why the last refused node cannot be in one cluster with this one
	refusedID     string           // id of that node, until takeRefusal
	outranked     *RefusedError    // see outrankedBy
	met           bool             // this node has met the cluster, or goes on alone
	alone         bool             // it has seeds, and has reached none since it started
	firstExchange time.Time        // when states were first exchanged; zero before
	cleared       bool             // this node may become active
	reached       bool             // another node has connected to this one
	shutOutSeed   string           // address of a seed that had other gossip keys, in the last round

	// Boots with this node's own id that other nodes listed when they exchanged states with this one. Gossip
	// does not tell a joining node of members that are only suspected to be dead, and those may be running.
	namesakes map[uint64]Member
	heard     map[uint64]Member // those listed in the present round of exchanges
}

func (r *record) init(self meta) {
	r.changed = make(chan struct{}, 1)
	r.self = self
	r.others = map[string]entry{}
	r.places = map[string]place{}
	r.namesakes = map[uint64]Member{}
	r.heard = map[uint64]Member{}
}

func (r *record) setPeer(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.self.Peer = addr
}

func (r *record) setGossip(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gossip = addr
}

func (r *record) poke() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// name returns the name of this node in memberlist.
func (r *record) name() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return nameOf(r.self.ID, r.self.Boot)
}

func (r *record) state() State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.self.State
}

// advance moves this node's state forward, and reports whether that changed it.
func (r *record) advance(s State) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s <= r.self.State {
		return false
	}
	r.self.State = s
	r.poke()
	return true
}

func (r *record) encode(limit int) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	told := r.self
	if told.Guest && told.State == Active {
		told.State = Joining
	}
	if told.State == Leaving {
		// This metadata outlives the node, and older releases refuse a cluster that lists a higher requirement.
		told.MinProtocol = MinProtocol
	}
	return told.encode(limit)
}

// me returns this node as a Member.
func (r *record) me() Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.meLocked()
}

func (r *record) meLocked() Member {
	return Member{
		ID:            r.self.ID,
		Boot:          r.self.Boot,
		State:         r.self.State,
		Peer:          r.self.Peer,
		Self:          true,
		Protocol:      r.self.MaxProtocol,
		Plain:         !r.self.Secured,
		RESP:          r.self.RESP,
		Zone:          r.self.Zone,
		RESPAdvertise: r.self.RESPAdvertise,
		LimitsFile:    r.self.LimitsFile,
		Cleared:       r.cleared && !r.isolated(),
		Alone:         r.alone,
	}
}

// view returns the present View. Of an id whose boots are all dead it lists the one that died last, and other
// dead boots not at all. As a guest, this node lists only itself.
func (r *record) view() View {
	r.mu.Lock()
	defer r.mu.Unlock()
	shown := map[string]entry{} // by id, the dead boot that died last
	living := map[string]bool{r.self.ID: true}
	v := View{r.meLocked()}
	if r.self.Guest {
		return v
	}
	for name, e := range r.others {
		switch {
		case e.State == Dead && time.Since(e.diedAt) > deadMemory:
			delete(r.others, name)
		case !e.answered && (e.guest || r.needsProof):
			// The member is hidden until its peer port has responded to a probe.
		case e.State != Dead:
			living[e.ID] = true
			v = append(v, e.Member)
		case shown[e.ID].diedAt.Before(e.diedAt):
			shown[e.ID] = e
		}
	}
	for id, e := range shown {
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
func (r *record) present() (all []Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.others {
		if e.State != Dead {
			all = append(all, e.Member)
		}
	}
	return all
}

// living returns the gossip addresses of the members that are neither dead nor gone (see isGone).
func (r *record) living() map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	living := map[string]bool{}
	for _, e := range r.others {
		if e.State != Dead && !e.isGone() {
			living[e.Gossip] = true
		}
	}
	return living
}

// lost returns the gossip addresses of the members that living leaves out.
func (r *record) lost() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var lost []string
	for _, e := range r.others {
		if e.State == Dead || e.isGone() {
			lost = append(lost, e.Gossip)
		}
	}
	return lost
}

func (r *record) put(n *memberlist.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m, err := decodeMeta(n.Meta)
	if err != nil || m.Boot == r.self.Boot {
		return // admit has reported the error; or the member is this node itself
	}
	next := entry{meta: string(n.Meta), guest: m.Guest, started: m.Started}
	next.Member = Member{
		ID:            m.ID,
		Boot:          m.Boot,
		State:         m.State,
		Peer:          m.Peer,
		Gossip:        gossipOf(n),
		Protocol:      min(m.MaxProtocol, r.self.MaxProtocol),
		Plain:         !m.Secured,
		RESP:          m.RESP,
		Zone:          m.Zone,
		RESPAdvertise: m.RESPAdvertise,
		LimitsFile:    m.LimitsFile,
	}
	if before := r.others[n.Name]; before.Boot == next.Boot && before.Peer == next.Peer {
		next.probeState = before.probeState
		next.diedAt = before.diedAt
		if before.State == Dead && before.isGone() {
			next.returned = true
		}
	}
	r.others[n.Name] = next
	r.remember(next.Member)
	r.poke()
}

func (r *record) remove(n *memberlist.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, ok := r.others[n.Name]
	switch {
	case !ok:
		return
	case e.State == Leaving:
		// An earlier run of the node may have been killed. It was replaced by this one, so nobody misses it.
		maps.DeleteFunc(r.others, func(name string, o entry) bool {
			deadPredecessor := o.ID == e.ID && o.State == Dead
			return name == n.Name || deadPredecessor
		})
	default:
		e.State = Dead
		e.diedAt = time.Now()
		r.others[n.Name] = e
	}
	r.poke()
}

// Gone notes that the peer port of a boot refuses connections, or that another boot answers there. Callers
// repeat it for as long as that is so.
func (m *Members) Gone(boot uint64) { m.record.markGone(boot) }

// How long that counts. Memberlist goes on gossiping to dead members for a while, so it is longer for them.
const (
	stillGone = 2 * time.Second
	longGone  = 2 * gossipToTheDead
)

func (r *record) markGone(boot uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, e := range r.others {
		if e.Boot == boot && !e.returned {
			e.goneAt = time.Now()
			r.others[name] = e
		}
	}
}

// isGone reports whether a member, given by its name in memberlist, is known to have stopped. Messages to it
// would reach the node or program that has its address now.
func (r *record) isGone(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.others[name].isGone()
}

func (e entry) isGone() bool {
	since := time.Since(e.goneAt)
	if e.State == Dead {
		return since < longGone
	}
	return since < stillGone
}

// The delegates are the record, with the methods that memberlist calls.
type (
	metaDelegate  record
	eventDelegate record
	admission     record
)

func (d *metaDelegate) NodeMeta(limit int) []byte {
	// Start has made sure that the metadata fits. Later changes add a few bytes at most.
	data, err := (*record)(d).encode(limit)
	if err != nil {
		return nil
	}
	return data
}

func (d *metaDelegate) GetBroadcasts(int, int) [][]byte   { return nil }
func (d *eventDelegate) NotifyJoin(n *memberlist.Node)    { (*record)(d).put(n) }
func (d *eventDelegate) NotifyUpdate(n *memberlist.Node)  { (*record)(d).put(n) }
func (d *eventDelegate) NotifyLeave(n *memberlist.Node)   { (*record)(d).remove(n) }
func (d *admission) NotifyAlive(n *memberlist.Node) error { return (*record)(d).admit(n) }

func (d *admission) NotifyMerge(nodes []*memberlist.Node) error {
	r := (*record)(d)
	var refusal error
	id, _, _ := strings.Cut(r.name(), "@")
	for _, n := range nodes { // all of them, since any may outrank this node
		// Memberlist lists departed nodes for some seconds, and their protocol versions no longer matter.
		if !isLiving(n) {
			continue
		}
		// Once a node has been refused, an earlier incarnation of this node must not replace that error with its own.
		if refusal != nil && strings.HasPrefix(n.Name, id+"@") {
			continue
		}
		if err := r.admit(n); err != nil {
			refusal = err
		}
	}
	if refusal != nil {
		return refusal
	}
	return r.exchanged(nodes)
}

// isLiving reports whether a node that was listed in an exchange of states is not dead there.
func isLiving(n *memberlist.Node) bool {
	return n.State == memberlist.StateAlive || n.State == memberlist.StateSuspect
}

func gossipOf(n *memberlist.Node) string {
	return net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port)))
}

// nameOf returns the name of a boot in memberlist.
func nameOf(id string, boot uint64) string { return fmt.Sprintf("%s@%016x", id, boot) }

// bootIn returns the boot in such a name, or 0 if it has none.
func bootIn(name string) uint64 {
	boot, err := strconv.ParseUint(name[strings.LastIndexByte(name, '@')+1:], 16, 64)
	if err != nil {
		return 0 // such as newsName
	}
	return boot
}
