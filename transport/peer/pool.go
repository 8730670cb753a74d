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

// PoolConfig describes the node that asks.
type PoolConfig struct {
	ID     string
	Boot   uint64
	Teller Teller      // sends notes to other nodes; nil sends none
	TLS    *tls.Config // for both ends of a connection; nil means plain TCP
	// AcceptPlain allows plain TCP to nodes that have no certificate.
	AcceptPlain bool
	// Refused counts and logs answers that no correct node sends. It may be nil.
	Refused *refusals.Log
	Dialer  Dialer // nil uses TCP
	// Timeout is that of a forwarded check, by which links count as slow. 0 stands for 100 ms.
	Timeout time.Duration
}

// A Dialer opens connections to the peer ports of other nodes.
type Dialer interface {
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

// A Pool sends checks and notes to other nodes. It keeps connections open to every boot that SetPeers has
// named.
type Pool struct {
	config PoolConfig
	mesh   *relay.Mesh // nil without EnableRelay

	mu     sync.RWMutex // guards what follows; not held while a question is sent or answered
	links  map[uint64]*link
	listed map[uint64]members.Member // by boot, as gossip lists them
	closed bool

	replaced sync.WaitGroup // links that a newer one has replaced, and that still wait for answers
}

// A link is the connection for checks to a boot, and the stream for notes beside it.
type link struct {
	*mux.Mux[*bucket.Take, reply]
	to      node.Peer
	opened  chan struct{}  // closed when the connection for checks has first opened
	calls   bool           // checks travel over gRPC, not in frames
	users   sync.WaitGroup // running calls of Take; a new one begins only while the pool has the link
	telling *telling       // nil if there is no Teller, or if a newer link has it
}

func (l *link) close() {
	if l.telling != nil {
		l.telling.cancel()
		l.telling.running.Wait()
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

// A Speech says how to speak with a node. The zero value means that gossip has not said it yet.
type Speech struct {
	Version int  // of the protocol between nodes, the highest that both nodes know
	Plain   bool // the node has no certificate
}

func speechOf(m members.Member) Speech { return Speech{Version: m.Protocol, Plain: m.Plain} }

func (s Speech) calls() bool { return s.Version >= protocol.ChecksOverGRPC }

// SetMembers says how to speak with each boot. A boot that gossip has not named yet is asked in frames, which
// every version understands. When gossip says more about it, its link may have to be replaced: new questions
// use the new link, and the old one stays open until its last question is answered.
func (p *Pool) SetMembers(all members.View) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listed = make(map[uint64]members.Member, len(all))
	for _, m := range all {
		p.listed[m.Boot] = m
		if l := p.links[m.Boot]; l != nil && speechOf(m).calls() != l.calls {
			next := p.newLink(l.to)
			next.Start()
			p.replace(l, next)
		}
	}
	p.updateMesh()
}

// replace lets new questions use the next link, and closes the old one after its last answer. The caller holds the lock.
func (p *Pool) replace(old, next *link) {
	next.telling, old.telling = old.telling, nil
	p.links[next.to.Boot] = next
	p.replaced.Go(func() {
		old.users.Wait()
		old.close()
	})
}

// member returns what gossip says of a boot, which may be that of this node.
func (p *Pool) member(boot uint64) members.Member {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.listed[boot]
}

func (p *Pool) speech(boot uint64) Speech { return speechOf(p.member(boot)) }

// SetPeers opens connections to the boots that are new, and closes those to boots that are not named.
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

// Connected reports whether the stream for checks to a boot is open.
func (p *Pool) Connected(boot uint64) bool {
	l := p.use(boot)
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
	replies  []reply
	answered []bool
}

var takeBufferPool = sync.Pool{New: func() any { return new(takeBuffers) }}

// Take asks a node to decide takes, and waits for the given time at most. outs[i] is the answer to takes[i].
func (p *Pool) Take(ctx context.Context, within time.Duration, to node.Peer, takes []bucket.Take, outs []bucket.Outcome) {
	if anyRepeat(takes) && slices.ContainsFunc(takes, p.misreads(to)) {
		p.takeAtOlder(ctx, within, to, takes, outs)
		return
	}
	l := p.use(to.Boot)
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

// use returns the link to a boot, or nil if there is none. The caller has to call users.Done when it has
// finished.
func (p *Pool) use(boot uint64) *link {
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
		l.telling = p.startTelling(to)
	}
	p.links[to.Boot] = l
}

// newLink returns a link that is not started. The caller holds the lock.
func (p *Pool) newLink(to node.Peer) *link {
	calls, opened := speechOf(p.listed[to.Boot]).calls(), make(chan struct{})
	open := sync.OnceFunc(func() { close(opened) })
	next := new(draft)
	return &link{to: to, calls: calls, opened: opened, Mux: mux.New(mux.Config[*bucket.Take, reply]{
		Open: func(ctx context.Context) (mux.Stream[*bucket.Take, reply], error) {
			if calls {
				c, err := p.openCall(ctx, to.Addr, p.speech(to.Boot), p.hello(to.Boot, toAsk))
				return &askStream{end: c, next: next, opened: time.Now()}, err
			}
			c, err := p.open(ctx, to.Addr, p.speech(to.Boot), p.hello(to.Boot, toAsk))
			return &askStream{end: c, next: next, opened: time.Now()}, err
		},
		Tag:      next.add,
		Number:   func(r reply) uint64 { return r.seq },
		Linked:   func(t **bucket.Take) bool { return (*t).Linked },
		MaxBatch: maxChecks,
		OnState:  func(bool) { open() },
	})}
}

// A draft has the questions of the next message of a link. Only the writer of the mux uses it.
type draft struct{ questions []question }

// add copies a take while its caller still waits. By the time it is encoded, the caller may have given up and reused it.
func (d *draft) add(t *bucket.Take, number uint64, left time.Duration) *bucket.Take {
	d.questions = append(d.questions, question{take: *t, seq: number, left: left})
	return nil
}

// An askStream is the stream of a mux: the end of a connection for checks at the node that asks.
type askStream struct {
	end
	next    *draft
	opened  time.Time
	replies []reply // of the last message; reused for the next
}

// Send sends the draft, and empties it.
func (a *askStream) Send([]*bucket.Take) error {
	checks := checksToWire(a.next.questions)
	clear(a.next.questions)
	a.next.questions = a.next.questions[:0]
	defer checks.ReturnToVTPool() // Send has encoded it
	checks.SentUs = 1 + time.Since(a.opened).Microseconds()
	return a.end.Send(checks)
}

func (a *askStream) Recv() ([]reply, error) {
	outcomes := peerv1.OutcomesFromVTPool()
	defer outcomes.ReturnToVTPool()
	if err := a.receive(outcomes); err != nil {
		return nil, err
	}
	var err error
	a.replies, err = outcomesFromWire(outcomes, a.replies)
	return a.replies, a.check(err)
}
