package members

import (
	"cmp"
	"maps"
	"slices"
	"sort"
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
	r.others, r.places = map[string]entry{}, map[string]place{}
	r.namesakes, r.heard = map[uint64]Member{}, map[uint64]Member{}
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

// takeRefusal returns the id of the node that was refused last, and why. It returns each refusal once.
func (r *record) takeRefusal() (of string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refusedID == "" {
		return "", nil
	}
	of, r.refusedID = r.refusedID, ""
	return of, r.refusal
}

// refusalIn returns the last refusal if an error of memberlist, which does not wrap it, has its text.
func (r *record) refusalIn(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refusal != nil && strings.Contains(err.Error(), r.refusal.Error()) {
		return r.refusal
	}
	return nil
}

// meet notes that this node has met the cluster, since no seed is missing. If it has gone on alone and knows no other node, it
// is the whole cluster.
func (r *record) meet() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.met {
		r.met = true
		r.poke()
	}
	if r.alone && len(r.others) == 0 {
		r.alone, r.self.Guest = false, false
		r.poke()
	}
}

// goAlone lets this node go on without the others, as a guest.
func (r *record) goAlone() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.met = true
	r.alone = true
	r.self.Guest = true
	r.poke()
}

func (r *record) isAlone() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.alone
}

func (r *record) shutOut(by string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shutOutSeed = by
}

func (r *record) shutOutBy() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.shutOutSeed
}

func (r *record) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cleared = true
}

func (r *record) hasMet() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.met
}

// exchangedAt returns when this node first exchanged states with another one, or the zero time.
func (r *record) exchangedAt() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.firstExchange
}

// me returns this node as a Member.
func (r *record) me() Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.meLocked()
}

func (r *record) meLocked() Member {
	return Member{ID: r.self.ID, Boot: r.self.Boot, State: r.self.State, Peer: r.self.Peer, RESP: r.self.RESP, Zone: r.self.Zone, Self: true,
		LimitsFile: r.self.LimitsFile, RESPAdvertise: r.self.RESPAdvertise,
		Protocol: r.self.MaxProtocol, Plain: !r.self.Secured, Cleared: r.cleared && !r.isolated(), Alone: r.alone}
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
	next := entry{meta: string(n.Meta), guest: m.Guest, started: m.Started, Member: Member{
		ID: m.ID, Boot: m.Boot, State: m.State, Peer: m.Peer, Protocol: min(m.MaxProtocol, r.self.MaxProtocol), Plain: !m.Secured,
		Gossip: gossipOf(n), RESP: m.RESP, Zone: m.Zone, LimitsFile: m.LimitsFile, RESPAdvertise: m.RESPAdvertise,
	}}
	if before := r.others[n.Name]; before.Boot == next.Boot && before.Peer == next.Peer {
		next.probeState, next.diedAt = before.probeState, before.diedAt
		next.returned = next.returned || before.State == Dead && before.isGone()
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
		maps.DeleteFunc(r.others, func(name string, o entry) bool { return name == n.Name || o.ID == e.ID && o.State == Dead })
	default:
		e.State, e.diedAt = Dead, time.Now()
		r.others[n.Name] = e
	}
	r.poke()
}

// admit returns why a node cannot be in this cluster, or nil.
func (r *record) admit(n *memberlist.Node) error {
	if r.knows(n) {
		return nil
	}
	other, err := decodeMeta(n.Meta)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if refusal := r.self.refuse(other); refusal != nil {
		r.refusal, r.refusedID = refusal, other.ID
		if refusal.placement && r.outranks(other) {
			r.outranked = refusal
		}
		r.poke()
		return refusal
	}
	return nil
}

// knows reports whether a member has said the same before, as gossip repeats everything a dozen times.
func (r *record) knows(n *memberlist.Node) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, ok := r.others[n.Name]
	return ok && e.meta == string(n.Meta)
}

// exchanged notes the members that another node has listed in an exchange of states. Only then has this node
// met the cluster: gossip alone does not name members that are suspected to be dead.
func (r *record) exchanged(nodes []*memberlist.Node) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	self := nameOf(r.self.ID, r.self.Boot)
	if !slices.ContainsFunc(nodes, func(n *memberlist.Node) bool { return n.Name != self && isLiving(n) }) {
		return errItself
	}
	if err := r.twoClusters(nodes); err != nil {
		r.refusal = err
		return err
	}
	for _, n := range nodes {
		if e, ok := r.others[n.Name]; ok && e.ID != r.self.ID {
			continue // a known member with another id: its metadata need not be read
		}
		m, err := decodeMeta(n.Meta)
		if err != nil || !isLiving(n) || m.ID != r.self.ID || m.Boot == r.self.Boot {
			continue
		}
		other := Member{ID: m.ID, Boot: m.Boot, State: m.State, Peer: m.Peer, Gossip: gossipOf(n),
			Protocol: min(m.MaxProtocol, r.self.MaxProtocol), Plain: !m.Secured}
		r.namesakes[m.Boot], r.heard[m.Boot] = other, other
	}
	r.met, r.alone = true, false
	if r.firstExchange.IsZero() {
		r.firstExchange = time.Now()
	}
	r.poke()
	return nil
}
