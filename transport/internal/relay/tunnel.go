package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/tokenring/tokenring/node/report"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/frame"
)

const (
	openTime = time.Second // timeout for opening a connection or a tunnel
	// routeAttempts is how many routes are tried for a relayed connection. When several links break at once, the first
	// route may include one whose failure has not been noticed yet.
	routeAttempts = 3
)

var (
	errNoRoute = errors.New("no member has a working link to it")
	errRefused = errors.New("it accepts no tunnel")
)

// A port is one of the two ports at which a tunnel can end.
type port struct {
	name string
	kind peerv1.Relay_Kind
}

var (
	peerPort   = port{report.PeerPort, peerv1.Relay_PEER_TUNNEL}
	gossipPort = port{report.GossipPort, peerv1.Relay_GOSSIP_TUNNEL}
)

// A tied connection is closed when a context ends.
type tied struct {
	net.Conn
	closed <-chan struct{}
	cancel context.CancelFunc
}

func tie(ctx context.Context, conn net.Conn) *tied {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // pending reads and writes then fail
	return &tied{conn, ctx.Done(), cancel}
}

func (t *tied) Close() error {
	defer t.cancel()
	return t.Conn.Close()
}

// tunnel opens a connection, relayed by other members, to a port of the node with this incarnation.
func (m *Mesh) tunnel(ctx context.Context, boot uint64, to port) (conn net.Conn, r route, err error) {
	for range routeAttempts {
		r = m.routeTo(ctx, boot)
		if len(r) < 2 {
			return nil, nil, errNoRoute
		}
		if conn, err = m.hop(ctx, r[1], &peerv1.Relay{Kind: to.kind, Route: r}); err == nil {
			return conn, r, nil
		}
		if errors.Is(err, errRefused) || errors.Is(ctx.Err(), context.Canceled) {
			break
		}
		m.mu.Lock()
		m.survey.forget()
		m.mu.Unlock()
	}
	return nil, nil, err
}

// hop connects to the next node on a tunnel's route, and has it extend the tunnel to the destination. The connection is
// closed when the link to the next node ends.
func (m *Mesh) hop(ctx context.Context, next uint64, request *peerv1.Relay) (net.Conn, error) {
	m.mu.Lock()
	x := m.members[next]
	l := x.link()
	dialed := l != nil && l == x.dialed
	m.mu.Unlock()
	if l == nil {
		return nil, errNoRoute
	}
	if !l.relays && (request.Kind != peerPort.kind || request.Route[len(request.Route)-1] != next) {
		return nil, errRefused
	}
	ctx, cancel := context.WithTimeout(ctx, openTime)
	defer cancel()
	defer context.AfterFunc(l.life, cancel)()
	conn, err := m.connect(ctx, x, l, dialed)
	if err != nil {
		return nil, err
	}
	conn = tie(l.life, conn)
	if l.relays {
		err = within(ctx, conn, func() error { return requestTunnel(conn, request) })
	}
	return conn, err
}

// connect opens a new connection to a neighbor. If the neighbor has dialed the existing link, it is asked to dial again,
// since only that direction is known to work.
func (m *Mesh) connect(ctx context.Context, x *member, l *link, dialed bool) (net.Conn, error) {
	switch {
	case !dialed:
		return m.call(ctx, l)
	case !l.relays: // an older node can only be the destination, so dial its peer port
		return m.dialMember(ctx, x, x.Peer)
	}
	return m.open(ctx, x)
}

func requestTunnel(conn net.Conn, request *peerv1.Relay) error {
	// c buffers its reads, but discarding it loses no data: after its response, the other side waits for this node to send.
	c, answer := framed(conn), new(peerv1.Relay)
	if err := errors.Join(c.Send(request), c.Receive(answer), conn.SetDeadline(time.Time{})); err != nil {
		return fmt.Errorf("open tunnel: %w", err)
	}
	if answer.Kind != peerv1.Relay_OPENED {
		return errRefused
	}
	return nil
}

// call asks a neighbor to open a connection to this node, and waits for it.
func (m *Mesh) call(ctx context.Context, l *link) (net.Conn, error) {
	id, called := rand.Uint64(), make(chan net.Conn, 1)
	m.mu.Lock()
	m.calls[id] = called
	m.post(l, &peerv1.Relay{Kind: peerv1.Relay_CALL, Id: id})
	m.mu.Unlock()
	select {
	case conn := <-called:
		return conn, nil
	case <-ctx.Done():
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.calls, id)
	if len(called) > 0 {
		return <-called, nil
	}
	return nil, fmt.Errorf("wait for a callback: %w", ctx.Err())
}

// calledBack passes a connection that a neighbor has opened on request to the waiting Mesh.call, and returns when it is closed.
func (m *Mesh) calledBack(from *member, id uint64, conn net.Conn) {
	lent := tie(from.life, conn)
	m.mu.Lock()
	if called := m.calls[id]; called != nil {
		delete(m.calls, id)
		called <- lent // buffered, so it does not block
	} else {
		lent.cancel()
	}
	m.mu.Unlock()
	<-lent.closed
}

// callBack dials a neighbor that cannot dial this node, and serves the tunnel that the neighbor then requests.
func (m *Mesh) callBack(x *member, id uint64) {
	opened := sync.OnceFunc(func() { <-x.callbacks })
	defer opened()
	ctx, cancel := context.WithTimeout(x.life, openTime)
	defer cancel()
	conn, err := m.open(ctx, x)
	if err != nil {
		return // the failed dial has also closed the link to the neighbor, which then tries another route
	}
	conn = tie(x.life, conn)
	defer conn.Close()
	c := framed(conn)
	if c.Send(&peerv1.Relay{Kind: peerv1.Relay_CALLBACK, Id: id}) != nil {
		return
	}
	if request, err := receiveFirst(conn, c); err == nil {
		opened()
		_ = m.serveTunnel(x, request, conn, c) // an error needs no handling: the neighbor sees the connection close
	}
}

// serveTunnel forwards a relayed connection to the next node on its route, or serves it if this node is the destination.
// It returns when the connection is closed.
func (m *Mesh) serveTunnel(from *member, request *peerv1.Relay, conn net.Conn, c *frame.Conn) error {
	next, err := route(request.Route).next(from.Boot, m.config.Boot)
	if request.Kind != peerPort.kind && request.Kind != gossipPort.kind {
		err = fmt.Errorf("%w: a connection begins with %v", ErrProtocol, request.Kind)
	}
	if err != nil {
		return err
	}
	var onward net.Conn // nil if the tunnel ends here
	if next != 0 {
		if onward, err = m.hop(from.life, next, request); err == nil {
			defer onward.Close()
		}
	} else if !m.config.Accepts() {
		err = errRefused
	}
	if errors.Is(err, errRefused) {
		return c.Send(&peerv1.Relay{Kind: peerv1.Relay_REFUSED})
	}
	if err != nil || c.Send(&peerv1.Relay{Kind: peerv1.Relay_OPENED}) != nil || conn.SetDeadline(time.Time{}) != nil {
		return nil // the origin sees the connection end, and tries another route
	}
	inner := tie(m.life, conn)
	defer inner.Close()
	switch {
	case onward != nil:
		splice(inner, onward)
	case request.Kind == peerPort.kind:
		m.config.ServePeer(inner)
		<-inner.closed
	default:
		m.serveGossip(inner)
	}
	return nil
}

// splice copies bytes in both directions until one connection ends, and then closes both.
func splice(a, b net.Conn) {
	copied := make(chan struct{})
	pass := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // both ends see any error as the end of the tunnel
		_, _ = a.Close(), b.Close()
	}
	go func() {
		defer close(copied)
		pass(a, b)
	}()
	pass(b, a)
	<-copied
}
