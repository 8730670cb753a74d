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

// A push/pull (memberlist's exchange of member lists) joins two nodes into one cluster unless their cluster names
// differ, and many operators keep the default name. Addresses are also reused: moments after a node has stopped, its
// address may belong to a node of another cluster, or to another program that uses memberlist. So a node remembers
// which member it last saw at each address, and probes that member's peer port before a push/pull:
//
//	no member was seen at the address ───────────────────────> push/pull
//	otherwise, Probe ─┬─ the same incarnation responds ──────> push/pull
//	                  ├─ another node of this cluster ───────> push/pull
//	                  ├─ a node of another cluster ──────────> skip
//	                  └─ no response ────────────────────────> skip, unless the probe timed out on a live member
//
// Memberlist's own periodic push/pull is turned off, since it would not probe first.

// pushPullInterval is roughly the time between periodic exchanges of member lists in a cluster of up to 32 nodes.
const pushPullInterval = 5 * time.Second

// antiEntropyLoop periodically exchanges member lists (a push/pull) with one member, to repair the effects of lost
// gossip packets. It also rechecks the members' peer ports.
func (m *Members) antiEntropyLoop(ctx context.Context) {
	for {
		living := m.table.liveAddrs()
		// The member list grows with the cluster, so large clusters exchange it less often.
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

// recheckPeerPorts probes a random sample of up to fanout members, to see whether their peer ports still respond.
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

// pushPullWithAny tries to exchange member lists with one live member after another, until it succeeds.
func (m *Members) pushPullWithAny(ctx context.Context) {
	for addr := range m.table.liveAddrs() {
		if m.pushPull(ctx, addr) == nil || ctx.Err() != nil {
			return
		}
	}
}

// pushPull exchanges member lists with the node at a gossip address, unless that node belongs to another cluster.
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

// explainJoinError turns the multi-line error of memberlist's Join into a single line, and adds the likely causes if
// the connection was closed.
func explainJoinError(err error, addr string) error {
	_, why, _ := strings.Cut(err.Error(), "failed to join "+addr+": ")
	why = cmp.Or(strings.TrimSpace(why), err.Error())
	for _, other := range []string{"invalid msgType", "connection reset", "EOF", "broken pipe"} {
		if strings.Contains(why, other) {
			return fmt.Errorf("the other side closed the connection: either this is not the gossip port of a node, by default 7946, "+
				"or that node has too many connections (%s)", why)
		}
	}
	return errors.New(why)
}

// joinAddress formats addr for memberlist's Join. It returns "name/addr" with the name of the member last seen there,
// so that only this member accepts the push/pull. It returns the bare address if no member was seen there, or if
// another incarnation (successor) has taken the address over.
func (t *memberTable) joinAddress(addr string, successor uint64) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.addrHistory[addr]; ok && successor == 0 {
		return memberlistName(p.ID, p.Boot) + "/" + addr
	}
	return addr
}

// checkAddress returns an error if exchanging member lists with the node at addr might merge this cluster with another.
// If another incarnation of this cluster has taken over the address of a known member, it returns that incarnation's
// number. It returns 0 if the member is still there, or if no member was ever seen at addr.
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
	case verdict == Alive, verdict == Unknown && living: // a live member's peer port may just be overloaded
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
	errNoResponse       = errors.New("no node responds on the peer port")
	errStillDiscovering = errors.New("this address now belongs to another node, which has not joined its cluster yet")
)

// A StrangerError reports that a node of another cluster has taken over the address of a member.
type StrangerError struct{ ID, Addr string }

func (e *StrangerError) Error() string {
	return fmt.Sprintf("node %q of another cluster now has the address %s", e.ID, e.Addr)
}

// A Resident is the node that responds to a probe of a peer port.
type Resident struct {
	ID     string
	Boot   uint64
	Origin *Origin // nil if the node's release is too old to report it
}

// An Origin describes how a node searched for its cluster when it started. Other nodes use it to judge whether the node
// belongs to their cluster.
type Origin struct {
	Seeds   []uint64      // hashes of its seeds' gossip addresses; only the 32 smallest if there are more
	Founder bool          // the node has no seeds other than itself
	Looking time.Duration // how long the node has been searching for its cluster; 0 once the search is over
	// Remembered has the incarnation numbers of the members that the node knew before its restart: see
	// Config.Remembered.
	Remembered []uint64
}

const (
	maxOriginEntries = 32              // the longest that Origin.Seeds and Origin.Remembered may be
	discoveryTime    = 2 * time.Second // a node whose seeds are reachable has found its cluster within this time
)

func hashAddr(addr string) uint64 { return xxhash.Sum64String(addr) }

// Origin describes how this node searched for its cluster, so that other nodes can tell whether it belongs to theirs.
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

// clusterAddrHashes returns the hashes of this cluster's gossip addresses: those of this node, its seeds and the live
// members.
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

// checkSameCluster returns nil if r, which has taken over a member's address, belongs to this cluster, and otherwise the
// reason why not. It belongs if it has no seeds, or if one of its seeds is an address of this cluster. ours has the
// hashes of those addresses. The node's id proves nothing, since similar clusters use the same ids.
func (r Resident) checkSameCluster(addr string, ours map[uint64]bool) error {
	o := r.Origin
	switch {
	case o == nil:
		return nil // an older release does not report its seeds, and itself accepts any node
	case o.Founder:
		return nil
	case o.Looking > 0 && o.Looking < discoveryTime, len(o.Seeds) == 0: // Seeds is empty until DNS resolves them
		return errStillDiscovering
	case slices.ContainsFunc(o.Seeds, func(seed uint64) bool { return seed != hashAddr(addr) && ours[seed] }):
		return nil
	}
	return &StrangerError{ID: r.ID, Addr: addr}
}

// recordPushPull processes the member list that another node has sent in a push/pull. It rejects the list of another
// cluster, records other incarnations with this node's id, and records that this node has found its cluster. Gossip
// packets do not suffice for that, because they omit members that are suspected to be dead.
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
			continue // a known member with a different id, so there is no need to decode its metadata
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

// A NamesakesError reports that a node of another cluster has the same id as a running node of this cluster.
type NamesakesError struct{ ID, Peer string }

func (e *NamesakesError) Error() string {
	return fmt.Sprintf("another cluster has a node %q too, at %s: give each cluster a unique name with --cluster", e.ID, e.Peer)
}

// detectOtherCluster returns an error if a member list from another node belongs to a different cluster. That is the
// case if the same id is active on both sides and the two sides have no incarnation in common. The sides of a network
// partition would have some in common. Merging two such clusters would make nodes exit because of their duplicate ids.
// The caller holds the lock.
func (t *memberTable) detectOtherCluster(list []*memberlist.Node) error {
	for _, n := range list {
		if _, ok := t.others[n.Name]; ok || n.Name == memberlistName(t.self.ID, t.self.Incarnation) {
			return nil
		}
		if p, ok := t.addrHistory[gossipAddrOf(n)]; ok && n.Name == memberlistName(p.ID, p.Boot) {
			return nil
		}
	}
	running := map[string]bool{} // ids that are active in this cluster
	for _, e := range t.others {
		if e.State == Active && !e.isGone() {
			running[e.ID] = true
		}
	}
	running[t.self.ID] = t.self.State == Active
	for _, n := range list {
		if gossipAddrOf(n) == t.gossipAddr {
			continue // an entry with this node's address may be its own previous incarnation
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

// maxAddrHistory is the number of gossip addresses for which the last member is remembered.
const maxAddrHistory = 4096

// An addrRecord holds the member that was last seen at a gossip address.
type addrRecord struct {
	Member
	lastSeen time.Time // when gossip last updated the member
	refused  refusedNode
}

// A refusedNode is an incarnation that turned out to belong to another cluster.
type refusedNode struct {
	incarnation uint64
	err         error
	at          time.Time
}

// refusalTTL is how long this node does not exchange member lists with a node that it has found to belong to another
// cluster.
const refusalTTL = time.Minute

// cacheRefusal records that the incarnation at addr belongs to another cluster.
func (t *memberTable) cacheRefusal(addr string, incarnation uint64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.addrHistory[addr]; ok {
		p.refused = refusedNode{incarnation, err, time.Now()}
		t.addrHistory[addr] = p
	}
}

// cachedRefusal returns the error that cacheRefusal has stored for the incarnation at addr, or nil if there is none or
// it has expired.
func (t *memberTable) cachedRefusal(addr string, incarnation uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if cached := t.addrHistory[addr].refused; cached.incarnation == incarnation && time.Since(cached.at) < refusalTTL {
		return cached.err
	}
	return nil
}

// recordAddr records m as the member at its gossip address. If the history is full, it evicts the least recently
// updated address. The caller holds the lock.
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

// lastMemberAt returns the member that was last seen at a gossip address, and whether it is still a live member. ok is
// false if no member was seen there.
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
