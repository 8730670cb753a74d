package relay

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"
)

// An attempt opens a connection. The context limits the dial, not the life of the connection.
type attempt func(context.Context) (net.Conn, error)

const (
	// headStart is how long a direct dial runs before a tunnel is tried too, if no heartbeats show whether the port is
	// reachable. A gossip probe allows 180 ms for connecting.
	headStart = 50 * time.Millisecond
	never     = time.Duration(1<<63 - 1)

	// A TCP connection is tried from several source ports. TCP itself would wait a second after a lost packet, and a faulty
	// path through the network may lose only the packets of some ports.
	dialAttempts = 4
	dialStagger  = 100 * time.Millisecond
)

// DialPeer connects to the peer port of the node with the incarnation boot, through a tunnel if the link is broken or slow. If all
// attempts fail, it returns the error of the direct one. So "connection refused" means that no other member reaches the node either.
func (m *Mesh) DialPeer(ctx context.Context, boot uint64, addr string) (net.Conn, error) {
	x := m.member(boot)
	via := m.detourOf(x)
	if via == direct {
		return m.dialPath(ctx, x, boot, addr)
	}
	if conn, err := m.way(x, via, peerPort)(ctx); err == nil {
		return peerTunnel{conn}, nil
	}
	if conn := m.replaceRelay(ctx, x, via); conn != nil {
		return peerTunnel{conn}, nil
	}
	conn, err := m.dialPath(ctx, x, boot, addr)
	if err == nil { // the member is reachable, so it was the relay that failed: stop using it
		m.move(x, direct, func() bool { return x.detour.via == via })
	}
	return conn, err
}

// dialPath connects to a peer port directly or, if the link is broken, through other members. Unlike DialPeer, it does
// not avoid slow links. x is nil if the node is not a member.
func (m *Mesh) dialPath(ctx context.Context, x *member, boot uint64, addr string) (net.Conn, error) {
	directErr := make(chan error, 1)
	unrelayed := func(ctx context.Context) (net.Conn, error) {
		conn, err := m.dialMember(ctx, x, addr)
		directErr <- err
		return conn, err
	}
	relayed := func(ctx context.Context) (net.Conn, error) {
		conn, r, err := m.tunnel(ctx, boot, peerPort)
		if err != nil {
			return nil, err
		}
		if x != nil {
			m.tunneled(x, r, len(directErr) > 0)
		}
		return peerTunnel{conn}, nil
	}
	var conn net.Conn
	switch {
	case x == nil: // the node is not a member, so no heartbeats show whether the direct path works: try both
		conn = race(ctx, headStart, unrelayed, relayed)
	case m.isBroken(&x.peer):
		conn = race(ctx, never, relayed, func(ctx context.Context) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, grace) // keep this direct dial short, since relaying may soon work again
			defer cancel()
			conn, err := unrelayed(ctx)
			if err == nil {
				m.heal(x, &x.peer)
			}
			return conn, err
		})
	default:
		conn = race(ctx, never, unrelayed, relayed)
	}
	return result(ctx, conn, directErr)
}

// result returns conn if one of several dial attempts has opened it, or else the error of the direct dial or of ctx.
func result(ctx context.Context, conn net.Conn, directErr <-chan error) (net.Conn, error) {
	switch {
	case conn != nil:
		return conn, nil
	case len(directErr) > 0:
		return nil, <-directErr
	}
	return nil, ctx.Err()
}

// dial opens a direct TCP connection.
func (m *Mesh) dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	errs := make(chan error, dialAttempts)
	conn := race(ctx, dialStagger, slices.Repeat([]attempt{func(ctx context.Context) (net.Conn, error) {
		conn, err := m.config.Dial(ctx, addr)
		if err != nil {
			errs <- err
			giveUp() // an error such as "connection refused" applies to all attempts
		}
		return conn, err
	}}, dialAttempts)...)
	return result(ctx, conn, errs)
}

// dialMember dials the peer port of x, which may be nil. A failure also closes the heartbeat link to x, since a
// firewall may block new connections and keep the open ones.
func (m *Mesh) dialMember(ctx context.Context, x *member, addr string) (net.Conn, error) {
	begin := time.Now()
	conn, err := m.dial(ctx, addr)
	if err != nil && x != nil && (!ended(ctx) || time.Since(begin) >= dialAttempts*dialStagger) {
		m.mu.Lock()
		defer m.mu.Unlock()
		if x.dialed != nil {
			x.dialed.end()
		}
	}
	return conn, err
}

// ended reports whether a context has ended. A dial fails at the deadline, which can be before the context says so.
func ended(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ctx.Err() != nil || ok && !time.Now().Before(deadline)
}

// A greeted connection has completed the handshake of the peer port (Config.Greet).
type greeted struct {
	net.Conn
	relays bool
}

// open dials a member's peer port directly and does the handshake. The result has the type greeted.
func (m *Mesh) open(ctx context.Context, x *member) (net.Conn, error) {
	tcp, err := m.dialMember(ctx, x, x.Peer)
	if err != nil {
		return nil, err
	}
	var g greeted
	if err := within(ctx, tcp, func() (err error) {
		g.Conn, g.relays, err = m.config.Greet(tcp, x.Boot)
		return err
	}); err != nil {
		return nil, err
	}
	m.config.Witness.Greeted(x.Boot)
	return g, nil
}

// within runs a handshake on a connection. It closes the connection if that fails, or if ctx ends first.
func within(ctx context.Context, conn net.Conn, handshake func() error) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // the handshake then fails
	err := handshake()
	if !stop() {
		return ctx.Err()
	}
	if err != nil {
		_ = conn.Close() // the handshake's error matters more than that of Close
	}
	return err
}

// race returns the first connection that one of some attempts opens, or nil. Each attempt begins when the one before has
// failed, or has run for the time of stagger. All have ended when race returns.
func race(ctx context.Context, stagger time.Duration, attempts ...attempt) (winner net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	opened, running := make(chan net.Conn), 0
	for {
		var next <-chan time.Time
		if len(attempts) > 0 && ctx.Err() == nil {
			try := attempts[0]
			attempts = attempts[1:]
			running = running + 1
			next = time.After(stagger)
			go func() {
				conn, err := try(ctx)
				if err != nil {
					conn = nil
				}
				opened <- conn
			}()
		} else if running == 0 {
			return winner
		}
		select {
		case <-next:
		case conn := <-opened:
			running--
			if conn != nil && winner != nil {
				_ = conn.Close() // another attempt has connected first
			} else if conn != nil {
				winner = conn
				cancel()
			}
		}
	}
}

// A peerTunnel replaces all I/O errors with errTunnelEnded. Callers take a closed connection to mean that the member
// has exited, but a tunnel also closes when a relay fails.
type peerTunnel struct{ net.Conn }

var errTunnelEnded = errors.New("the relayed connection has ended")

func (t peerTunnel) Read(into []byte) (int, error)  { return hidden(t.Conn.Read(into)) }
func (t peerTunnel) Write(data []byte) (int, error) { return hidden(t.Conn.Write(data)) }

func hidden(n int, err error) (int, error) {
	if err != nil {
		err = errTunnelEnded
	}
	return n, err
}
