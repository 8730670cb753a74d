package admin

import (
	"bufio"
	"crypto/tls"
	"net"
	"net/http"

	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/secure"
)

// A listener accepts connections that speak TLS or plain HTTP, and tells them apart by their first byte. It
// hides TLS from net/http, which would log each failed handshake: any client could fill the disk.
type listener struct {
	net.Listener
	settings *tls.Config
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	plain := &buffered{secure.Patient(c), bufio.NewReader(c)}
	return &conn{buffered: plain, tls: tls.Server(plain, l.settings), spoken: plain}, nil
}

// A buffered connection allows to look at the next bytes without reading them.
type buffered struct {
	net.Conn
	in *bufio.Reader
}

func (b *buffered) Read(into []byte) (int, error) { return b.in.Read(into) }

// NetConn returns the wrapped connection.
func (b *buffered) NetConn() net.Conn { return b.Conn }

// A conn speaks TLS or plain HTTP, as the client does.
type conn struct {
	*buffered
	tls    *tls.Conn // speaks TLS over buffered
	begun  bool      // the client has sent its first byte
	spoken net.Conn  // buffered or tls; final once begun is set
}

// Read finds out at its first call whether the client speaks TLS. The handshake is part of that call, so it
// is bound by the timeout for the headers of a request.
func (c *conn) Read(into []byte) (int, error) {
	if c.begun {
		return c.spoken.Read(into)
	}
	first, err := c.in.Peek(1)
	if err != nil {
		return 0, err
	}
	c.begun = true
	if handshake.Begins(first) {
		c.spoken = c.tls
	}
	n, err := c.spoken.Read(into)
	handshake.FirstRead(c.spoken, err)
	return n, err
}

func (c *conn) Write(from []byte) (int, error) { return c.spoken.Write(from) }

// Close also tells the client that TLS ends, if there was a handshake. The server may call it at any time.
func (c *conn) Close() error { return c.tls.Close() }

type connKey struct{}

// lacksTLS reports whether a request has come from another machine in plain text, although this port has a
// certificate.
func lacksTLS(r *http.Request) bool {
	c, ok := r.Context().Value(connKey{}).(*conn)
	return ok && c.spoken != c.tls && !isLoopback(r)
}
