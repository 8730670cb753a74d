// Package sockets accepts and ends the connections of clients, in the same way for HTTP and for the Redis protocol.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package sockets

import (
	"errors"
	"io"
	"net"
	"time"
)

// Accept returns the next connection. It tries again after an error, for example when the process has no file
// descriptors left, and reports each error that differs from the one before. It returns net.ErrClosed once the listener
// or the channel stop is closed.
func Accept(l net.Listener, stop <-chan struct{}, report func(error)) (net.Conn, error) {
	const first, most = 5 * time.Millisecond, time.Second
	said := ""
	for wait := first; ; wait = min(2*wait, most) {
		c, err := l.Accept()
		if err == nil {
			return c, nil
		}
		if errors.Is(err, net.ErrClosed) {
			return nil, net.ErrClosed
		}
		select {
		case <-stop:
			return nil, net.ErrClosed
		case <-time.After(wait):
			if said != err.Error() {
				said = err.Error()
				report(err)
			}
		}
	}
}

// SilentGrace is how long a server that shuts down waits for the first request of a connection. That request may be in flight, and
// clients do not retry it. The HTTP libraries would wait 5 s, so connections that clients open in advance would delay the shutdown.
const SilentGrace = 500 * time.Millisecond

// How long and how much Linger reads at most.
const (
	lingerTime  = 2 * time.Second
	lingerBytes = 16 << 20
)

// Linger half-closes a connection, and discards for a while what the client still sends. Some clients read the last reply only after
// they have sent everything, and would see a reset instead. Errors do not matter, since the caller closes the connection next.
func Linger(c net.Conn) {
	half, ok := c.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil || c.SetReadDeadline(time.Now().Add(lingerTime)) != nil {
		return
	}
	_, _ = io.CopyN(io.Discard, c, lingerBytes)
}
