package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/tokenring/tokenring/transport/sockets"
)

// This file bounds how long either side may stall. The timeouts of net/http apply to a whole request or response, so they
// would end large uploads and streams too.

// A timedConn fails a write that its peer does not take within the timeout.
type timedConn struct {
	net.Conn
	timeout time.Duration
}

func (c *timedConn) Write(data []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(c.timeout)) // like all deadlines here, it fails only on a closed connection
	return c.Conn.Write(data)
}

// CloseWrite ends sending, while receiving goes on.
func (c *timedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// A phase says what an HTTP/1 connection waits for.
type phase int

const (
	idle      phase = iota // the first byte of a request
	inHeaders              // the rest of its headers
	inBody                 // the rest of its body
	complete               // nothing
	stalled                // nothing, since the body has timed out or is discarded
)

// A visitorConn is the connection of a visitor, or of the gateway in front.
type visitorConn struct {
	timedConn
	opened time.Time

	mu    sync.Mutex // guards phase, and keeps the read deadline consistent with it
	phase phase
}

const headersTimedOut = "HTTP/1.1 408 Request Timeout\r\nConnection: close\r\nCache-Control: no-store\r\nContent-Length: 0\r\n\r\n"

func (c *visitorConn) Read(into []byte) (int, error) {
	c.mu.Lock()
	if c.phase == inBody {
		_ = c.SetReadDeadline(time.Now().Add(c.timeout))
	}
	c.mu.Unlock()
	n, err := c.Conn.Read(into)
	if n > 0 {
		c.advance(idle, inHeaders)
	} else if errors.Is(err, os.ErrDeadlineExceeded) {
		c.advance(inBody, stalled)
		if c.advance(inHeaders, complete) { // net/http would close the connection without a status
			_, _ = io.WriteString(c, headersTimedOut)
			_ = c.Close()
		}
	}
	return n, err
}

// Close lingers in the background if an upload is still arriving, so that a visitor who reads only after sending gets the denial.
func (c *visitorConn) Close() error {
	if !c.advance(inBody, stalled) {
		return c.Conn.Close()
	}
	go func() {
		sockets.Linger(c.Conn)
		_ = c.Conn.Close()
	}()
	return nil
}

// advance changes the phase if it is from, and reports whether it was.
func (c *visitorConn) advance(from, to phase) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase != from {
		return false
	}
	c.phase = to
	if from == inBody && to == complete {
		_ = c.SetReadDeadline(time.Time{}) // net/http keeps reading, to notice when the visitor leaves
	}
	return true
}

func (c *visitorConn) isIn(p phase) bool { return c.advance(p, p) }

// noteState is http.Server.ConnState.
func noteState(conn net.Conn, state http.ConnState) {
	c := conn.(*visitorConn)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.phase = complete
	if state == http.StateNew || state == http.StateIdle {
		c.phase = idle
	}
}

type connKey struct{}

// withVisitorConn is http.Server.ConnContext.
func withVisitorConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

type visitorListener struct {
	net.Listener
	timeout time.Duration
}

func (l visitorListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &visitorConn{timedConn: timedConn{c, l.timeout}, opened: time.Now()}, nil
}

// An endingBody calls a function when a body has been read to its end, before the last bytes are passed on.
type endingBody struct {
	io.ReadCloser
	ended func()
}

func (b endingBody) Read(into []byte) (int, error) {
	n, err := b.ReadCloser.Read(into)
	if err == io.EOF {
		b.ended()
	}
	return n, err
}
