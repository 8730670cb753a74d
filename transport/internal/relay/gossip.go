package relay

import (
	"bytes"
	"context"
	"net"
	"time"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// Gossip has its own indirect routing, but only through one node, and only for probes and broadcasts. It still needs the relay:
// edits of limits need a connection, and a node whose gossip port is blocked could not refute a report of its death.

// DialGossip connects to the gossip port of a node, directly or through a tunnel, whichever opens first. Gossip
// connects when a UDP probe has failed, so this is also how a blocked gossip port is detected.
func (m *Mesh) DialGossip(ctx context.Context, boot uint64, addr string) (net.Conn, error) {
	x := m.member(boot)
	if via := m.detourOf(x); via != direct {
		// Prefer the relay: the slow direct link would connect first, but may then lose large packets.
		if conn, err := m.way(x, via, gossipPort)(ctx); err == nil {
			return conn, nil
		}
	}
	directErr := make(chan error, 1)
	stagger := headStart
	if x != nil && m.isBroken(&x.gossip) {
		stagger = 0
	}
	conn := race(ctx, stagger, func(ctx context.Context) (net.Conn, error) {
		conn, err := m.dial(ctx, addr)
		directErr <- err
		return conn, err
	}, func(ctx context.Context) (net.Conn, error) {
		conn, _, err := m.tunnel(ctx, boot, gossipPort)
		if err == nil && x != nil {
			m.doubtGossip(x)
		}
		return conn, err
	})
	return result(ctx, conn, directErr)
}

// RelayPacket relays a gossip packet to a node if the direct path is broken or suspect, and reports whether it has. The
// caller also sends the packet directly in any case. It does not block.
func (m *Mesh) RelayPacket(boot uint64, packet []byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	x := m.members[boot]
	if x == nil || x.gossip.route == nil {
		return false
	}
	r, _ := m.lookUp(boot, true)
	if r == nil {
		r = x.gossip.route // use the last known route while route discovery runs
	}
	m.send(r[1], &peerv1.Relay{Kind: peerv1.Relay_PACKET, Route: r, Packet: bytes.Clone(packet)})
	return true
}

// Gossip returns the packets and the streams that have been relayed to this node. The receiver closes each stream.
func (m *Mesh) Gossip() (packets <-chan []byte, streams <-chan net.Conn) { return m.packets, m.streams }

// Rerouted returns a channel that receives a member's gossip address when RelayPacket begins to relay to it.
func (m *Mesh) Rerouted() <-chan string { return m.rerouted }

// serveGossip passes a tunnel to the gossip layer, and returns when the tunnel is closed.
func (m *Mesh) serveGossip(conn *tied) {
	select {
	case m.streams <- conn:
		<-conn.closed
	case <-time.After(openTime): // gossip has not started yet, or has stopped
	case <-conn.closed:
	}
}

func (m *Mesh) doubtGossip(x *member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.wake(&x.gossipTester)
}

// testGossip tests the direct path to a member's gossip port. If the path is broken, it keeps testing until it has recovered.
func (m *Mesh) testGossip(x *member) {
	dial := func(ctx context.Context) (net.Conn, error) {
		m.mu.Lock()
		addr := x.Gossip
		m.mu.Unlock()
		if addr == "" { // gossip does not list the member as alive, so do not dial: another program may have its address
			return nil, errNoRoute
		}
		return m.dial(ctx, addr)
	}
	for works := time.Now(); x.life.Err() == nil; sleep(x.life, retest) {
		conn, failed := m.awaitDirect(x, &x.gossip, !m.isBroken(&x.gossip), dial)
		if conn == nil {
			return
		}
		_ = conn.Close() // the dial only tested that the port is reachable
		if failed {
			works = time.Now()
		}
		if !m.isBroken(&x.gossip) || time.Since(works) >= holdDown {
			m.heal(x, &x.gossip)
			return
		}
	}
}
