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
const pushPullInterval = 5 * time.Second

// keepInStep exchanges states with one member after another, since gossip can be lost.
func (m *Members) antiEntropyLoop(ctx context.Context) {
	for {
		living := m.table.liveAddrs()
		// States grow with the cluster, so large clusters exchange them less often.
		interval := pushPullInterval * time.Duration(1+bits.Len(uint(len(living)/32)))
		select {
		case <-ctx.Done():
			return
		case <-time.After(jittered(interval / 4 * 3)):
		}
		m.recheckPeerPorts(ctx)
		m.pushPullWithAny(ctx)
	}
}

// probeMembers checks whether members still answer on their peer ports, in a large cluster some at a time.
// Gossip does not notice if only the peer port of a member is blocked.
func (m *Members) recheckPeerPorts(ctx context.Context) {
	all := m.table.liveMembers()
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, other := range all[:min(fanout, len(all))] {
		if _, verdict := m.config.Prober.Probe(ctx, other); verdict != Alive && ctx.Err() == nil {
			m.table.markUnverified(other.Boot)
		}
	}
}

// catchUp exchanges states with one member, the first that answers.
func (m *Members) pushPullWithAny(ctx context.Context) {
	for addr := range m.table.liveAddrs() {
		if m.pushPull(ctx, addr) == nil || ctx.Err() != nil {
			return
		}
	}
}

// exchange exchanges states with the node at a gossip address, unless that node belongs to another cluster.
func (m *Members) pushPull(ctx context.Context, addr string) error {
	successor, err := m.checkAddress(ctx, addr)
	if err != nil {
		return err
	}
	if _, err := m.list.Join([]string{m.table.joinAddress(addr, successor)}); err != nil {
		err = explainJoinError(err, addr)
		if refusal, ok := m.table.refusalIn(err).(*NamesakesError); ok && successor != 0 {
			m.table.cacheRefusal(addr, successor, refusal)
		}
		return err
	}
	return nil
}

// explained turns an error of memberlist into one line that says what to do. Memberlist returns a list of
// errors, which fills several lines.
func explainJoinError(err error, addr string) error {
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
func (t *memberTable) joinAddress(addr string, successor uint64) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.addrHistory[addr]; ok && successor == 0 {
		return memberlistName(p.ID, p.Boot) + "/" + addr
	}
	return addr
}

// successor returns the boot that has taken over the address of a member. It returns 0 if no member was met
// there or that member still is there, and an error if states must not be exchanged with the node there.
func (m *Members) checkAddress(ctx context.Context, addr string) (uint64, error) {
	last, living, known := m.table.lastMemberAt(addr)
	if !known {
		var ok bool
		last, ok = m.seeds.fallbackAt(addr)
		if !ok {
			return 0, nil
		}
	}
	current, verdict := m.config.Prober.Probe(ctx, last)
	if verdict == Gone {
		m.table.markGone(last.Boot)
	}
	switch {
	case verdict == Alive, verdict == Unknown && living: // its peer port may be overloaded
		return 0, nil
	case verdict != Gone || current.Boot == 0:
		return 0, errNoResponse
	case !known && !m.seeds.sharesHistory(current):
		return 0, &StrangerError{ID: current.ID, Addr: addr}
	case !known:
		return current.Boot, nil
	}
	if err := current.checkSameCluster(addr, m.clusterAddrHashes()); err != nil {
		return 0, err
	}
	return current.Boot, m.table.cachedRefusal(addr, current.Boot)
}

var (
	errSelfAddress      = errors.New("this address leads back to the node itself")
	errNoResponse       = errors.New("no node answers on the peer port")
	errStillDiscovering = errors.New("another node has this address by now, and still looks for its cluster")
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
	maxOriginEntries = 32              // in an Origin
	discoveryTime    = 2 * time.Second // a node that finds its cluster has found it by then
)

func hashAddr(addr string) uint64 { return xxhash.Sum64String(addr) }

// Origin returns the Origin of this node.
func (m *Members) Origin() Origin {
	seeds, looking := m.seeds.addrHashes()
	if m.table.hasDiscovered() {
		looking = 0
	}
	slices.Sort(seeds)
	return Origin{
		Seeds:      seeds[:min(maxOriginEntries, len(seeds))],
		Founder:    m.seeds.hasNoSeeds(),
		Looking:    looking,
		Remembered: m.seeds.rememberedIncarnations(),
	}
}

// ours returns hashes of the gossip addresses of this cluster: those of its seeds and living members.
func (m *Members) clusterAddrHashes() map[uint64]bool {
	ours := map[uint64]bool{hashAddr(m.Gossip()): true}
	seeds, _ := m.seeds.addrHashes()
	for _, seed := range seeds {
		ours[seed] = true
	}
	for addr := range m.table.liveAddrs() {
		ours[hashAddr(addr)] = true
	}
	return ours
}

// belongs returns nil if a node that has taken over the address of a member belongs to the same cluster, or
// else why it does not. It belongs if it was started without seeds, or if one of its seeds is an address of
// this cluster. Its id proves nothing, since similar clusters use the same ids.
func (r Resident) checkSameCluster(addr string, ours map[uint64]bool) error {
	o := r.Origin
	switch {
	case o == nil:
		return nil // an older program cannot tell, and accepts any node itself
	case o.Founder:
		return nil
	case o.Looking > 0 && o.Looking < discoveryTime, len(o.Seeds) == 0: // none if DNS does not know them yet
		return errStillDiscovering
	case slices.ContainsFunc(o.Seeds, func(seed uint64) bool { return seed != hashAddr(addr) && ours[seed] }):
		return nil
	}
	return &StrangerError{ID: r.ID, Addr: addr}
}

// exchanged notes the members that another node has listed in an exchange of states. Only then has this node
// met the cluster: gossip alone does not name members that are suspected to be dead.
func (t *memberTable) recordPushPull(nodes []*memberlist.Node) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	self := memberlistName(t.self.ID, t.self.Incarnation)
	if !slices.ContainsFunc(nodes, func(n *memberlist.Node) bool { return n.Name != self && isLive(n) }) {
		return errSelfAddress
	}
	if err := t.detectOtherCluster(nodes); err != nil {
		t.refusal = err
		return err
	}
	for _, n := range nodes {
		if e, ok := t.others[n.Name]; ok && e.ID != t.self.ID {
			continue // a known member with another id: its metadata need not be read
		}
		m, err := decodeMeta(n.Meta)
		if err != nil || !isLive(n) {
			continue
		}
		isDuplicate := m.ID == t.self.ID && m.Incarnation != t.self.Incarnation
		if !isDuplicate {
			continue
		}
		other := Member{ID: m.ID, Boot: m.Incarnation, State: m.State, Peer: m.Peer, Gossip: gossipAddrOf(n),
			Protocol: min(m.MaxProtocol, t.self.MaxProtocol), Plain: !m.Secured}
		t.duplicates[m.Incarnation] = other
		t.roundDuplicates[m.Incarnation] = other
	}
	t.discovered = true
	t.isolated = false
	if t.firstPushPull.IsZero() {
		t.firstPushPull = time.Now()
	}
	t.notifyChanged()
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
func (t *memberTable) detectOtherCluster(list []*memberlist.Node) error {
	for _, n := range list {
		if _, ok := t.others[n.Name]; ok || n.Name == memberlistName(t.self.ID, t.self.Incarnation) {
			return nil
		}
		if p, ok := t.addrHistory[gossipAddrOf(n)]; ok && n.Name == memberlistName(p.ID, p.Boot) {
			return nil
		}
	}
	running := map[string]bool{} // by id
	for _, e := range t.others {
		if e.State == Active && !e.isGone() {
			running[e.ID] = true
		}
	}
	running[t.self.ID] = t.self.State == Active
	for _, n := range list {
		if gossipAddrOf(n) == t.gossipAddr {
			continue // listed at the address of this node, so it may be its own last run
		}
		m, err := decodeMeta(n.Meta)
		if err != nil || !isLive(n) {
			continue
		}
		if m.State == Active && running[m.ID] {
			return &NamesakesError{ID: m.ID, Peer: m.Peer}
		}
	}
	return nil
}

// mostPlaces is how many gossip addresses are remembered.
const maxAddrHistory = 4096

// A place says which member was last met at a gossip address.
type addrRecord struct {
	Member
	lastSeen time.Time // when, the last time
	refused  refusedNode
}

// A refusedBoot was found to belong to another cluster.
type refusedNode struct {
	incarnation uint64
	err         error
	at          time.Time
}

// refusedFor is how long no states are exchanged with such a boot.
const refusalTTL = time.Minute

// refuseAt notes that a boot at an address belongs to another cluster.
func (t *memberTable) cacheRefusal(addr string, incarnation uint64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.addrHistory[addr]; ok {
		p.refused = refusedNode{incarnation, err, time.Now()}
		t.addrHistory[addr] = p
	}
}

// refusedAt returns why a boot at an address does not belong to this cluster, or nil.
func (t *memberTable) cachedRefusal(addr string, incarnation uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if cached := t.addrHistory[addr].refused; cached.incarnation == incarnation && time.Since(cached.at) < refusalTTL {
		return cached.err
	}
	return nil
}

// remember notes which member is at an address. If there are too many places, it forgets the oldest one. The
// caller holds the lock.
func (t *memberTable) recordAddr(m Member) {
	if _, ok := t.addrHistory[m.Gossip]; !ok && len(t.addrHistory) >= maxAddrHistory {
		oldest := ""
		for addr, p := range t.addrHistory {
			if oldest == "" || p.lastSeen.Before(t.addrHistory[oldest].lastSeen) {
				oldest = addr
			}
		}
		delete(t.addrHistory, oldest)
	}
	t.addrHistory[m.Gossip] = addrRecord{Member: m, lastSeen: time.Now()}
}

// lastAt returns the member that was last met at a gossip address, and whether it is listed and not dead.
func (t *memberTable) lastMemberAt(addr string) (last Member, living, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p, ok := t.addrHistory[addr]
	for _, e := range t.others {
		if e.Boot == p.Boot && e.State != Dead {
			living = true
		}
	}
	return p.Member, living, ok
}
