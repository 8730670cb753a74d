package simulation

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/peer"
)

const (
	partitions    = 16
	snapshotEvery = 4 * time.Second
	suspicion     = 1500 * time.Millisecond // until gossip calls a silent member dead
	pageBytes     = 500                     // of an export: about four rows
)

// A machine outlives its processes.
type machine struct {
	id       string
	disk     *disk // nil without --data
	backup   image
	restores uint64        // how often its files were replaced by copies
	wiped    time.Time     // when a fault last hit the disk
	process  *process      // nil while none runs
	site     string        // the zone in which the machine fails, even if its process has no --zone
	flags    flags         // of its next process
	skew     time.Duration // of its clock
}

func (m *machine) addr() string { return m.id + ":7947" }

// A process is one run of a node, wired as package embedded does it.
type process struct {
	*machine
	flags   flags
	boot    uint64
	port    *port
	metrics *prometheus.Registry
	buckets *bucket.Store
	keeper  *replication.Keeper
	node    *node.Node
	lister  *usage.Lister
	pool    *peer.Pool
	server  *peer.Server
	relay   interface {
		BrokenLinks() []report.BrokenLink
		SlowMembers() []string
	}

	active, left atomic.Bool
	resumed      atomic.Pointer[chan struct{}] // set during a stall, and closed at its end
	below        atomic.Pointer[time.Time]     // since when the node says that it is below its minimum, or nil
	overdue      atomic.Bool                   // its graceful stop has timed out
	saved        atomic.Bool                   // and has written its snapshot
	diskFailed   atomic.Bool
	wrong        atomic.Int64         // nanoseconds by which its clock is off, beyond the skew
	beat         atomic.Pointer[beat] // the present or next stall of its rhythm, or nil
	calls        sync.WaitGroup       // of clients
	cancel       context.CancelFunc   // ends a graceful stop; nil before one

	// Only the goroutine of the test uses what follows.
	started, resumes time.Time
	lastStall        time.Time // when it ended
	rhythm           *rhythm   // nil unless it stalls again and again
	log, snapshot    write
	knows            map[*process]bool // see noteAcquaintances; never changed, only replaced
	hasCompared      bool              // its clock with those of a cluster
	heard            map[*process]sighting
	view             members.View
	limits           int       // position in cluster.edits
	stopping         time.Time // when its graceful stop began
	observed
	ending

	forwards forwardLog
}

// A sighting is the last gossip from a member.
type sighting struct {
	at    time.Time
	state members.State
}

func (c *cluster) start(m *machine) { c.startWithClock(m, 0) }

func (c *cluster) startWithClock(m *machine, wrong time.Duration) {
	c.rollOut(m)
	p := &process{
		machine: m, flags: m.flags, boot: 1 + c.rand.Uint64N(1<<63), port: c.net.open(m.addr()), metrics: prometheus.NewRegistry(),
		started: time.Now(), snapshot: write{began: time.Now()}, heard: map[*process]sighting{}, observed: observed{contacts: map[*process]contact{}},
	}
	p.wrong.Store(int64(wrong))
	c.recall(p)
	var dir *datadir.Dir
	if m.disk != nil {
		dir = m.disk.Dir
	}
	p.buckets = bucket.New(bucket.Config{
		Shards: partitions, MaxKeys: c.maxKeys, MaxBytes: c.maxBytes, Elastic: true, Passive: true, MaxGap: replication.MaxGap,
		Clock: bucket.NewClock(p.wall),
	})
	p.buckets.ExpectReplicas(c.replicas > 0)
	p.keeper = replication.New(replication.Config{
		ID: m.id, Boot: p.boot, Replicas: c.replicas, Keeps: m.disk != nil, Buckets: p.buckets, OnState: p.onState,
		Metrics: p.metrics, Logger: slog.New(slog.DiscardHandler), Snapshot: snapshotEvery, BeforeTick: p.awaitResume,
		Zone: p.flags.zone, MinNodes: p.flags.minNodes, Disk: dir,
		Limits: func() *limits.Set { return p.node.Limits() }, Unbilled: func() []bucket.Omission { return p.node.Unbilled() },
	})
	p.pool = peer.NewPool(peer.PoolConfig{ID: m.id, Boot: p.boot, Teller: fullSizeTeller{p.keeper, c.net}, Dialer: p.port})
	p.node = node.New(node.Config{
		ID: m.id, Boot: p.boot, Store: smallStore{tappedStore{node.Memory(p.buckets), c, p}}, Holders: p.keeper,
		Peers: stallingPeers{p.pool, p}, Limits: c.edits[0].set, Clock: p.buckets.Clock(), Metrics: p.metrics,
	})
	reader := usage.NewReader(usage.ReaderConfig{
		Buckets: p.buckets, BelowMinNodes: func() bool { return p.below.Load() != nil },
	})
	source := usage.NewCluster(usage.ClusterConfig{
		ID: m.id, Boot: p.boot, Partitions: partitions, Reader: reader, Routes: p.keeper, Peers: p.pool, PageBytes: pageBytes,
	})
	// An export depends on no edit of the limits.
	first := c.edits[0].set
	p.lister = usage.NewLister(usage.Config{
		Limits: func() *limits.Set { return first }, Now: p.buckets.Clock().Now, Source: source, Gaps: p.keeper.Gaps, Accept: p.keeper.AcceptGap,
	})
	p.server = peer.NewServer(peer.ServerConfig{ID: m.id, Boot: p.boot, Decider: p.node, Hearer: p.keeper, Usage: reader})
	p.relay = peer.EnableRelay(p.pool, p.server, slog.New(slog.DiscardHandler))
	if c.deployment != nil {
		c.deployment.assemble(p, reader)
	}
	if m.disk != nil {
		head, err := m.disk.ReadBuckets(p.keeper.Restore)
		c.must(err)
		p.keeper.Await(head)
	}
	if c.deployment != nil {
		c.deployment.restoreLimits(p)
	}
	c.keepWriting(p)
	p.buckets.Start()
	p.node.Start()
	p.keeper.Start()
	p.server.Start(p.port)
	m.process, c.processes = p, append(c.processes, p)
}

func (p *process) onState(s replication.State) {
	p.active.Store(s.Active)
	var others []node.Peer
	for _, m := range s.Peers {
		if m.Addr != "" {
			others = append(others, node.Peer{ID: m.ID, Boot: m.Boot, Addr: m.Addr})
		}
	}
	p.pool.SetPeers(others)
	p.node.SetPeers(others, s.Nodes)
	// p.below is set only while the node has the setting.
	if !s.BelowMinNodes {
		p.below.Store(nil)
	}
	if p.node.SetBelowMinNodes(s.BelowMinNodes, s.HealthyNodes); s.BelowMinNodes {
		p.below.CompareAndSwap(nil, new(time.Now()))
	}
}

func (p *process) stalled() bool { return p.resumed.Load() != nil }
func (p *process) leaving() bool { return p.cancel != nil }

// serves reports whether clients can call a process, which is nil if none runs.
func (p *process) serves() bool { return p != nil && !p.stalled() && !p.leaving() }

func (p *process) stall(d time.Duration) {
	p.resumes = time.Now().Add(d)
	p.resumed.CompareAndSwap(nil, new(make(chan struct{})))
	p.port.net.change(func() { p.port.stalled = true })
}

func (p *process) resume() {
	if resumed := p.resumed.Swap(nil); resumed != nil {
		p.port.net.change(func() { p.port.stalled = false })
		close(*resumed)
		p.lastStall = time.Now()
	}
}

func (p *process) awaitResume() {
	if resumed := p.resumed.Load(); resumed != nil {
		<-*resumed
	}
}

// leave begins a graceful stop, which cluster.step completes.
func (c *cluster) leave(p *process) {
	if p.leaving() {
		return
	}
	p.stopping = time.Now()
	var ctx context.Context
	ctx, p.cancel = context.WithTimeout(context.Background(), 10*time.Second)
	c.background.Go(func() {
		p.overdue.Store(p.keeper.Leave(ctx) != nil) // after a timeout the node ends all the same
		p.calls.Wait()
		settling, cancel := context.WithTimeout(ctx, 4*time.Second)
		defer cancel()
		p.node.Settle(settling)
		p.keeper.Redrain(settling)
		_ = p.keeper.Goodbye(ctx)
		p.left.Store(true)
	})
}

// end cuts a process off at once. Nothing that it does while its parts close has an effect.
func (c *cluster) end(p *process, powerLoss bool) {
	p.ended = time.Now()
	c.watchDebts()
	if used := p.disk; used != nil {
		c.mount(p.machine, c.image(used, powerLoss))
		defer used.set(false, false)
	}
	c.net.change(func() { p.port.silent = powerLoss })
	c.must(p.port.Close())
	p.machine.process = nil
	p.resume()
	if p.leaving() {
		p.cancel()
	}
	c.background.Go(func() {
		ctx := context.Background()
		c.must(errors.Join(p.pool.Close(ctx), p.server.Close(ctx), p.keeper.Close(ctx), p.node.Close(ctx), p.buckets.Close(ctx)))
	})
}

func (p *process) state() members.State {
	switch {
	case p.leaving():
		return members.Leaving
	case p.active.Load():
		return members.Active
	}
	return members.Joining
}

// member describes a process as gossip does. The relay takes a member without a gossip address for dead. It only tests whether
// that address accepts connections, so the peer port stands in for it.
func (p *process) member(state members.State) members.Member {
	return members.Member{
		ID: p.id, Boot: p.boot, State: state, Peer: p.addr(), Gossip: p.addr(), Zone: p.flags.zone, Protocol: members.MaxProtocol,
	}
}

// gossip gives a process the members that it has heard lately, and their newest limits.
func (c *cluster) gossip(p *process) {
	view := append(make(members.View, 0, 8), p.member(p.state())) // on the stack, since most views are not new
	view[0].Self, view[0].Cleared = true, time.Since(p.started) > 300*time.Millisecond
	side := connectedWith(p, c.running(), func(a, b *process) bool { return c.net.gossips(a.port, b.port) })
	for _, other := range c.processes {
		if other != p && slices.Contains(side, other) {
			p.heard[other] = sighting{time.Now(), other.state()}
			c.setLimits(p, other.limits)
		}
		if last := p.heard[other]; time.Since(last.at) < suspicion {
			view = append(view, other.member(last.state))
		}
	}
	if c.deployment != nil {
		c.deployment.catchUp(p, side[1:])
	}
	if !slices.Equal(view, p.view) {
		p.view = append(members.View(nil), view...)
		p.pool.SetMembers(p.view)
		p.keeper.SetView(p.view)
	}
}

// sideOf returns a process and those that working links connect it with, directly or not.
func (c *cluster) sideOf(p *process) []*process {
	return connectedWith(p, c.running(), func(a, b *process) bool { return c.net.talks(a.port, b.port) })
}

// connectedWith returns a node of a graph and all that a chain of links joins with it.
func connectedWith[T comparable](first T, all []T, linked func(a, b T) bool) []T {
	found := []T{first}
	for i := 0; i < len(found); i++ {
		for _, other := range all {
			if !slices.Contains(found, other) && linked(found[i], other) {
				found = append(found, other)
			}
		}
	}
	return found
}

func (c *cluster) setLimits(p *process, edit int) {
	if edit > p.limits {
		p.limits = edit
		p.node.SetLimits(c.edits[edit].set)
	}
}

// A smallStore maps the probes of circuit breakers into the partitions that exist here.
type smallStore struct{ node.Store }

func (s smallStore) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		takes[i].Partition %= partitions
	}
	s.Store.Take(ctx, takes, outs)
}
