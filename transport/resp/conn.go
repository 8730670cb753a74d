package resp

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/request"
	"github.com/tokenring/tokenring/transport/secure"
	"github.com/tokenring/tokenring/transport/sockets"
)

const (
	readTimeout  = 10 * time.Second // for the handshake of TLS, and for a command from its first byte
	writeTimeout = 10 * time.Second // how long a client may leave its replies unread before it is disconnected
	firstBuffer  = 16 << 10         // initial size of the read buffer in bytes; it grows for clients that send more at once
	maxUnsent    = 32 << 10         // buffered replies above this many bytes are sent before the next command runs
)

var errSlow = fmt.Errorf("ERR Protocol error: the command did not arrive within %v", readTimeout)

// A conn is the connection of one client. One goroutine serves it.
type conn struct {
	server *Server
	net    net.Conn
	id     int64
	session
	caller caller
	batch  *batch // nil if no check waits for its decision

	in      []byte       // what has arrived and was not carried out yet
	words   command      // memory for the next command
	options checkOptions // memory for a TOKENRING.CHECK, whose request points into it
	out     reply
	since   time.Time // when the wait for the next command began, or its first byte came
	writeBy time.Time // the write deadline set on the socket
	spoke   bool      // a whole command has arrived
	ended   bool      // no further command is carried out
}

// serve answers the commands of a connection until it ends.
func (s *Server) serve(socket net.Conn, id int64) {
	c := &conn{server: s, net: socket, id: id}
	if s.config.TLS != nil {
		c.net = tls.Server(secure.Patient(socket), s.config.TLS)
	}
	// These calls fail only if the connection is closed.
	defer context.AfterFunc(s.ctx, func() { _ = socket.Close() })()
	defer context.AfterFunc(s.serving, func() { _ = socket.SetReadDeadline(time.Now().Add(lastCommand)) })()
	defer c.net.Close()
	defer s.gate.Recover(func(e *request.Error) { // the connection then closes, since later replies would not match their commands
		c.out.fail(coded(e))
		c.send()
	})
	c.since = time.Now()
	if c.wakeAt(c.since.Add(readTimeout)) != nil || c.handshake() != nil {
		return
	}
	c.in = make([]byte, 0, firstBuffer)
	for !c.ended {
		switch err := c.receive(); err {
		case nil:
			c.answer()
		case errSlow:
			c.end(err)
		default:
			return
		}
		if s.serving.Err() != nil {
			c.finish()
			c.sendLast(socket)
		}
		c.send()
	}
	sockets.Linger(c.net)
}

// handshake begins TLS, if it is on. A client that speaks plain text is told so.
func (c *conn) handshake() error {
	t, ok := c.net.(*tls.Conn)
	if !ok {
		return nil
	}
	err := t.Handshake()
	if err != nil {
		handshake.FirstRead(t, err)
	}
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
		_, _ = io.WriteString(plain.Conn, "-ERR this port requires TLS: connect with rediss:// or --tls\r\n") // it is closed next
	}
	return err
}

// answer carries out the commands that have arrived whole.
func (c *conn) answer() {
	c.caller.known = false // its token may have been revoked
	rest := c.in
	for !c.ended {
		cmd, n, err := parse(rest, c.words[:0])
		if err != nil {
			c.end(err)
		}
		if n == 0 {
			break
		}
		if len(cmd) > 0 { // an empty line is no command
			c.words, c.spoke = cmd, true
			c.carryOut(cmd, rest[:n])
		}
		rest = rest[n:]
	}
	c.decide()
	if len(rest) < len(c.in) {
		c.since = time.Time{}
	}
	if len(c.in) == cap(c.in) && cap(c.in) < maxCommand {
		c.in = make([]byte, 0, maxCommand)
	}
	c.in = append(c.in[:0], rest...)
}

// end answers with an error, after which the connection is closed.
func (c *conn) end(err error) {
	c.reply().fail(err)
	c.ended = true
}

// receive waits for more bytes from the client. Setting a deadline takes longer than deciding a check, so it is not
// done per command. Instead, the read times out at least every readTimeout, and waitOn then checks the real deadline.
func (c *conn) receive() error {
	if c.since.IsZero() {
		c.since = time.Now()
	}
	for {
		n, err := c.net.Read(c.in[len(c.in):cap(c.in)])
		if !c.spoke {
			handshake.FirstRead(c.net, err)
		}
		if n > 0 {
			if len(c.in) == 0 {
				c.since = time.Time{}
			}
			c.in = c.in[:len(c.in)+n]
			return nil
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			err = c.waitOn()
		}
		if err != nil {
			return err
		}
	}
}

// waitOn sets the next read deadline, or returns an error if the client has timed out.
func (c *conn) waitOn() error {
	left := readTimeout - time.Since(c.since)
	if c.spoke && len(c.in) == 0 {
		left = c.server.config.IdleTimeout - time.Since(c.since)
	}
	if left <= 0 {
		if len(c.in) > 0 {
			return errSlow
		}
		c.caller.known = false
		if err := c.admit(); err != nil || !c.caller.Trusted {
			return os.ErrDeadlineExceeded
		}
		left = readTimeout
	}
	return c.wakeAt(time.Now().Add(min(left, readTimeout)))
}

// wakeAt sets the read deadline. Close interrupts reads by setting a deadline too, which this call could overwrite. So
// wakeAt returns an error if the server is closing.
func (c *conn) wakeAt(t time.Time) error {
	if err := c.net.SetReadDeadline(t); err != nil {
		return err
	}
	return c.server.serving.Err()
}

// send writes all answers to the client.
func (c *conn) send() {
	if len(c.out.bytes) == 0 {
		return
	}
	c.write(c.out.bytes)
	c.out.bytes = c.out.bytes[:0]
	if cap(c.out.bytes) > 2*maxUnsent {
		c.out.bytes = nil
	}
}

// write ends the connection if it fails. It moves the deadline at most once a second, so it may give up a second early.
func (c *conn) write(b []byte) {
	if by := time.Now().Add(writeTimeout); by.Sub(c.writeBy) > time.Second {
		c.writeBy = by
		_ = c.net.SetWriteDeadline(by) // fails only if the connection is closed, and then so does Write
	}
	if _, err := c.net.Write(b); err != nil {
		c.ended = true
	}
}
