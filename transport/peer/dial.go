package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/tokenring/tokenring/node/members"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/frame"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
	"github.com/tokenring/tokenring/transport/secure"
)

// Purposes of a connection. The node that opens it names one in its hello.
const (
	forChecks      = peerv1.Purpose_ASK
	forReplication = peerv1.Purpose_TELL
)

var errOtherIncarnation = errors.New("another boot answers")

// keepAlive detects nodes that have vanished without closing their connections.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 2}

// errNotInGossip is returned for a peer that is known from other nodes' messages, but not yet from gossip. Only gossip says whether
// the peer uses TLS, and the peer would count a connection with the wrong guess as unauthorized.
var errNotInGossip = errors.New("gossip has not said yet whether the node has a certificate")

// tlsFor returns the TLS settings for a connection to a node: t if both nodes have a certificate, and otherwise nil.
func (p *Pool) tlsFor(s Speech, t *tls.Config) (*tls.Config, error) {
	switch {
	case p.config.AcceptPlain && s == Speech{}:
		return nil, errNotInGossip
	case p.config.AcceptPlain && s.Plain:
		return nil, nil
	}
	return t, nil
}

// dialTCP connects directly to an address. ctx bounds only the attempt.
func (p *Pool) dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	tcp, err := p.config.Dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err // it names the address
	}
	setAckTimeout(tcp)
	return nonblock.Wrap(tcp), nil
}

// dial connects to a node's peer port, through a relay if the direct link is broken. The connection closes when ctx ends.
func (p *Pool) dial(ctx context.Context, boot uint64, addr string, s Speech, t *tls.Config) (net.Conn, error) {
	t, err := p.tlsFor(s, t)
	if err != nil {
		return nil, err
	}
	var raw net.Conn
	if p.mesh != nil {
		raw, err = p.mesh.DialPeer(ctx, boot, addr)
	} else {
		raw, err = p.dialTCP(ctx, addr)
	}
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	context.AfterFunc(ctx, func() { _ = raw.Close() }) // reading and writing then fail
	return secureClient(raw, t)
}

// secureClient does the TLS handshake on a new connection, unless t is nil.
func secureClient(raw net.Conn, t *tls.Config) (net.Conn, error) {
	if t == nil {
		return raw, nil
	}
	conn := tls.Client(raw, t)
	if err := conn.Handshake(); err != nil {
		_ = raw.Close() // the error of the handshake is returned
		return nil, fmt.Errorf("TLS handshake: %w", err)
	}
	return conn, nil
}

// open opens a framed connection to a peer, and exchanges hellos. The connection closes when ctx ends.
func (p *Pool) open(ctx context.Context, addr string, s Speech, hello *peerv1.Hello) (*framedConn, error) {
	conn, err := p.dial(ctx, hello.ToBoot, addr, s, p.config.TLS)
	if err != nil {
		return nil, err
	}
	c := newFramedConn(conn, p.config.Refused)
	if err := greet(c, hello); err != nil {
		_ = c.Close() // the error of greet is returned
		return nil, err
	}
	return c, nil
}

func greet(c *framedConn, hello *peerv1.Hello) error {
	response, err := exchangeHellos(c, hello)
	if err != nil {
		return err
	}
	c.Limit(frame.MaxBytes)
	return verifyIncarnation(hello.ToBoot, response)
}

func exchangeHellos(c *framedConn, hello *peerv1.Hello) (*peerv1.Hello, error) {
	if err := c.Send(hello); err != nil {
		return nil, fmt.Errorf("send hello: %w", err)
	}
	c.Limit(maxHello)
	var response peerv1.Hello
	if err := c.receive(&response); err != nil {
		return nil, fmt.Errorf("receive hello: %w", err)
	}
	return &response, nil
}

// verifyIncarnation returns an error unless a hello comes from the expected incarnation (run) of the peer.
func verifyIncarnation(boot uint64, response *peerv1.Hello) error {
	if response.Boot != boot {
		return fmt.Errorf("receive hello: %w: %x instead of %x", errOtherIncarnation, response.Boot, boot)
	}
	return nil
}

func (p *Pool) hello(to uint64, purpose peerv1.Purpose) *peerv1.Hello {
	return &peerv1.Hello{Id: p.config.ID, Boot: p.config.Boot, ToBoot: to, Purpose: purpose}
}

// Probe finds out which node listens on a member's peer port. That may be another incarnation, as after a restart.
func (p *Pool) Probe(ctx context.Context, m members.Member) (members.Resident, members.Verdict) {
	r, v := p.probe(ctx, m.Peer, m.Boot, speechOf(m))
	if v == members.Unknown && p.config.AcceptPlain {
		// The member may have got or lost its certificate since gossip last reported it.
		s := speechOf(m)
		s.Plain = !s.Plain
		r, v = p.probe(ctx, m.Peer, m.Boot, s)
	}
	return r, v
}

// probe returns Gone if the port refuses connections, if another incarnation responds, or if two connections in a row are
// closed at once without a hello. An overloaded node also closes connections without a hello, but not before shortHelloTimeout.
func (p *Pool) probe(ctx context.Context, addr string, boot uint64, s Speech) (members.Resident, members.Verdict) {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	begin := time.Now()
	isClosedAtOnce := func(err error) bool {
		isClosed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
		return isClosed && time.Since(begin) < shortHelloTimeout
	}
	response, err := p.fetchHello(ctx, boot, addr, s)
	if isClosedAtOnce(err) { // try again, since the reset may have come from the network
		begin = time.Now()
		response, err = p.fetchHello(ctx, boot, addr, s)
	}
	switch {
	case err == nil && response.Boot == boot:
		return residentFromWire(response), members.Alive
	case err == nil:
		return residentFromWire(response), members.Gone
	case errors.Is(err, secure.ErrStranger):
		return members.Resident{}, members.Stranger
	case ctx.Err() != nil:
		return members.Resident{}, members.Unknown
	case errors.Is(err, syscall.ECONNREFUSED), isClosedAtOnce(err):
		return members.Resident{}, members.Gone
	}
	return members.Resident{}, members.Unknown
}

// fetchHello returns the hello of whichever node listens at addr.
func (p *Pool) fetchHello(ctx context.Context, boot uint64, addr string, s Speech) (*peerv1.Hello, error) {
	conn, err := p.dial(ctx, boot, addr, s, p.config.TLS)
	if err != nil {
		return nil, err
	}
	c := newFramedConn(conn, p.config.Refused)
	defer c.Close()
	return exchangeHellos(c, p.hello(0, peerv1.Purpose_MEET))
}

func residentFromWire(h *peerv1.Hello) members.Resident {
	r := members.Resident{ID: h.Id, Boot: h.Boot}
	if o := h.Origin; o != nil {
		r.Origin = &members.Origin{Seeds: o.Seeds, Founder: o.Founder, Looking: time.Duration(o.LookingMs) * time.Millisecond, Remembered: o.Remembered}
	}
	return r
}

func originToWire(o members.Origin) *peerv1.Origin {
	return &peerv1.Origin{Seeds: o.Seeds, Founder: o.Founder, LookingMs: uint32(o.Looking.Milliseconds()), Remembered: o.Remembered}
}
