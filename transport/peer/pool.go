package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/refusals"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/internal/relay"
	"github.com/tokenring/tokenring/transport/mux"
)

// PoolConfig configures the client side of a node's peer connections.
type PoolConfig struct {
	ID     string
	Boot   uint64
	Teller Teller      // writes the replication streams; nil opens none
	TLS    *tls.Config // for both ends of a connection; nil means plain TCP
	// AcceptPlain allows plain TCP to nodes that have no certificate.
	AcceptPlain bool
	// Refused counts and logs invalid responses. It may be nil.
	Refused *refusals.Log
	Dialer  Dialer // nil uses TCP
	// Timeout is the timeout of a forwarded check, against which the relay judges whether a link is slow. 0 means 100 ms.
	Timeout time.Duration
}

// A Dialer opens connections to the peer ports of other nodes.
type Dialer interface {
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

// A Pool sends checks and replication messages to other nodes. It keeps connections open to the peers given to SetPeers.
type Pool struct {
	config PoolConfig
	mesh   *relay.Mesh // nil without EnableRelay

	mu     sync.RWMutex // guards what follows; not held during I/O
	links  map[uint64]*link
	listed map[uint64]members.Member // the members according to gossip, by incarnation
	closed bool

	replaced sync.WaitGroup // replaced links that still have checks in flight
}

// A link is the pair of connections to one peer: one for checks, and the replication stream.
type link struct {
	*mux.Mux[*bucket.Take, checkResponse]
	to          node.Peer
	opened      chan struct{}    // closed when the connection for checks has first opened
	usesGRPC    bool             // checks are sent over gRPC, rather than in length-prefixed frames
	users       sync.WaitGroup   // running calls of Take; a new one begins only while the pool has the link
	replication *replicationLoop // nil without PoolConfig.Teller, or once a newer link has taken the loop over
}

func (l *link) close() {
	if l.replication != nil {
		l.replication.cancel()
		l.replication.running.Wait()
	}
	_ = l.Mux.Close(context.Background()) // waits until the stream has ended, and cannot fail
}

// NewPool returns a pool without connections.
func NewPool(c PoolConfig) *Pool {
	if c.Dialer == nil {
		c.Dialer = &net.Dialer{KeepAliveConfig: keepAlive}
	}
	c.Timeout = cmp.Or(c.Timeout, 100*time.Millisecond)
	return &Pool{config: c, links: map[uint64]*link{}}
}

// A Speech is the protocol version and the transport security to use with a peer. It is zero until gossip has reported them.
type Speech struct {
	Version int  // the highest protocol version that both nodes support
	Plain   bool // the node has no certificate
}

func speechOf(m members.Member) Speech { return Speech{Version: m.Protocol, Plain: m.Plain} }

func (s Speech) usesGRPC() bool { return s.Version >= protocol.ChecksOverGRPC }

// SetMembers updates each peer's protocol version and TLS support from gossip. Until then, checks are sent in frames, which
// every version supports. If a peer's transport changes, new checks use a new connection, and the old one closes once its
// checks have finished.
func (p *Pool) SetMembers(all members.View) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listed = make(map[uint64]members.Member, len(all))
	for _, m := range all {
		p.listed[m.Boot] = m
		if l := p.links[m.Boot]; l != nil && speechOf(m).usesGRPC() != l.usesGRPC {
			next := p.newLink(l.to)
			next.Start()
			p.replace(l, next)
		}
	}
	p.updateMesh()
}

// replace routes new checks to next, and closes old once its checks have finished. The caller holds the lock.
func (p *Pool) replace(old, next *link) {
	next.replication, old.replication = old.replication, nil
	p.links[next.to.Boot] = next
	p.replaced.Go(func() {
		old.users.Wait()
		old.close()
	})
}

// member returns what gossip says about the node with this boot ID, which may be this node.
func (p *Pool) member(boot uint64) members.Member {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.listed[boot]
}

func (p *Pool) speech(boot uint64) Speech { return speechOf(p.member(boot)) }

// SetPeers connects to the peers that are new, and disconnects from those that are no longer listed.
func (p *Pool) SetPeers(peers []node.Peer) {
	named := make(map[uint64]bool, len(peers))
	for _, to := range peers {
		named[to.Boot] = true
		p.connect(to)
	}
	for _, l := range p.drop(func(boot uint64) bool { return !named[boot] }) {
		l.close()
	}
}

// Close closes all connections. It may be called twice.
func (p *Pool) Close(ctx context.Context) error {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	for _, l := range p.drop(func(uint64) bool { return true }) {
		l.close()
	}
	p.replaced.Wait()
	if p.mesh != nil {
		return p.mesh.Close(ctx)
	}
	return nil
}

// Connected reports whether the connection for checks to the given incarnation of a peer is open.
func (p *Pool) Connected(boot uint64) bool {
	l := p.acquireLink(boot)
	if l == nil {
		return false
	}
	defer l.users.Done()
	return l.Up()
}

// takeBuffers are the slices that one call of Take needs. They are reused, which is safe because the mux does
// not use them after Do has returned.
type takeBuffers struct {
	takes    []*bucket.Take
	replies  []checkResponse
	answered []bool
}

var takeBufferPool = sync.Pool{New: func() any { return new(takeBuffers) }}

// Take forwards takes to a peer, with the timeout within. outs[i] is the outcome of takes[i].
func (p *Pool) Take(ctx context.Context, within time.Duration, to node.Peer, takes []bucket.Take, outs []bucket.Outcome) {
	if anyRepeat(takes) && slices.ContainsFunc(takes, p.misreads(to)) {
		p.takeAtOlder(ctx, within, to, takes, outs)
		return
	}
	l := p.acquireLink(to.Boot)
	if l == nil {
		for i := range outs {
			outs[i] = bucket.Outcome{Err: node.ErrDown}
		}
		return
	}
	defer l.users.Done()
	a := takeBufferPool.Get().(*takeBuffers)
	a.takes = a.takes[:0]
	for i := range takes {
		a.takes = append(a.takes, &takes[i])
	}
	a.replies = slices.Grow(a.replies[:0], len(takes))[:len(takes)]
	a.answered = slices.Grow(a.answered[:0], len(takes))[:len(takes)]
	clear(a.answered)
	err := l.Do(ctx, within, a.takes, a.replies, a.answered)
	if timedOut(ctx, within, err) {
		p.reportLate(to.Boot, within)
	}
	switch {
	case errors.Is(err, mux.ErrLost):
		err = node.ErrLost
	case errors.Is(err, mux.ErrLate):
		err = node.ErrLate
	case errors.Is(err, mux.ErrDown), errors.Is(err, mux.ErrClosed): // SetPeers closes the link to a node that is gone
		err = node.ErrDown
	}
	for i := range outs {
		if a.answered[i] {
			outs[i] = a.replies[i].outcome
		} else {
			outs[i] = bucket.Outcome{Err: err}
		}
	}
	clear(a.takes)
	clear(a.replies)
	takeBufferPool.Put(a)
}

// acquireLink returns the link to a peer, or nil if there is none. The caller releases it with users.Done.
func (p *Pool) acquireLink(boot uint64) *link {
	p.mu.RLock()
	defer p.mu.RUnlock()
	l := p.links[boot]
	if l != nil {
		l.users.Add(1)
	}
	return l
}

func (p *Pool) drop(which func(boot uint64) bool) []*link {
	p.mu.Lock()
	defer p.mu.Unlock()
	var dropped []*link
	for boot, l := range p.links {
		if which(boot) {
			dropped = append(dropped, l)
			delete(p.links, boot)
		}
	}
	p.updateMesh()
	return dropped
}

func (p *Pool) connect(to node.Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.links[to.Boot] != nil {
		return
	}
	l := p.newLink(to)
	l.Start()
	if p.config.Teller != nil {
		l.replication = p.startReplication(to)
	}
	p.links[to.Boot] = l
}

// newLink returns a link that is not started. The caller holds the lock.
func (p *Pool) newLink(to node.Peer) *link {
	usesGRPC, opened := speechOf(p.listed[to.Boot]).usesGRPC(), make(chan struct{})
	open := sync.OnceFunc(func() { close(opened) })
	batch := new(pendingBatch)
	return &link{to: to, usesGRPC: usesGRPC, opened: opened, Mux: mux.New(mux.Config[*bucket.Take, checkResponse]{
		Open: func(ctx context.Context) (mux.Stream[*bucket.Take, checkResponse], error) {
			if usesGRPC {
				c, err := p.openGRPC(ctx, to.Addr, p.speech(to.Boot), p.hello(to.Boot, forChecks))
				return &checkStream{checkConn: c, batch: batch, opened: time.Now()}, err
			}
			c, err := p.open(ctx, to.Addr, p.speech(to.Boot), p.hello(to.Boot, forChecks))
			return &checkStream{checkConn: c, batch: batch, opened: time.Now()}, err
		},
		Tag:      batch.add,
		Number:   func(r checkResponse) uint64 { return r.seq },
		Linked:   func(t **bucket.Take) bool { return (*t).Linked },
		MaxBatch: maxChecks,
		OnState:  func(bool) { open() },
	})}
}

// A pendingBatch collects the requests for a link's next message. Only the mux's writing goroutine uses it.
type pendingBatch struct{ requests []checkRequest }

// add is called by the connection's multiplexer (as its Tag function) for each take of a batch. It copies the take, since by the
// time of Send its caller may have timed out and reused it. It returns nil, so that the pointer never reaches checkStream.Send.
func (b *pendingBatch) add(t *bucket.Take, number uint64, left time.Duration) *bucket.Take {
	b.requests = append(b.requests, checkRequest{take: *t, seq: number, timeout: left})
	return nil
}

// A checkStream is the client side of a connection for checks. It implements mux.Stream.
type checkStream struct {
	checkConn
	batch   *pendingBatch
	opened  time.Time
	replies []checkResponse // buffer for the result of Recv
}

// Send sends the pending batch as one message, and empties it. It ignores its argument, which has only the nil pointers that
// pendingBatch.add returned to the mux. The takes themselves were copied into the batch.
func (s *checkStream) Send(_ []*bucket.Take) error {
	checks := checksToWire(s.batch.requests)
	clear(s.batch.requests)
	s.batch.requests = s.batch.requests[:0]
	defer checks.ReturnToVTPool() // safe, since the message is encoded before this function returns
	checks.SentUs = 1 + time.Since(s.opened).Microseconds()
	return s.checkConn.Send(checks)
}

func (s *checkStream) Recv() ([]checkResponse, error) {
	outcomes := peerv1.OutcomesFromVTPool()
	defer outcomes.ReturnToVTPool()
	if err := s.receive(outcomes); err != nil {
		return nil, err
	}
	var err error
	s.replies, err = outcomesFromWire(outcomes, s.replies)
	return s.replies, s.countMalformed(err)
}
