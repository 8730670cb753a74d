package peer

import (
	"errors"
	"log/slog"
	"net"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/frame"
	"github.com/tokenring/tokenring/transport/internal/relay"
)

// EnableRelay makes the pool and the server of one node work around broken and slow links, and relay for other nodes. Call it before
// either is used. The result is for members.Config.Relay, and ends with the pool.
func EnableRelay(p *Pool, s *Server, log *slog.Logger) *relay.Mesh {
	witness, _ := p.config.Teller.(relay.Witness)
	p.mesh = relay.New(relay.Config{
		ID: p.config.ID, Boot: p.config.Boot, Dial: p.dialTCP, Greet: p.greetRelay, Reconnect: p.reconnect, Logger: log,
		Prober: p.prober, Timeout: p.config.Timeout, Witness: witness,
		ServePeer: func(conn net.Conn) { s.serve(conn, func() { s.serveConn(conn) }) },
		// A new node that no member has ever reached directly has a wrong address or firewall rule. It must not join, or a
		// rolling update with that mistake would go on until no node can be reached.
		Accepts: func() bool { return s.reached.Load() || p.member(p.config.Boot).State > members.Joining },
	})
	s.mesh = p.mesh
	return p.mesh
}

// updateMesh passes the peers on to the relay. The caller holds the lock.
func (p *Pool) updateMesh() {
	if p.mesh == nil {
		return
	}
	all := make([]relay.Member, 0, len(p.links))
	for boot, l := range p.links {
		m := relay.Member{ID: l.to.ID, Boot: boot, Peer: l.to.Addr}
		if listed := p.listed[boot]; listed.State != members.Dead {
			m.Gossip, m.Leaving = listed.Gossip, listed.State == members.Leaving
		}
		all = append(all, m)
	}
	p.mesh.SetMembers(all)
}

// greetRelay does the handshake on a new relay connection, and reports whether the peer supports relaying.
func (p *Pool) greetRelay(conn net.Conn, boot uint64) (net.Conn, bool, error) {
	conn, err := p.secureTo(conn, boot)
	if err != nil {
		return nil, false, err
	}
	hello := p.hello(boot, forChecks)
	hello.Relay = true
	response, err := exchangeHellos(newFramedConn(conn, p.config.Refused), hello)
	if err != nil {
		return nil, false, err
	}
	return conn, response.Relay, verifyIncarnation(boot, response)
}

// secureTo does the TLS handshake on a new connection to a peer, if both nodes have a certificate.
func (p *Pool) secureTo(conn net.Conn, boot uint64) (net.Conn, error) {
	t, err := p.tlsFor(p.speech(boot), p.config.TLS)
	if err != nil {
		return nil, err
	}
	return secureClient(conn, t)
}

// serveRelay serves a connection for relaying traffic between nodes, after its handshake (see greetRelay).
func (s *Server) serveRelay(boot uint64, conn net.Conn, from remote) {
	err := s.mesh.Serve(boot, conn)
	if errors.Is(err, relay.ErrProtocol) || errors.Is(err, frame.ErrMalformed) || errors.Is(err, frame.ErrTooLong) {
		_ = from.countMalformed(err)
	}
}
