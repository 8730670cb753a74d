package members

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/memberlist"
)

// Exchanging states makes two nodes members of one cluster, unless the names of their clusters differ. These
// are the same where operators have left the default. And addresses are used again: a moment after a node has
// stopped, its address may belong to a node of another cluster, or to another program that uses memberlist.
// So a node remembers which member was last at an address, and asks on the peer port which node is there now:
//
//	exchange ── no member was met there ────────────────────────────> states are exchanged
//	         └─ one was ──── Probe ── the same boot ────────────────> states are exchanged
//	                               ├─ another one of this cluster ──> states are exchanged
//	                               ├─ one of another cluster ───────> nothing
//	                               └─ no answer ────────────────────> nothing
//
// Memberlist's own exchanges of states are switched off, since it would not ask first.

// exchangeEvery is how often a node exchanges states with a member, in a cluster of up to 32 nodes.
const exchangeEvery = 5 * time.Second

// keepInStep exchanges states with one member after another, since gossip can be lost.
func (m *Members) keepInStep(ctx context.Context) {
	for {
		living := m.record.living()
		// States grow with the cluster, so large clusters exchange them less often.
		every := exchangeEvery * time.Duration(1+bits.Len(uint(len(living)/32)))
		select {
		case <-ctx.Done():
			return
		case <-time.After(jittered(every / 4 * 3)):
		}
		m.probeMembers(ctx)
		m.catchUp(ctx)
	}
}

// probeMembers checks whether members still answer on their peer ports, in a large cluster some at a time.
// Gossip does not notice if only the peer port of a member is blocked.
func (m *Members) probeMembers(ctx context.Context) {
	all := m.record.present()
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, other := range all[:min(fanout, len(all))] {
		if _, verdict := m.config.Prober.Probe(ctx, other); verdict != Alive && ctx.Err() == nil {
			m.record.resetProof(other.Boot)
		}
	}
}

// catchUp exchanges states with one member, the first that answers.
func (m *Members) catchUp(ctx context.Context) {
	for addr := range m.record.living() {
		if m.exchange(ctx, addr) == nil || ctx.Err() != nil {
			return
		}
	}
}

// exchange exchanges states with the node at a gossip address, unless that node belongs to another cluster.
func (m *Members) exchange(ctx context.Context, addr string) error {
	other, err := m.successor(ctx, addr)
	if err != nil {
		return err
	}
	if _, err := m.list.Join([]string{m.record.joinAddress(addr, other)}); err != nil {
		err = explained(err, addr)
		if refusal, ok := m.record.refusalIn(err).(*NamesakesError); ok && other != 0 {
			m.record.refuseAt(addr, other, refusal)
		}
		return err
	}
	return nil
}

// explained turns an error of memberlist into one line that says what to do. Memberlist returns a list of
// errors, which fills several lines.
func explained(err error, addr string) error {
	_, why, _ := strings.Cut(err.Error(), "failed to join "+addr+": ")
	why = cmp.Or(strings.TrimSpace(why), err.Error())
	for _, other := range []string{"invalid msgType", "connection reset", "EOF", "broken pipe"} {
		if strings.Contains(why, other) {
			return fmt.Errorf("the connection was closed there: either this is not the gossip port of a node, by default 7946, or that node has too many connections (%s)", why)
		}
	}
	return errors.New(why)
}

// joinAddress returns an address as memberlist takes it: after the name of the member there, unless another
// boot has taken its place.
func (r *record) joinAddress(addr string, other uint64) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p, ok := r.places[addr]; ok && other == 0 {
		return nameOf(p.ID, p.Boot) + "/" + addr
	}
	return addr
}

// successor returns the boot that has taken over the address of a member. It returns 0 if no member was met
// there or that member still is there, and an error if states must not be exchanged with the node there.
func (m *Members) successor(ctx context.Context, addr string) (uint64, error) {
	last, living, met := m.record.lastAt(addr)
	if !met {
		var ok bool
		last, ok = m.search.fallbackAt(addr)
		if !ok {
			return 0, nil
		}
	}
	now, verdict := m.config.Prober.Probe(ctx, last)
	if verdict == Gone {
		m.record.markGone(last.Boot)
	}
	switch {
	case verdict == Alive, verdict == Unknown && living: // its peer port may be overloaded
		return 0, nil
	case verdict != Gone || now.Boot == 0:
		return 0, errNobody
	case !met && !m.search.sharesPast(now):
		return 0, &StrangerError{ID: now.ID, Addr: addr}
	case !met:
		return now.Boot, nil
	}
	if err := now.belongs(addr, m.ours()); err != nil {
		return 0, err
	}
	return now.Boot, m.record.refusedAt(addr, now.Boot)
}

var (
	errItself  = errors.New("this address leads back to the node itself")
	errNobody  = errors.New("no node answers on the peer port")
	errLooking = errors.New("another node has this address by now, and still looks for its cluster")
)

// A StrangerError says that a node of another cluster has the address of a member.
type StrangerError struct{ ID, Addr string }

func (e *StrangerError) Error() string {
	return fmt.Sprintf("node %q of another cluster has the address %s by now", e.ID, e.Addr)
}

// A Resident is the node that answers on a peer port.
type Resident struct {
	ID     string
	Boot   uint64
	Origin *Origin // nil if the program of that node is too old to tell
}

// An Origin says how a node looked for its cluster when it started.
type Origin struct {
	Seeds   []uint64      // hashes of the gossip addresses of its seeds; of many, the smallest ones
	Founder bool          // it was started without seeds
	Looking time.Duration // for how long; 0 once it has met its cluster
	// Remembered has boots of its cluster from before it started: see Config.Remembered.
	Remembered []uint64
}

const (
	mostSeeds = 32              // in an Origin
	searching = 2 * time.Second // a node that finds its cluster has found it by then
)

func hash(addr string) uint64 { return xxhash.Sum64String(addr) }

// Origin returns the Origin of this node.
func (m *Members) Origin() Origin {
	seeds, looking := m.search.found()
	if m.record.hasMet() {
		looking = 0
	}
	slices.Sort(seeds)
	return Origin{
		Seeds:      seeds[:min(mostSeeds, len(seeds))],
		Founder:    m.search.founder(),
		Looking:    looking,
		Remembered: m.search.boots(),
	}
}

// ours returns hashes of the gossip addresses of this cluster: those of its seeds and living members.
func (m *Members) ours() map[uint64]bool {
	ours := map[uint64]bool{hash(m.Gossip()): true}
	seeds, _ := m.search.found()
	for _, seed := range seeds {
		ours[seed] = true
	}
	for addr := range m.record.living() {
		ours[hash(addr)] = true
	}
	return ours
}

// belongs returns nil if a node that has taken over the address of a member belongs to the same cluster, or
// else why it does not. It belongs if it was started without seeds, or if one of its seeds is an address of
// this cluster. Its id proves nothing, since similar clusters use the same ids.
func (r Resident) belongs(addr string, ours map[uint64]bool) error {
	o := r.Origin
	switch {
	case o == nil:
		return nil // an older program cannot tell, and accepts any node itself
	case o.Founder:
		return nil
	case o.Looking > 0 && o.Looking < searching, len(o.Seeds) == 0: // none if DNS does not know them yet
		return errLooking
	case slices.ContainsFunc(o.Seeds, func(seed uint64) bool { return seed != hash(addr) && ours[seed] }):
		return nil
	}
	return &StrangerError{ID: r.ID, Addr: addr}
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
		if err != nil || !isLiving(n) {
			continue
		}
		isDuplicate := m.ID == r.self.ID && m.Boot != r.self.Boot
		if !isDuplicate {
			continue
		}
		other := Member{ID: m.ID, Boot: m.Boot, State: m.State, Peer: m.Peer, Gossip: gossipOf(n),
			Protocol: min(m.MaxProtocol, r.self.MaxProtocol), Plain: !m.Secured}
		r.namesakes[m.Boot] = other
		r.heard[m.Boot] = other
	}
	r.met = true
	r.alone = false
	if r.firstExchange.IsZero() {
		r.firstExchange = time.Now()
	}
	r.poke()
	return nil
}

// A NamesakesError says that a node of another cluster has the id of one that runs here.
type NamesakesError struct{ ID, Peer string }

func (e *NamesakesError) Error() string {
	return fmt.Sprintf("another cluster has a node %q too, at %s: give each cluster a --cluster of its own", e.ID, e.Peer)
}

// twoClusters returns an error if a list of members, sent by another node, is that of another cluster. It is
// if one id runs here and there, and the two have never had a member in common, as the halves of a split
// cluster have. In one cluster, nodes with the same id would end each other. The caller holds the lock.
func (r *record) twoClusters(list []*memberlist.Node) error {
	for _, n := range list {
		if _, ok := r.others[n.Name]; ok || n.Name == nameOf(r.self.ID, r.self.Boot) {
			return nil
		}
		if p, ok := r.places[gossipOf(n)]; ok && n.Name == nameOf(p.ID, p.Boot) {
			return nil
		}
	}
	running := map[string]bool{} // by id
	for _, e := range r.others {
		if e.State == Active && !e.isGone() {
			running[e.ID] = true
		}
	}
	running[r.self.ID] = r.self.State == Active
	for _, n := range list {
		if gossipOf(n) == r.gossip {
			continue // listed at the address of this node, so it may be its own last run
		}
		m, err := decodeMeta(n.Meta)
		if err != nil || !isLiving(n) {
			continue
		}
		if m.State == Active && running[m.ID] {
			return &NamesakesError{ID: m.ID, Peer: m.Peer}
		}
	}
	return nil
}

// mostPlaces is how many gossip addresses are remembered.
const mostPlaces = 4096

// A place says which member was last met at a gossip address.
type place struct {
	Member
	met     time.Time // when, the last time
	refused refusedBoot
}

// A refusedBoot was found to belong to another cluster.
type refusedBoot struct {
	boot uint64
	err  error
	at   time.Time
}

// refusedFor is how long no states are exchanged with such a boot.
const refusedFor = time.Minute

// refuseAt notes that a boot at an address belongs to another cluster.
func (r *record) refuseAt(addr string, boot uint64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p, ok := r.places[addr]; ok {
		p.refused = refusedBoot{boot, err, time.Now()}
		r.places[addr] = p
	}
}

// refusedAt returns why a boot at an address does not belong to this cluster, or nil.
func (r *record) refusedAt(addr string, boot uint64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if was := r.places[addr].refused; was.boot == boot && time.Since(was.at) < refusedFor {
		return was.err
	}
	return nil
}

// remember notes which member is at an address. If there are too many places, it forgets the oldest one. The
// caller holds the lock.
func (r *record) remember(m Member) {
	if _, ok := r.places[m.Gossip]; !ok && len(r.places) >= mostPlaces {
		oldest := ""
		for addr, p := range r.places {
			if oldest == "" || p.met.Before(r.places[oldest].met) {
				oldest = addr
			}
		}
		delete(r.places, oldest)
	}
	r.places[m.Gossip] = place{Member: m, met: time.Now()}
}

// lastAt returns the member that was last met at a gossip address, and whether it is listed and not dead.
func (r *record) lastAt(addr string) (last Member, living, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, ok := r.places[addr]
	for _, e := range r.others {
		if e.Boot == p.Boot && e.State != Dead {
			living = true
		}
	}
	return p.Member, living, ok
}
