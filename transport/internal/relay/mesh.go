package relay

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/node/report"
)

// A Member is another node.
type Member struct {
	ID           string
	Boot         uint64
	Peer, Gossip string // host:port; Gossip is "" unless gossip lists the member as alive
	Leaving      bool
}

// Config connects a Mesh with its node. No function is called with a lock held.
type Config struct {
	ID   string
	Boot uint64
	// Dial opens a TCP connection. The context limits the dial, not the life of the connection.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Greet does the handshake on a new connection to the peer port of a node, and returns the connection to use. relays
	// is true if that node supports relaying, and so passes its end to Serve.
	Greet func(conn net.Conn, boot uint64) (greeted net.Conn, relays bool, err error)
	// Accepts reports whether this node accepts connections that other members relay to it (tunnels).
	Accepts func() bool
	// ServePeer serves a tunnel to the peer port in the background, and then closes it.
	ServePeer func(net.Conn)
	// Reconnect replaces the long-lived connections to a member, because DialPeer now takes another path. broken means
	// that the old ones no longer work.
	Reconnect func(ctx context.Context, boot uint64, broken bool)
	// Prober does the handshake on a new connection to the peer port of a node. It returns a function that sends a probe,
	// which has no side effects, and waits for the response. A large probe and its response span several packets.
	Prober  func(conn net.Conn, boot uint64) (probe func(large bool) error, err error)
	Witness Witness       // may be nil
	Timeout time.Duration // how long a check that is forwarded to another node may take
	Logger  *slog.Logger
}

// A Witness tells the crash of a member from a firewall that rejects connections to it.
type Witness interface {
	// Closed is called when a member has closed a link with a FIN. The kernel of a crashed process sends one, and a firewall does not.
	Closed(boot uint64)
	// Greeted is called when a member has completed the handshake on a new connection, which shows that it is alive.
	Greeted(boot uint64)
}

type noWitness struct{}

func (noWitness) Closed(uint64)  {}
func (noWitness) Greeted(uint64) {}

// A Mesh connects one node to the other members, through third nodes where a direct link is broken or slow. Its methods
// may be called concurrently.
type Mesh struct {
	config   Config
	life     context.Context // ends with Close
	end      context.CancelFunc
	running  sync.WaitGroup
	beater   worker
	packets  chan []byte
	streams  chan net.Conn
	rerouted chan string // gossip addresses to which packets are now relayed; hold mu to send on it

	mu      sync.Mutex // guards what follows, and all members and paths; not held while anything is sent
	members map[uint64]*member
	calls   map[uint64]chan net.Conn // pending requests that a neighbor dial this node, by request id
	survey  survey
}

// A member is a Member with its links.
type member struct {
	Member
	life             context.Context // ends when it is no longer a member
	end              context.CancelFunc
	dialed, accepted *link // the heartbeat connections opened by this node and by the member, respectively; nil while closed
	peer, gossip     path
	through          map[uint64]bool // the nodes that have relayed connections to its peer port since the last Config.Reconnect
	callbacks        chan struct{}   // semaphore for the connections that are being opened at the member's request
	gossipTester     worker          // tests the member's gossip port when that may be blocked
	moves            uint64          // counts the calls of Config.Reconnect, to detect a concurrent change of path
	detour           detour
	lateness         lateness
}

// New returns a mesh without members.
func New(c Config) *Mesh {
	if c.Witness == nil {
		c.Witness = noWitness{}
	}
	m := &Mesh{
		config: c, members: map[uint64]*member{}, calls: map[uint64]chan net.Conn{},
		packets: make(chan []byte, queueLength), streams: make(chan net.Conn), rerouted: make(chan string, queueLength),
		survey: survey{changed: make(chan struct{})},
	}
	m.life, m.end = context.WithCancel(context.Background())
	m.beater.job = m.beat
	return m
}

// SetMembers opens links to new members, and closes those of nodes that are not named. It does not block.
func (m *Mesh) SetMembers(all []Member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.life.Err() != nil {
		return
	}
	before := m.members
	m.members = make(map[uint64]*member, len(all))
	for _, named := range all {
		x := before[named.Boot]
		if x == nil {
			x = m.newMember(named)
		}
		if named.Leaving && !x.Leaving {
			m.survey.forget()
			for _, other := range before {
				if other.through[named.Boot] || other.detour.via == named.Boot {
					// Stop relaying through the leaving node, or its exit would lose checks in flight.
					m.reconnect(other, false)
				}
			}
		}
		if x.Gossip == "" { // gossip did not list the member as alive, so its timeouts are no sign of slowness
			x.lateness = lateness{}
		}
		x.Gossip, x.Leaving = named.Gossip, named.Leaving
		m.members[named.Boot] = x
	}
	for boot, x := range before {
		if m.members[boot] == nil {
			x.end()
		}
	}
}

// newMember starts to watch a member. The caller holds Mesh.mu.
func (m *Mesh) newMember(named Member) *member {
	x := &member{
		Member: named, peer: path{port: peerPort}, gossip: path{port: gossipPort}, through: map[uint64]bool{},
		callbacks: make(chan struct{}, queueLength),
	}
	x.life, x.end = context.WithCancel(m.life)
	x.gossipTester.job = func() { m.testGossip(x) }
	x.detour.seeker.job = func() { m.seekDetour(x) }
	x.detour.returner.job = func() { m.awaitRecovery(x) }
	m.running.Go(func() { m.keepLink(x) })
	m.wake(&m.beater)
	return x
}

// member returns the member with this incarnation, or nil.
func (m *Mesh) member(boot uint64) *member {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.members[boot]
}

// reconnect calls Config.Reconnect in the background. The caller holds Mesh.mu.
func (m *Mesh) reconnect(x *member, broken bool) {
	clear(x.through)
	x.moves++
	m.background(func() { m.config.Reconnect(x.life, x.Boot, broken) })
}

// background runs f in a goroutine, unless the mesh is closed. The caller holds Mesh.mu.
func (m *Mesh) background(f func()) {
	if m.life.Err() == nil {
		m.running.Go(f)
	}
}

// unrelayedAfter is how long a member must be unreachable, even through relays, before its link is reported as broken.
// If the member had crashed, gossip would have declared it dead by then.
const unrelayedAfter = 5 * time.Second

// BrokenLinks returns the ports of living members to which this node cannot connect directly, or only too slowly,
// ordered by member.
func (m *Mesh) BrokenLinks() (all []report.BrokenLink) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, x := range m.members {
		for _, p := range []*path{&x.peer, &x.gossip} {
			lost := x.Gossip != "" && !p.lost.IsZero() && time.Since(p.lost) > unrelayedAfter
			detoured := p == &x.peer && x.detour.via != direct && x.Gossip != ""
			if (p.broken && p.route != nil) || lost || detoured {
				all = append(all, m.describe(x, p))
			}
		}
	}
	slices.SortFunc(all, func(a, b report.BrokenLink) int {
		return cmp.Or(cmp.Compare(a.To, b.To), cmp.Compare(b.Port, a.Port))
	})
	return all
}

// describe returns a path as operators see it. The caller holds Mesh.mu.
func (m *Mesh) describe(x *member, p *path) report.BrokenLink {
	l := report.BrokenLink{From: m.config.ID, To: x.ID, Port: p.port.name, Addr: x.Peer, Relayed: p.route != nil}
	if p.port == gossipPort {
		l.Addr = x.Gossip
	}
	relays := p.route.relays()
	if p == &x.peer && x.detour.via != direct {
		relays = []uint64{x.detour.via}
		l.Relayed, l.Slow = true, !p.broken
	}
	for _, boot := range relays {
		if via := m.members[boot]; via != nil {
			l.Via = append(l.Via, via.ID)
		}
	}
	return l
}

// Close ends all links and tunnels. It may be called twice.
func (m *Mesh) Close(context.Context) error {
	m.mu.Lock()
	m.end()
	m.mu.Unlock()
	m.running.Wait()
	return nil
}
