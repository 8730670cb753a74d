package resp

import (
	"crypto/tls"
	"net"
	"time"
)

// The Redis protocol cannot announce the end of a connection, and closing an idle one can cut off a command that is just
// being sent. So a closing server ends a connection together with its next reply. The client's connection pool notices
// that before it reuses the connection, and opens another.

const (
	// lastCommand is how long a closing server waits for a client's next command, or for the rest of a command or a transaction.
	lastCommand = 500 * time.Millisecond
	// pipelineGap is the idle time after a complete command at which a pipeline is assumed to have ended.
	pipelineGap = 20 * time.Millisecond
	// lastPipeline bounds how long a closing server serves a client that keeps sending.
	lastPipeline = 2 * time.Second
)

// finish executes the rest of a pipeline or a transaction, and then no further command. A client that got only some of
// its replies would retry all commands, and be charged twice.
func (c *conn) finish() {
	for end := time.Now().Add(lastPipeline); !c.ended && time.Now().Before(end); {
		patience := pipelineGap
		if c.queue != nil || len(c.in) > 0 {
			patience = lastCommand
			c.send() // the client may wait for these replies
		}
		_ = c.net.SetReadDeadline(time.Now().Add(patience)) // fails only if the connection is closed, and then so does receive
		if c.receive() != nil {
			break
		}
		c.answer()
	}
	c.ended = true
}

// sendLast sends the last replies and the FIN in one TCP segment, so that a client cannot read the replies and then
// reuse the connection.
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
