package ownership

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// A simulation plays a random schedule on a few nodes. Each node has a real Machine and a simple store, which
// records for each partition how much was spent in each time of holding. So a test can tell exactly what is
// in a replica or a merge. Streams are queues that may break. Gossip is late, and different at every node.
type simulation struct {
	rand   *rand.Rand
	faults faults
	now    time.Duration
	next   uint64 // number of the last node that has started
	purses uint64 // number of the last time of holding
	seq    uint64 // number of the last time that a replica was sent something
	nodes  map[uint64]*simNode
	links  map[[2]uint64]*simLink
	cut    map[[2]uint64]bool // pairs that cannot reach each other
	spent  []spending         // by partition, all that clients have taken
	floor  []spending         // by partition, what must be left after the last crash
	epochs []Epoch            // by partition, the newest so far
	trace  []string
	err    error

	disks  map[string]simDisk  // by id, what nodes have kept; nil if they keep nothing
	forked [simPartitions]bool // a history of the partition has a fork

	taken map[Holding]uint64 // by partition and epoch of a holder, the boot that took over from it

	crashed, split, broken, quiet bool // has happened at some time
	handed, won, merged           int  // handovers, claims and merges so far
}

// faults says which kinds of faults a schedule has.
type faults struct {
	crash, breaks, stop, split bool

	zones    bool // nodes are in two zones
	minNodes int
}

func (f faults) zoneOf(id string) string {
	if !f.zones {
		return ""
	}
	return fmt.Sprint("z", id[len(id)-1]%2)
}

// spending is how much was spent in each time of holding, by its number, here called a purse. Two nodes never
// count in the same purse.
type spending map[uint64]int

func (s spending) total() int {
	n := 0
	for _, v := range s {
		n += v
	}
	return n
}

func (s spending) merge(t spending) {
	for purse, n := range t {
		s[purse] = max(s[purse], n)
	}
}

func (st *simStore) addStash(spent spending) {
	if st.stash == nil {
		st.stash = spending{}
	}
	st.stash.merge(spent)
}

type simNode struct {
	Member
	machine  *Machine
	stores   []simStore
	resumeAt time.Duration // until then it stands still; 0 if it runs
	left     bool
	met      bool // it has found the cluster through a seed
}

type simStore struct {
	role     Role
	epoch    Epoch
	spent    spending
	purse    uint64 // of the present time of holding
	stash    spending
	replicas [2]simReplica
	line     *simLink // from which the replica here takes steps, or nil
}

type simReplica struct {
	to          uint64
	whole, news bool
	epoch       Epoch
	told        spending // what the replica was sent
	inOrder     bool     // changes are sent as steps
}

// simLink is the stream from one boot to another.
type simLink struct {
	from, to uint64
	up, in   bool // the sender can send; the receiver has begun to read
	queue    []any
	ended    bool // nothing more will come
}

type simChunk struct {
	partition  int
	epoch      Epoch
	start, end bool
	number     uint64
	merge      bool
	spent      spending
	seq        uint64
	inOrder    bool // steps follow
}

// simSteps are the changes of all replicas in order at one node, by partition.
type simSteps struct {
	seq   uint64
	spent map[int]spending
}

const simPartitions = 3

func newSimulation(seed uint64, f faults) *simulation {
	s := &simulation{
		rand: rand.New(rand.NewPCG(seed, 1)), faults: f, nodes: map[uint64]*simNode{}, links: map[[2]uint64]*simLink{},
		cut: map[[2]uint64]bool{}, epochs: make([]Epoch, simPartitions),
		taken: map[Holding]uint64{},
	}
	for range simPartitions {
		s.spent, s.floor = append(s.spent, spending{}), append(s.floor, spending{})
	}
	for range min(1+s.rand.IntN(3)+f.minNodes/2*2, 4) {
		s.start("")
	}
	return s
}

func (s *simulation) logf(format string, args ...any) {
	s.trace = append(s.trace, fmt.Sprintf("%6d ms  ", s.now.Milliseconds())+fmt.Sprintf(format, args...))
}

func (s *simulation) fail(format string, args ...any) {
	if s.err == nil {
		s.logf("FAILED: "+format, args...)
		s.err = fmt.Errorf(format, args...)
	}
}

// simPlace places each partition on the node with the highest hash.
func simPlace(ids []string, without string) (owners, heirs []string) {
	best := func(i int, skip string) string {
		most, at := uint64(0), ""
		for _, id := range ids {
			h := fnv.New64a()
			fmt.Fprintf(h, "%d %s", i, id)
			if id != skip && (at == "" || h.Sum64() > most) {
				most, at = h.Sum64(), id
			}
		}
		return at
	}
	for i := range simPartitions {
		owners = append(owners, best(i, ""))
		heirs = append(heirs, best(i, without))
	}
	return owners, heirs
}

// start starts a node with the given id, or with a new one if that is empty.
func (s *simulation) start(id string) {
	// Boots are not in the order of their starts, as with real nodes.
	s.next++
	boot := s.next*7919%997 + 1
	if id == "" {
		id = fmt.Sprintf("n%d", s.next)
	}
	self := Member{Boot: boot, ID: id, State: Joining}
	n := &simNode{Member: self, stores: make([]simStore, simPartitions)}
	for i := range n.stores {
		n.stores[i].spent = spending{}
	}
	n.machine = New(Config{
		Self: self, Partitions: simPartitions, Replicas: 1, Place: simPlace, Rand: s.rand, Keeps: s.disks != nil,
		Zone: s.faults.zoneOf(id), MinNodes: s.faults.minNodes,
		PlaceOutside: func(ids []string) []string { owners, _ := simPlace(ids, ""); return owners },
	})
	s.nodes[boot] = n
	s.disks[id].restore(n)
	s.logf("%s starts as boot %d", id, boot)
}

func (s *simulation) boots() []uint64 { return slices.Sorted(maps.Keys(s.nodes)) }

func (s *simulation) pick(boots []uint64) *simNode {
	if len(boots) == 0 {
		return nil
	}
	return s.nodes[boots[s.rand.IntN(len(boots))]]
}

func (s *simulation) apart(a, b uint64) bool { return s.cut[[2]uint64{min(a, b), max(a, b)}] }

func (s *simulation) awake(n *simNode) bool { return n.resumeAt == 0 }

// spend lets a client take a token from a node, if that holds the partition.
func (s *simulation) spend(n *simNode, i int) {
	if st := &n.stores[i]; st.role == Holds && !s.quiet {
		st.spent[st.purse]++
		s.spent[i][st.purse]++
		s.changed(st)
	}
}

// gossip tells a node which other nodes there are. Some of that may be late or wrong.
func (s *simulation) gossip(n *simNode) {
	var listed []Listed
	known := n.machine.members
	for _, boot := range s.boots() {
		other := s.nodes[boot]
		if boot == n.Boot {
			continue
		}
		if s.apart(n.Boot, boot) || !s.awake(other) {
			if known[boot] != nil {
				listed = append(listed, Listed{Member: other.machine.self, Dead: s.rand.IntN(8) == 0})
			}
			continue
		}
		// Gossip may not know a new node yet.
		if known[boot] != nil || s.rand.IntN(3) == 0 {
			listed = append(listed, Listed{Member: other.machine.self})
		}
	}
	if !n.met {
		contact := s.contact(n)
		if n.met = true; contact == nil && len(s.nodes) > 1 {
			s.split = true // it starts a cluster of its own
		}
		if contact != nil {
			listed = nil
			for _, other := range contact.machine.memberList() {
				if other.Boot != n.Boot {
					listed = append(listed, Listed{Member: other})
				}
			}
			s.do(contact, contact.machine.Gossip(s.now, View{
				Members: append(s.listedAt(contact), Listed{Member: n.machine.self}), Cleared: true,
			}))
		}
	}
	for i := range listed {
		listed[i].Zone = s.faults.zoneOf(listed[i].ID)
	}
	s.do(n, n.machine.Gossip(s.now, View{Members: listed, Cleared: true}))
}

// contact returns the seed through which a starting node finds the cluster, preferably one that is part of
// it.
func (s *simulation) contact(n *simNode) *simNode {
	var first *simNode
	for _, boot := range s.boots() {
		other := s.nodes[boot]
		if other == n || s.apart(n.Boot, boot) || !s.awake(other) {
			continue
		}
		if other.met {
			return other
		}
		first = cmp.Or(first, other)
	}
	if first != nil {
		first.met = true
	}
	return first
}

// listedAt returns what gossip has told a node so far.
func (s *simulation) listedAt(n *simNode) []Listed {
	var listed []Listed
	for _, boot := range n.machine.sortedBoots {
		if x := n.machine.members[boot]; x.gossipAlive {
			listed = append(listed, Listed{Member: x.Member, Zone: x.zone})
		}
	}
	return listed
}

func sortedLinks(links map[[2]uint64]*simLink) []*simLink {
	all := slices.Collect(maps.Values(links))
	slices.SortFunc(all, func(a, b *simLink) int { return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.to, b.to)) })
	return all
}
