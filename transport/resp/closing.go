package resp

import (
	"crypto/tls"
	"net"
	"time"
)

// The Redis protocol cannot announce the end of a connection, and closing an idle one can cut off a command that is just being
// sent. So a closing server ends a connection with its next reply. Pools test a connection before they use it, and open another.

// lastCommand is how long a closing server waits for that command, or for the rest of a transaction.
const lastCommand = 500 * time.Millisecond

// sendLast writes the last replies and the end of the connection in one segment, so that no client sees only the first.
func (c *conn) sendLast(socket net.Conn) {
	tcp := tcpOf(socket)
	if tcp == nil {
		return
	}
	cork(tcp)
	c.send()
	// These calls fail only if the connection is closed.
	if secured, ok := c.net.(*tls.Conn); ok {
		_ = secured.CloseWrite()
	}
	_ = tcp.CloseWrite()
}

// tcpOf returns the TCP connection below the wrappers of listeners, or nil.
func tcpOf(c net.Conn) *net.TCPConn {
	switch c := c.(type) {
	case *net.TCPConn:
		return c
	case interface{ NetConn() net.Conn }:
		return tcpOf(c.NetConn())
	case interface{ Raw() net.Conn }: // the PROXY protocol
		return tcpOf(c.Raw())
	}
	return nil
}
