package httpapi

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/secure"
	"github.com/tokenring/tokenring/transport/sockets"
)

// conns tracks the open connections of a server, so that Close can end them. At shutdown, fasthttp itself only waits for them.
type conns struct {
	mu        sync.Mutex // guards all below
	listeners []*listener
	stopped   bool // no more connections are accepted
	killed    bool // all connections were closed, and a new one is closed at once
	open      map[*conn]struct{}
}

// listen wraps ln, so that its connections are known here and counted in running. The goroutine that accepts
// them must be counted there as well, so that running cannot reach 0 before a connection is added.
func (cs *conns) listen(ln net.Listener, readTimeout time.Duration, log *slog.Logger, running *sync.WaitGroup) net.Listener {
	l := &listener{Listener: ln, readTimeout: readTimeout, conns: cs, log: log, running: running, stopped: make(chan struct{})}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.listeners = append(cs.listeners, l)
	if cs.stopped {
		l.Close()
	}
	return l
}

// stop accepts no more connections.
func (cs *conns) stop() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.stopped = true
	for _, l := range cs.listeners {
		l.Close()
	}
}

// kill closes all connections. One that was accepted but is not yet in open is closed by add.
func (cs *conns) kill() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.killed = true
	for c := range cs.open {
		c.cut()
	}
}

// dropSilent closes the connections on which nothing has arrived.
func (cs *conns) dropSilent() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for c := range cs.open {
		if !c.claimed.Swap(true) {
			c.cut()
		}
	}
}

func (cs *conns) add(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = map[*conn]struct{}{}
	}
	cs.open[c] = struct{}{}
	if cs.killed {
		c.cut()
	}
}

func (cs *conns) remove(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, c)
}

type listener struct {
	net.Listener
	readTimeout time.Duration
	conns       *conns
	log         *slog.Logger
	running     *sync.WaitGroup
	stopped     chan struct{}
	once        sync.Once
	err         error // the result of the first Close
}

// Accept fails only when the listener is closed. After any error, fasthttp would stop accepting connections for good.
func (l *listener) Accept() (net.Conn, error) {
	nc, err := sockets.Accept(l.Listener, l.stopped, func(err error) {
		l.log.Error("cannot accept HTTP connections, so clients wait; retrying", "error", err)
	})
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: nc, owner: l}
	l.running.Add(1)
	l.conns.add(c)
	return c, nil
}

func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.stopped)
		l.err = l.Listener.Close()
	})
	return l.err
}

type conn struct {
	net.Conn
	owner   *listener
	lingers atomic.Bool
	once    sync.Once
	err     error // the result of the first Close

	// fasthttp sets deadlines three times per request. Setting one on the socket takes longer than deciding a check, so
	// that is done lazily.
	readBy, armed time.Time // the requested read deadline, and the one set on the socket, which may be earlier
	writeBy       time.Time // the write deadline set on the socket

	// fasthttp starts the read timeout of the first request when the connection opens. Some clients open connections in
	// advance, so here it starts with the first byte.
	begun bool // the first byte has arrived
	// claimed is set by the first byte or by dropSilent, whichever comes first. So dropSilent never closes a connection
	// whose request is being served.
	claimed atomic.Bool

	gateway bool // a gateway has used this connection to authorize a forwarded request

	ahead []byte // bytes that watch has read while it waited for a disconnect; Read returns them first

	looked      bool // look has set the fields below
	peer, local netip.Addr
	certified   bool // the peer has presented a valid client certificate
}

// look records the addresses and the certificate status of the connection, at its first request. They are not known at
// Accept, before the PROXY protocol header and the TLS handshake.
func (c *conn) look() {
	if c.looked {
		return
	}
	c.looked, c.peer, c.local = true, identity.Peer(c.RemoteAddr()), identity.Peer(c.LocalAddr())
	if s, ok := c.Conn.(*tls.Conn); ok {
		c.certified = secure.Known(s.ConnectionState())
	}
}

// secured returns a listener that speaks TLS, or l itself if settings is nil.
func secured(l net.Listener, settings *tls.Config) net.Listener {
	if settings == nil {
		return l
	}
	return tls.NewListener(patientListener{l}, settings)
}

// patientListener bounds the time of each write below TLS: see secure.Patient.
type patientListener struct{ net.Listener }

func (l patientListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return secure.Patient(c), nil
}

// cut closes a connection at once. It bypasses TLS, whose Close can block while it sends close_notify.
func (c *conn) cut() {
	if s, ok := c.Conn.(*tls.Conn); ok {
		s.NetConn().Close()
		return
	}
	c.Conn.Close()
}

// SetReadDeadline updates the socket only if the deadline becomes earlier. Read applies a later deadline when the old one expires.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.readBy = t
	if !c.armed.IsZero() && (t.IsZero() || t.After(c.armed)) {
		return nil
	}
	c.armed = t
	return c.Conn.SetReadDeadline(t)
}

// Read retries if the socket's deadline has passed, but not the later one that fasthttp has requested.
func (c *conn) Read(into []byte) (int, error) {
	if len(c.ahead) > 0 {
		return c.readAhead(into), nil
	}
	for {
		n, err := c.Conn.Read(into)
		if n > 0 && !c.begun {
			if c.claimed.Swap(true) {
				return 0, net.ErrClosed
			}
			c.begun, c.readBy = true, time.Now().Add(c.owner.readTimeout)
			handshake.FirstRead(c.Conn, nil)
		}
		if err != nil {
			c.readFailed(err)
		}
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		if overdue := !c.readBy.IsZero() && !time.Now().Before(c.readBy); overdue {
			return n, err
		}
		c.armed = c.readBy
		if err := c.Conn.SetReadDeadline(c.readBy); err != nil {
			return 0, err
		}
	}
}

func (c *conn) readFailed(err error) {
	if !c.begun {
		handshake.FirstRead(c.Conn, err)
	}
	if err == io.EOF {
		c.freePeerPort()
	}
}

// freePeerPort arranges a TCP reset once the peer has closed the connection, so that the peer's port does not stay in
// TIME_WAIT for a minute. A gateway closes a connection whenever a client leaves early or its pool is full. Clients
// could thus exhaust its ephemeral ports, and it would treat this node as down.
//
// A connection without a request may be a gateway's too. Other callers get an orderly close, since they may have
// half-closed the connection while a long response is on its way.
func (c *conn) freePeerPort() {
	if c.gateway || !c.begun {
		resetOnClose(c.Conn)
	}
}

// resetOnClose makes Close end a TCP connection with a reset, and discard what has not been sent. It does nothing to
// other connections.
func resetOnClose(c net.Conn) {
	switch c := c.(type) {
	case interface{ SetLinger(seconds int) error }:
		_ = c.SetLinger(0) // fails only if the connection is closed
	case interface{ NetConn() net.Conn }:
		resetOnClose(c.NetConn())
	case interface{ Raw() net.Conn }: // the PROXY protocol
		resetOnClose(c.Raw())
	}
}

// SetWriteDeadline does not update the socket if the deadline moves later by less than a second. So a write may time
// out up to a second early.
func (c *conn) SetWriteDeadline(t time.Time) error {
	if moved := t.Sub(c.writeBy); moved >= 0 && moved < time.Second {
		return nil
	}
	c.writeBy = t
	return c.Conn.SetWriteDeadline(t)
}

func (c *conn) Close() error {
	c.once.Do(func() {
		if c.lingers.Load() {
			sockets.Linger(c.Conn)
		}
		c.err = c.Conn.Close()
		c.owner.conns.remove(c)
		c.owner.running.Done()
	})
	return c.err
}
