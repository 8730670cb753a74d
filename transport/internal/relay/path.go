package relay

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"strings"
	"time"
)

const (
	// holdDown is how long a broken link has to work before connections use it again.
	holdDown = 15 * time.Second
	// grace is the timeout for dialing a member directly when the link is suspect. It covers one TCP retransmission.
	// awaitDirect adds twice the time that a relayed connection took to open.
	grace = 350 * time.Millisecond

	minPause = 10 * time.Millisecond // between attempts to open a link
	maxPause = 250 * time.Millisecond
	retest   = time.Second // between tests of a broken link
)

// A path is the reachability of one port of a member.
type path struct {
	port   port
	broken bool      // direct dials have failed, so connections are relayed through other members (tunnels)
	route  route     // route of the last tunnel; nil if that has failed, or if direct connections work
	lost   time.Time // since when both direct connections and tunnels have failed, or zero
}

func (m *Mesh) isBroken(p *path) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return p.broken
}

// keepLink keeps a link to a member open, and redials whenever it ends.
func (m *Mesh) keepLink(x *member) {
	open := func(ctx context.Context) (net.Conn, error) { return m.open(ctx, x) }
	for doubt, pause := false, minPause; ; pause = min(2*pause, maxPause) {
		conn, _ := m.awaitDirect(x, &x.peer, doubt, open)
		if conn == nil {
			return
		}
		begin, stable := time.Now(), time.AfterFunc(holdDown, func() { m.heal(x, &x.peer) })
		_ = m.runLink(x, &x.dialed, conn, framed(conn), conn.(greeted).relays) // the loop redials whatever the error was
		stable.Stop()
		doubt = time.Since(begin) >= overdue
		if doubt {
			pause = minPause
		} else {
			sleep(x.life, pause) // the link closed quickly, so back off: the member may not know this node yet
		}
	}
}

// awaitDirect redials until it has a direct connection, or returns nil once the member is gone. Between attempts it
// tries a tunnel, to find out whether only the direct path is broken. If doubt is set, it tries the tunnel first.
// failed reports whether any attempt has failed.
func (m *Mesh) awaitDirect(x *member, p *path, doubt bool, try attempt) (_ net.Conn, failed bool) {
	for beaten, pause := false, minPause; x.life.Err() == nil; failed = true {
		timeout := openTime
		if doubt || failed {
			begin := time.Now()
			beaten = m.test(x, p, beaten)
			if beaten && !m.isBroken(p) {
				timeout = min(timeout, grace+2*time.Since(begin))
			}
		}
		ctx, cancel := context.WithTimeout(x.life, timeout)
		conn, err := try(ctx)
		cancel()
		switch {
		case err == nil:
			m.connected(p)
			return conn, failed
		case beaten && m.isBroken(p):
			sleep(x.life, retest)
		case !beaten && failed:
			sleep(x.life, pause)
			pause = min(2*pause, maxPause)
		}
	}
	return nil, failed
}

// test reports whether a port of x is reachable through other members. If so, and if a direct dial has failed since the
// last successful test (failedSince), it marks the direct path as broken.
func (m *Mesh) test(x *member, p *path, failedSince bool) bool {
	ctx, cancel := context.WithTimeout(x.life, openTime)
	defer cancel()
	conn, r, err := m.tunnel(ctx, x.Boot, p.port)
	if err == nil {
		_ = conn.Close() // the connection only tested that the port is reachable
	}
	m.change(x, p, func() {
		if p.port == gossipPort && p.route == nil && r != nil && x.Gossip != "" && len(m.rerouted) < cap(m.rerouted) {
			m.rerouted <- x.Gossip
		}
		p.route = r
		switch {
		case err == nil:
			p.broken, p.lost = p.broken || failedSince, time.Time{}
		case p.lost.IsZero():
			p.lost = time.Now()
		}
	})
	return err == nil
}

// connected records that a direct dial has succeeded. A broken path stays broken until heal.
func (m *Mesh) connected(p *path) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p.lost = (time.Time{})
	if !p.broken {
		p.route = nil
	}
}

// tunneled records that a connection to a member's peer port uses the route r. failed says that the direct dial has
// failed, which marks the path as broken.
func (m *Mesh) tunneled(x *member, r route, failed bool) {
	m.change(x, &x.peer, func() {
		if x.peer.broken || failed {
			x.peer.broken, x.peer.route = true, r
		}
		for _, boot := range r.relays() {
			x.through[boot] = true
		}
	})
}

// heal marks a path as working, so that connections are direct again.
func (m *Mesh) heal(x *member, p *path) {
	m.change(x, p, func() {
		if p.broken {
			p.broken, p.route = false, nil
		}
	})
}

// change runs f, which updates p, with m.mu held. If f changes p.broken, it logs that and switches the member's
// connections between direct and relayed.
func (m *Mesh) change(x *member, p *path, f func()) {
	m.mu.Lock()
	was := p.broken
	f()
	broken, link := p.broken, m.describe(x, p)
	if broken != was && p.port == peerPort && x.detour.via == direct {
		m.reconnect(x, broken)
	}
	m.mu.Unlock()
	switch {
	case broken == was:
	case broken:
		m.doubtGossip(x)
		m.config.Logger.Warn("a link is broken, so its traffic is relayed. Checks are decided, with more latency. "+
			"Check the network, firewalls and the member's --advertise", "member", link.To, "port", link.Port, "addr", link.Addr,
			"via", cmp.Or(strings.Join(link.Via, ","), "another connection between the two"))
	default:
		m.config.Logger.Info("a broken link works again", "member", link.To, "port", link.Port)
	}
}

// sleep waits for about the given time, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d/2 + rand.N(d)):
	}
}
