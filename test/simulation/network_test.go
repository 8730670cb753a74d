package simulation

import (
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"
)

// ackTimeout is how long a connection survives without packets, as package peer configures it for TCP.
const ackTimeout = 3 * time.Second

// A network connects processes in memory.
type network struct {
	latency time.Duration // one way

	mu      sync.Mutex       // guards what follows, and all ports and connections
	ports   map[string]*port // by address, that of the latest process
	sides   map[string]int   // by address; packets pass within a side only
	cuts    map[link]bool    // within a side
	rejects bool             // a firewall rejects the other packets instead of dropping them
	conns   []*conn
	written xxhash.Digest // of all writes to connections

	impaired map[direction]impairment
	rand     *rand.Rand // decides which packets are lost
}

func newNetwork(seed uint64, latency time.Duration) *network {
	n := &network{
		latency: latency, ports: map[string]*port{}, sides: map[string]int{}, cuts: map[link]bool{},
		impaired: map[direction]impairment{}, rand: rand.New(rand.NewPCG(seed, 3)),
	}
	n.written.Reset()
	return n
}

// A link carries the connections that one address opens to another, with their packets in both directions.
type link struct{ from, to string }

// A port is the attachment of one process to the network. It is its listener and its dialer.
type port struct {
	net      *network
	addr     string
	accepted chan net.Conn
	closed   chan struct{}

	stalled, ended bool
	silent         bool // its machine has lost power
}

func (n *network) open(addr string) *port {
	p := &port{net: n, addr: addr, accepted: make(chan net.Conn, 4096), closed: make(chan struct{})}
	n.change(func() { n.ports[addr] = p })
	return p
}

// change runs f with the lock, and applies the new conditions to all connections.
func (n *network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	n.conns = slices.DeleteFunc(n.conns, func(c *conn) bool { return c.err != nil })
	for _, c := range n.conns {
		switch {
		case c.port.ended:
			c.err = net.ErrClosed
		case c.dialed && n.passes(c.port, c.other.port), !c.dialed && n.passes(c.other.port, c.port):
			c.timeout = time.Time{}
		case n.rejects:
			c.err = syscall.ECONNRESET
		case c.timeout.IsZero():
			c.timeout = time.Now().Add(ackTimeout)
		}
		c.wake()
	}
}

// passes reports whether packets pass on connections from a to b. The caller holds the lock.
func (n *network) passes(a, b *port) bool {
	return !a.silent && !b.silent && n.sides[a.addr] == n.sides[b.addr] && !n.cuts[link{a.addr, b.addr}]
}

// talks reports whether two processes run, and at least one can connect to the other.
func (n *network) talks(a, b *port) bool { return n.reaches(a, b) || n.reaches(b, a) }

// reaches reports whether two processes run, and a can connect to b.
func (n *network) reaches(a, b *port) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.passes(a, b) && !a.stalled && !b.stalled && !a.ended && !b.ended
}

// worksBothWays reports whether each of two processes reaches the other, and no impairment is between them.
func (n *network) worksBothWays(a, b *port) bool {
	d := direction{a.addr, b.addr}
	sound := n.impaired[d] == impairment{} && n.impaired[d.reversed()] == impairment{}
	return sound && n.reaches(a, b) && n.reaches(b, a)
}

// hasFaultyLinks reports whether a link within a side is cut or impaired. Only the goroutine of the test changes that.
func (n *network) hasFaultyLinks() bool { return len(n.cuts)+len(n.impaired) > 0 }

// whole reports whether the network has no fault.
func (n *network) whole() bool { return len(n.sides) == 0 && !n.hasFaultyLinks() }

// connected reports whether a has an open connection to b.
func (n *network) connected(a, b *port) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(n.conns, func(c *conn) bool {
		return c.dialed && c.port == a && c.other.port == b && c.err == nil && c.other.err == nil
	})
}

func (p *port) Accept() (net.Conn, error) {
	select {
	case c := <-p.accepted:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *port) Close() error {
	p.net.change(func() {
		if !p.ended {
			p.ended = true
			close(p.closed)
		}
	})
	return nil
}

func (*port) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (p *port) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	for {
		err := p.net.awaitHandshake(ctx, direction{p.addr, addr})
		if err != nil {
			return nil, err
		}
		if c, err := p.connect(addr); c != nil || err != nil {
			return c, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Second): // TCP repeats its SYN
		}
	}
}

// connect returns neither a connection nor an error if the packet is dropped.
func (p *port) connect(addr string) (net.Conn, error) {
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	to := n.ports[addr]
	lost := n.dropsEither(direction{p.addr, addr})
	switch passes := n.passes(p, to); {
	case p.ended || p.stalled || lost || !passes && !n.rejects:
		return nil, nil
	case !passes || to.ended:
		return nil, syscall.ECONNREFUSED
	}
	a, b := &conn{port: p, dialed: true, woken: make(chan struct{}, 1)}, &conn{port: to, woken: make(chan struct{}, 1)}
	a.other, b.other = b, a
	n.conns = append(n.conns, a, b)
	to.accepted <- b
	return a, nil
}

// A conn is one end of a connection. Writes never block.
type conn struct {
	port     *port
	dialed   bool // this end has opened the connection
	other    *conn
	woken    chan struct{}
	timer    *time.Timer // of Read
	inbox    []segment
	deadline time.Time // of reads
	timeout  time.Time // when the connection ends, unless packets pass again
	expires  time.Time // the same, unless its impairment ends: a write of either end does not get through
	err      error
	aborted  bool // it had failed when it was closed, so the other end sees no orderly close
}

type segment struct {
	data []byte
	due  time.Time
}

func (c *conn) wake() {
	select {
	case c.woken <- struct{}{}:
	default:
	}
}

func (c *conn) Read(into []byte) (int, error) {
	for {
		n, retry, err := c.poll(into)
		if n > 0 || err != nil {
			return n, err
		}
		var due <-chan time.Time
		if !retry.IsZero() {
			if c.timer == nil {
				c.timer = time.NewTimer(0)
			}
			c.timer.Reset(time.Until(retry))
			due = c.timer.C
		}
		select {
		case <-c.woken:
		case <-due:
		}
	}
}

// poll reads what has arrived, or returns when to try again.
func (c *conn) poll(into []byte) (n int, retry time.Time, err error) {
	c.port.net.mu.Lock()
	defer c.port.net.mu.Unlock()
	past := func(t time.Time) bool { return !t.IsZero() && !t.After(time.Now()) }
	switch {
	case c.err != nil:
		return 0, retry, c.err
	case c.port.stalled:
		return 0, retry, nil
	case past(c.deadline):
		return 0, retry, os.ErrDeadlineExceeded
	case past(c.timeout), past(c.expires):
		c.err = syscall.ETIMEDOUT
		return 0, retry, c.err
	case !c.timeout.IsZero() && (c.deadline.IsZero() || c.timeout.Before(c.deadline)):
		return 0, c.timeout, nil
	case !c.timeout.IsZero(), c.other.port.stalled, len(c.inbox) == 0 && c.other.err == nil:
		return 0, earlier(c.deadline, c.expires), nil
	case len(c.inbox) == 0 && c.other.err == net.ErrClosed && !c.other.aborted:
		return 0, retry, io.EOF
	case len(c.inbox) == 0:
		return 0, retry, syscall.ECONNRESET
	case time.Until(c.inbox[0].due) > c.port.net.latency:
		return 0, earlier(c.inbox[0].due, earlier(c.deadline, c.expires)), nil
	case !past(c.inbox[0].due):
		return 0, c.inbox[0].due, nil
	}
	n = copy(into, c.inbox[0].data)
	if c.inbox[0].data = c.inbox[0].data[n:]; len(c.inbox[0].data) == 0 {
		c.inbox = c.inbox[1:]
	}
	return n, retry, nil
}

// earlier returns the earlier of two times. The zero time stands for never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func (c *conn) Write(data []byte) (int, error) {
	n := c.port.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.err != nil || len(data) == 0 {
		return 0, c.err
	}
	_, _ = n.written.Write(binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano())))
	_, _ = n.written.WriteString(c.port.addr)
	_, _ = n.written.WriteString(c.other.port.addr)
	_, _ = n.written.Write(data)
	transit := n.transit(direction{c.port.addr, c.other.port.addr}, len(data))
	if transit >= ackTimeout && c.expires.IsZero() {
		c.expires = time.Now().Add(ackTimeout)
		c.other.expires = c.expires
		c.wake()
	}
	c.other.inbox = append(c.other.inbox, segment{slices.Clone(data), time.Now().Add(transit)})
	c.other.wake()
	return len(data), nil
}

func (c *conn) Close() error {
	c.port.net.mu.Lock()
	defer c.port.net.mu.Unlock()
	c.aborted = c.aborted || c.err != nil && c.err != net.ErrClosed
	c.err = net.ErrClosed
	c.wake()
	c.other.wake()
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.port.net.mu.Lock()
	defer c.port.net.mu.Unlock()
	c.deadline = t
	c.wake()
	return nil
}

func (c *conn) SetDeadline(t time.Time) error  { return c.SetReadDeadline(t) }
func (*conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr            { return c.port.Addr() }
func (c *conn) RemoteAddr() net.Addr           { return c.other.port.Addr() }
