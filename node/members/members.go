package members

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/node/refusals"
)

// State is how far a member has come in its life. It only goes forward.
type State uint8

// The states of a member.
const (
	Joining State = iota + 1 // the others know it, but no partition is placed on it
	Active                   // partitions are placed on it
	Leaving                  // about to stop; no partition is placed on it any more
	Dead                     // stopped without announcing it
)

var stateNames = [...]string{Joining: "joining", Active: "active", Leaving: "leaving", Dead: "dead"}

func (s State) String() string {
	if int(s) < len(stateNames) && stateNames[s] != "" {
		return stateNames[s]
	}
	return "unknown"
}

// A Member is one run of a node.
type Member struct {
	ID     string
	Boot   uint64
	State  State
	Peer   string // host:port of its peer port
	Gossip string // host:port of its gossip port
	Self   bool
	// Protocol is the highest version of the protocol between nodes that both the member and this node speak.
	Protocol int
	Plain    bool   // it has neither gossip keys nor a certificate
	RESP     string // its listen address for Redis clients; "" if it has none
	Zone     string // its availability zone; "" if it has none
	// RESPAdvertise is the address that Redis Cluster clients get in place of RESP, or "".
	RESPAdvertise string
	// LimitsFile is a digest of the limits file that it has taken over, or 0 if that is not known.
	LimitsFile uint32
	// Cleared is set for this node alone, once it may become active: see the package comment.
	Cleared bool
	Alone   bool // it has seeds, but has reached none of them since it started
}

// A View lists the members at one moment: this node, then the others by id and boot. It never changes.
type View []Member

// Self returns this node.
func (v View) Self() Member { return v[0] }

// Config describes this node and says where it finds the others.
type Config struct {
	ID          string
	Boot        uint64   // random number of this run
	Cluster     string   // name of the cluster; nodes with another one are refused
	Fingerprint uint64   // of the placement function; nodes with another one are refused
	Bind        string   // host:port of the gossip port, TCP and UDP; port 0 takes any free one
	Advertise   string   // host at which other nodes reach this one; with "" the node looks for it
	PeerPort    int      // port of this node's peer listener
	RESP        string   // listen address for Redis clients; "" if there is none
	Zone        string   // availability zone; "" if there is none
	Seeds       []string // host:port; a DNS name stands for all its addresses
	Remembered  []Member // of an earlier run, this node too; their addresses are tried besides the seeds
	Prober      Prober
	Relay       Relay    // for broken links; may be nil, and is not used with Transport
	Shared      Shared   // what all nodes have to know alike; may be nil
	Keyring     *Keyring // keys of gossip; with nil it is not encrypted
	// BySlot says that this node places the keys of Redis clients by their hash slot. Nodes that differ in it are refused.
	BySlot        bool
	RESPAdvertise string // see Member
	// Proven leaves a member out of the View until its peer port has answered the Prober, for which it needs
	// a certificate. With a gossip key alone, any program could list itself as a member.
	Proven bool
	// Reach keeps this node from becoming active while it knows other members, but reaches none of them.
	Reach bool
	// AcceptPlain also admits members without gossip keys. What is sent to them is not encrypted.
	AcceptPlain bool
	Logger      *slog.Logger
	// Refused records what was refused at the gossip port; may be nil.
	Refused *refusals.Log
	OnView  func(View) // called by one goroutine, with the first View and each new one
	// Transport carries gossip, and is shut down by Close. With nil it is the network of this machine.
	Transport memberlist.NodeAwareTransport
}

const (
	seedTimeout   = 5 * time.Second        // without an answer from any seed, a joining node goes on alone
	deadRetention = time.Hour              // how long a dead member is listed, and asked whether it is back
	pollInterval  = 200 * time.Millisecond // for changes that no event announces

	// Memberlist goes on gossiping to a dead member for so long. If it is alive, it hears and refutes that.
	gossipToDeadTime = 5 * time.Second
)

// Members is the membership of this node in the cluster.
type Members struct {
	config Config
	host   string // advertised address
	port   int    // gossip port
	table  memberTable
	failed chan error
	logged logDedup

	shared    Shared // Config.Shared and the keyring; may be nil
	syncer    *syncer
	seeds     *seedList
	list      *memberlist.Memberlist
	cancel    context.CancelFunc
	workers   sync.WaitGroup
	closeOnce sync.Once
	closeErr  error

	triedSeeds      atomic.Bool // the first round of exchanges has ended
	awaitingAddress atomic.Bool // Start waits for an address

	mu   sync.Mutex // guards what follows
	view View
}

// New returns the membership of a node that has not joined yet.
func New(c Config) *Members {
	m := &Members{config: c, failed: make(chan error, 1), shared: c.Shared, seeds: newSeedList(c.Seeds, c.Remembered)}
	if c.Keyring != nil {
		m.shared = sharedKeyring{c.Shared, c.Keyring}
	}
	m.syncer = newSyncer(m)
	m.table.requireAuth = c.Proven
	m.table.requireReachable = c.Reach
	m.table.init(meta{
		ID: c.ID, Incarnation: c.Boot, State: Joining, Cluster: c.Cluster, Fingerprint: c.Fingerprint,
		MinProtocol: MinProtocol, MaxProtocol: MaxProtocol, Secured: c.Keyring != nil, RESP: c.RESP, Zone: c.Zone,
		BySlot: c.BySlot, RESPAdvertise: c.RESPAdvertise, Started: time.Now().UnixMilli(),
	})
	m.table.setMinProtocol(MinProtocol)
	return m
}

// Start opens the gossip port and joins the cluster in the background. An error that ends the membership
// later is sent to Failed.
func (m *Members) Start(ctx context.Context) error {
	bind, port, err := splitPort(m.config.Bind)
	if err != nil {
		return fmt.Errorf("parse gossip address: %w", err)
	}
	m.host, err = m.awaitAddress(ctx, bind)
	if err != nil {
		return err
	}
	m.table.setPeer(net.JoinHostPort(m.host, strconv.Itoa(m.config.PeerPort)))
	if _, err := m.table.encodeMeta(memberlist.MetaMaxSize); err != nil {
		return err
	}
	c := m.memberlistConfig()
	if bind == "" {
		bind = wildcardAddr(m.host)
	}
	transport := gossipTransport{m.config.Transport, &m.table}
	m.port = port
	if transport.NodeAwareTransport == nil {
		transport, m.port, err = m.openTransport(bind, port, c)
		if err != nil {
			return fmt.Errorf("open gossip port %s: %w", m.config.Bind, err)
		}
	}
	m.table.setGossip(m.Gossip())
	c.Transport = transport
	c.BindAddr = bind
	c.BindPort = m.port
	c.AdvertisePort = m.port
	c.Delegate = m.syncer
	m.list, err = memberlist.Create(c)
	if err != nil {
		return fmt.Errorf("start gossip: %w", errors.Join(err, transport.Shutdown()))
	}
	m.seeds.removeIf(m.isSelf)
	if m.seeds.hasNoSeeds() {
		if len(m.config.Seeds) > 0 {
			m.config.Logger.Info("--join names no other node, so this one begins a cluster", "join", strings.Join(m.config.Seeds, ","))
		}
		m.table.markDiscovered()
	}
	m.startWorkers(ctx)
	return nil
}

// startWorkers starts the background goroutines. They run until Close, even if ctx is canceled earlier.
func (m *Members) startWorkers(ctx context.Context) {
	ctx, m.cancel = context.WithCancel(context.WithoutCancel(ctx))
	m.workers.Go(func() { m.run(ctx) })
	m.workers.Go(func() { m.rejoinLoop(ctx) })
	m.workers.Go(func() { m.antiEntropyLoop(ctx) })
	m.workers.Go(func() { m.syncer.fetchLoop(ctx) })
	if m.config.Relay != nil {
		m.workers.Go(func() { m.pushPullWithRerouted(ctx) })
	}
	for range sendWorkers {
		m.workers.Go(func() { m.syncer.sendLoop(ctx) })
	}
}

// settings returns the configuration of memberlist. With it, all members find out within about 1.5 s that a
// node does not answer. A node that is too busy itself to answer in time probes others at most half as often.
func (m *Members) memberlistConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = m.table.name()
	c.AdvertiseAddr = m.host
	c.ProbeInterval = 300 * time.Millisecond
	c.ProbeTimeout = 120 * time.Millisecond
	c.GossipInterval = 50 * time.Millisecond
	c.SuspicionMult = 3
	c.SuspicionMaxTimeoutMult = 2
	c.AwarenessMaxMultiplier = 2
	c.GossipToTheDeadTime = gossipToDeadTime
	c.PushPullInterval = 0 // keepInStep exchanges states instead
	c.UDPBufferSize -= headerBytes
	c.TCPTimeout = streamTimeout
	// Compression takes half of the processor time of a large cluster, and saves 10 kB/s of a thousand nodes.
	c.EnableCompression = false
	if m.config.Keyring != nil {
		c.Keyring = m.config.Keyring.ring
		// If plain members are accepted, mixed encrypts instead, for those that have keys.
		c.GossipVerifyIncoming = !m.config.AcceptPlain
		c.GossipVerifyOutgoing = !m.config.AcceptPlain
	}
	c.Logger = m.memberlistLogger()
	c.Ping = (*pingDelegate)(&m.table)
	c.Events = (*eventDelegate)(&m.table)
	c.Alive = (*admissionDelegate)(&m.table)
	c.Merge = (*admissionDelegate)(&m.table)
	return c
}

// Failed receives the error that ends this membership: this node does not fit into the cluster, or another
// running one has its id.
func (m *Members) Failed() <-chan error { return m.failed }

// View returns the latest View.
func (m *Members) View() View {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.view
}

// State returns the state of this node.
func (m *Members) State() State { return m.table.state() }

// Alone reports whether this node has seeds, has reached none of them, and goes on without.
func (m *Members) Alone() bool { return m.table.isIsolated() }

// SeedFailures says for each seed that was not reached why.
func (m *Members) SeedFailures() string { return m.seeds.failures() }

// Peer returns the advertised address of this node's peer port.
func (m *Members) Peer() string { return m.table.selfMember().Peer }

// Gossip returns the advertised address of this node's gossip port.
func (m *Members) Gossip() string {
	return net.JoinHostPort(m.host, strconv.Itoa(m.port))
}

// Activate tells the other members that this node is active. The View says when it is Cleared to.
func (m *Members) Activate() {
	if m.config.Reach {
		m.table.markUnconfirmedIfNeverReached()
	}
	m.announce(Active)
}

// Leaving tells the other members that this node is about to stop.
func (m *Members) Leaving() { m.announce(Leaving) }

// announce moves this node's state forward and tells the other members.
func (m *Members) announce(s State) {
	changed := m.table.advanceState(s)
	if changed {
		m.workers.Go(m.broadcastMetadata)
	}
}

func (m *Members) broadcastMetadata() {
	// Memberlist drops the new state if it is just refuting that this node is dead.
	for range 3 {
		err := m.list.UpdateNode(time.Second)
		if err == nil {
			break
		}
		m.config.Logger.Debug("no member has been told the new state of this node yet", "error", err)
	}
	// Gossip can be lost, and is not repeated for a while. So two members get the new state in an exchange of
	// states, and gossip it on.
	notified := 0
	for addr := range m.table.liveAddrs() {
		if m.pushPull(context.Background(), addr) == nil {
			notified++
		}
		if notified == 2 {
			return
		}
	}
}

// Close tells the cluster that this node leaves, and closes the gossip port. It may be called twice.
func (m *Members) Close(context.Context) error {
	if m.cancel == nil {
		return nil // never started
	}
	m.closeOnce.Do(func() {
		m.cancel()
		// The state Leaving must be out first: by it the others tell a planned exit from a death.
		m.workers.Wait()
		if err := m.list.Leave(time.Second); err != nil {
			// The others are leaving too, or cannot be reached. They will notice that this node is gone.
			m.config.Logger.Debug("no member has heard that this node leaves", "error", err)
		}
		m.closeErr = m.list.Shutdown()
	})
	return m.closeErr
}

func (m *Members) fail(err error) {
	select {
	case m.failed <- err:
	default: // only the first error counts
	}
}

// run publishes every new View, clears this node to become active, and has unproven members probed.
func (m *Members) run(ctx context.Context) {
	seedTimer := time.NewTimer(seedTimeout)
	defer seedTimer.Stop()
	ticker := time.NewTicker(pollInterval) // for what no event announces, such as the answer to a probe
	defer ticker.Stop()
	m.publish()
	unconfirmed := false
	for {
		poll := ticker.C
		if m.table.state() != Joining && !m.table.hasUnverified() {
			poll = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-m.table.changed:
		case <-poll:
		case <-seedTimer.C:
			if m.table.state() == Joining && !m.table.hasDiscovered() {
				unconfirmed = m.startIsolated()
				if !unconfirmed {
					seedTimer.Reset(seedTimeout)
				}
			}
		}
		m.checkActivation(ctx)
		m.probeUnverified(ctx)
		if m.table.isUnconfirmed() {
			unconfirmed = true
		} else if unconfirmed {
			unconfirmed = false
			m.workers.Go(m.broadcastMetadata)
		}
		m.publish()
		if from, err := m.table.takeRefusal(); err != nil {
			m.config.Refused.Add(from, refusals.Member, err)
		}
		if refusal := m.table.fatalPlacementConflict(); refusal != nil {
			m.fail(refusal)
		}
	}
}

func (m *Members) publish() {
	view := m.table.view()
	m.mu.Lock()
	before := m.view
	m.view = view
	m.mu.Unlock()
	if slices.Equal(before, view) {
		return
	}
	m.logStateChanges(before, view)
	m.config.OnView(view)
}

// jittered returns a random duration between d and 2d.
func jittered(d time.Duration) time.Duration { return d + rand.N(d) }
