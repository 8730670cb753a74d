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
	toAsk  = peerv1.Purpose_ASK
	toTell = peerv1.Purpose_TELL
)

var errOtherBoot = errors.New("another boot answers")

// keepAlive detects nodes that have vanished without closing their connections.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 2}

// errNotInGossip is returned for a node that other nodes have already named and gossip has not. Until gossip
// says whether the node has a certificate, this node does not know whether to use TLS. If it guessed wrong,
// the other one would count it as an intruder.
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

// dial connects to the peer port of a boot, through a relay if the link is broken. The connection ends with ctx.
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

// open connects to a boot for messages in frames, and exchanges hellos. The connection ends with ctx.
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
	answer, err := exchangeHellos(c, hello)
	if err != nil {
		return err
	}
	c.Limit(frame.MaxBytes)
	return answeredBy(hello.ToBoot, answer)
}

func exchangeHellos(c *framedConn, hello *peerv1.Hello) (*peerv1.Hello, error) {
	if err := c.Send(hello); err != nil {
		return nil, fmt.Errorf("send hello: %w", err)
	}
	c.Limit(maxHello)
	var answer peerv1.Hello
	if err := c.receive(&answer); err != nil {
		return nil, fmt.Errorf("receive hello: %w", err)
	}
	return &answer, nil
}

// answeredBy returns an error unless the answer comes from the given boot.
func answeredBy(boot uint64, answer *peerv1.Hello) error {
	if answer.Boot != boot {
		return fmt.Errorf("receive hello: %w: %x instead of %x", errOtherBoot, answer.Boot, boot)
	}
	return nil
}

func (p *Pool) hello(to uint64, purpose peerv1.Purpose) *peerv1.Hello {
	return &peerv1.Hello{Id: p.config.ID, Boot: p.config.Boot, ToBoot: to, Purpose: purpose}
}

// Probe finds out which node answers on the peer port of a member. It may be another boot than that of the
// member.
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

// probe returns Gone if the port refuses connections, if another boot answers, or if two connections are closed
// at once without an answer. A node with too many silent connections also closes them without an answer, but
// not before shortHelloTimeout.
func (p *Pool) probe(ctx context.Context, addr string, boot uint64, s Speech) (members.Resident, members.Verdict) {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	begin := time.Now()
	isClosedAtOnce := func(err error) bool {
		isClosed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
		return isClosed && time.Since(begin) < shortHelloTimeout
	}
	answer, err := p.meet(ctx, boot, addr, s)
	if isClosedAtOnce(err) { // the network may have reset this connection too
		begin = time.Now()
		answer, err = p.meet(ctx, boot, addr, s)
	}
	switch {
	case err == nil && answer.Boot == boot:
		return residentFromWire(answer), members.Alive
	case err == nil:
		return residentFromWire(answer), members.Gone
	case errors.Is(err, secure.ErrStranger):
		return members.Resident{}, members.Stranger
	case ctx.Err() != nil:
		return members.Resident{}, members.Unknown
	case errors.Is(err, syscall.ECONNREFUSED), isClosedAtOnce(err):
		return members.Resident{}, members.Gone
	}
	return members.Resident{}, members.Unknown
}

// meet returns the hello of the node that answers at the address of a boot.
func (p *Pool) meet(ctx context.Context, boot uint64, addr string, s Speech) (*peerv1.Hello, error) {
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
