package handshake

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
	"github.com/tokenring/tokenring/transport/internal/plainhttp"
	"github.com/tokenring/tokenring/transport/request"
)

// probe begins the request with which tokenring health finds out whether its own node speaks TLS.
var probe = []byte("GET /readyz?probe ")

// ownRequest matches the first bytes of a node's callers: a path of its HTTP APIs, HTTP/2, a PROXY header, or a Redis command.
var ownRequest = regexp.MustCompile(`^([A-Z]+ /(v1/|json |readyz|health|metrics)|PRI \* |PROXY |\r\n\r\n\x00|\*\d+\r\n)`)

// stray is the metric label for plain text that ownRequest does not match, as from a scanner. Neither the log nor
// tokenring doctor reports it.
const stray = "stray"

// A Port describes a client port.
type Port struct {
	Name string      // the port's label in the metric of failed handshakes
	TLS  *tls.Config // nil if it speaks plain text
	// PlainOnLoopback says that loopback clients may use plain text although the port has TLS.
	PlainOnLoopback bool
	// OnFirst is called with the first bytes of each connection. It may be nil.
	OnFirst func(peer net.Addr, first []byte)
}

// A Listener reports the failed handshakes of one port. The port's server must pass the result of each connection's first
// read to FirstRead.
type Listener struct {
	net.Listener
	port    Port
	monitor *Monitor // nil if it only calls Port.OnFirst
	callers callers
}

// Listen wraps the listener of a port, below TLS. It returns nil for nil.
func (m *Monitor) Listen(l net.Listener, p Port) net.Listener {
	if l == nil {
		return nil
	}
	causes := causesWithTLS
	if p.TLS == nil {
		causes = []Cause{UnexpectedTLS}
	}
	for _, cause := range causes {
		m.total.WithLabelValues(p.Name, string(cause)) // start at 0, since PromQL's increase() misses the first value of a series
	}
	return &Listener{Listener: l, port: p, monitor: m}
}

// Sniff returns a listener that calls onFirst with the first bytes of each connection, and does not monitor handshakes.
func Sniff(l net.Listener, onFirst func(peer net.Addr, first []byte)) net.Listener {
	return &Listener{Listener: l, port: Port{OnFirst: onFirst}}
}

// Accept returns the next connection.
func (l *Listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, owner: l}, nil
}

// A conn tracks the TLS handshake of one connection. It needs no lock, since only one goroutine reads at a time, and the
// handshake is a part of reading.
type conn struct {
	net.Conn
	owner   *Listener
	begun   bool      // the first bytes have arrived
	pending bool      // a TLS handshake has begun, and FirstRead has not reported its result
	since   time.Time // when the first bytes arrived
	dropped bool      // the caller has closed the socket without first ending TLS, and without a reset
	name    string    // the server name (SNI); "" if the caller has dialed an IP address

	reset     atomic.Bool // a write has failed
	responded atomic.Bool // a write has begun
	// gaveUp says that the caller had closed the connection before the first write, as during a stall of the node. It cannot have
	// rejected a certificate that it never saw.
	gaveUp atomic.Bool
}

func (c *conn) Read(into []byte) (int, error) {
	n, err := c.Conn.Read(into)
	if !c.begun && n > 0 {
		c.begin(into[:n])
	}
	if err == io.EOF { // the caller sent no TLS close_notify: after one, the TLS layer would not have read on to EOF
		c.dropped = !c.reset.Load()
	}
	return n, err
}

// Write records a TCP reset, because the next read would then see only EOF. This matters for gRPC servers, which write
// before they read.
func (c *conn) Write(data []byte) (int, error) {
	if c.owner.port.TLS != nil && !c.responded.Load() {
		c.responded.Store(true)
		c.gaveUp.Store(nonblock.PeerClosed(c.Conn))
	}
	n, err := c.Conn.Write(data)
	if err != nil {
		c.reset.Store(true)
	}
	return n, err
}

// Begins reports whether the first bytes of a connection begin a TLS handshake.
func Begins(first []byte) bool {
	const handshakeRecord = 22 // the first byte of TLS; no HTTP method, HTTP/2 preface or Redis command begins with it
	return len(first) > 0 && first[0] == handshakeRecord
}

func (c *conn) begin(first []byte) {
	c.begun = true
	p, isTLS := &c.owner.port, Begins(first)
	if p.OnFirst != nil {
		p.OnFirst(c.RemoteAddr(), first)
	}
	switch {
	case c.owner.monitor == nil || p.TLS == nil && !isTLS:
	case p.TLS == nil:
		c.owner.fail(UnexpectedTLS, c.peer(), nil)
	case isTLS:
		c.pending, c.since = true, time.Now()
	case c.peer().IsLoopback() && (p.PlainOnLoopback || bytes.HasPrefix(first, probe)):
	case !ownRequest.Match(first): // not a request for any API of the node, so probably a port scanner: only count it
		c.owner.monitor.total.WithLabelValues(p.Name, stray).Inc()
	default:
		c.owner.fail(Plaintext, c.peer(), nil)
	}
	requiresTLS := p.TLS != nil && !p.PlainOnLoopback // a port that serves some plain text responds itself
	if requiresTLS {
		plainhttp.Refuse(c.Conn, first)
	}
}

func (c *conn) peer() netip.Addr { return identity.Peer(c.RemoteAddr()).Unmap() }

// NetConn returns the wrapped connection.
func (c *conn) NetConn() net.Conn { return c.Conn }

// CloseWrite closes only the sending side of the connection.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// connBelow returns the connection of a Listener that c wraps, or nil.
func connBelow(c net.Conn) *conn {
	switch c := c.(type) {
	case *conn:
		return c
	case interface{ NetConn() net.Conn }:
		return connBelow(c.NetConn())
	}
	return nil
}

func (l *Listener) fail(cause Cause, from netip.Addr, err error) {
	l.monitor.fail(kind{l.port.Name, cause}, from, err)
}

// NotingNames returns a copy of settings that records the server name (SNI) of each connection for its Listener. It
// returns nil for nil.
func NotingNames(settings *tls.Config) *tls.Config {
	if settings == nil {
		return nil
	}
	noting := settings.Clone()
	noting.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if c := connBelow(hello.Conn); c != nil {
			c.name = hello.ServerName
		}
		return settings.GetConfigForClient(hello)
	}
	return noting
}

// hasName reports whether the node's certificate is valid for the host name or IP address that the caller dialed.
func (c *conn) hasName() bool {
	own, err := c.owner.port.TLS.GetCertificate(&tls.ClientHelloInfo{})
	return err != nil || own.Leaf.VerifyHostname(cmp.Or(c.name, identity.Peer(c.LocalAddr()).Unmap().String())) == nil
}

// FirstRead records the outcome of a TLS connection. err is that of the handshake or the first read, or nil if data has
// arrived. It ignores later calls, plain text, and connections that are not from a Listener.
func FirstRead(of net.Conn, err error) {
	c := connBelow(of)
	if c == nil || !c.pending {
		return
	}
	c.pending = false
	secured, _ := of.(*tls.Conn)
	completed := secured != nil && secured.ConnectionState().HandshakeComplete
	switch {
	case err == nil:
		c.owner.callers.serve(c.peer())
	case errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, net.ErrClosed):
		// The node closed the connection, so this is no rejection.
	case !isHangUp(err):
		c.owner.fail(causeOf(err, c.hasName()), c.peer(), err)
	case time.Since(c.since) < promptly && !c.gaveUp.Load():
		c.hangUp(completed)
	}
}

func (c *conn) hangUp(completed bool) {
	cause := Closed
	if c.name != "" && !c.hasName() { // without SNI, the name that the caller expects is unknown
		cause = WrongName
	}
	if c.owner.callers.hangUp(c.peer(), ending{cause: cause, completed: completed, dropped: c.dropped}) {
		c.owner.fail(cause, c.peer(), nil)
	}
}

// Refused counts a refused check as NoClientCert if a client certificate could have admitted the caller. The
// certificate is optional, so the handshake itself has succeeded. l may be nil.
func (l *Listener) Refused(e identity.Evidence, err error) {
	isDirect := e.Peer.IsValid() && len(e.ForwardedFor) == 0 // a proxy's certificate would not help its clients
	if l == nil || l.port.TLS == nil || !isDirect || e.Certified || e.Authorization != "" {
		return
	}
	if code := request.AsError(err).Code; code != request.PermissionDenied && code != request.Unauthenticated {
		return
	}
	if withClientCA, _ := l.port.TLS.GetConfigForClient(&tls.ClientHelloInfo{}); withClientCA != nil {
		l.fail(NoClientCert, e.Peer.Unmap(), nil)
	}
}

// ListenerOf returns the Listener that has accepted a connection, or nil.
func ListenerOf(of net.Conn) *Listener {
	if c := connBelow(of); c != nil {
		return c.owner
	}
	return nil
}
